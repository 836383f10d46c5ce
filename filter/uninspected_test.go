package filter_test

import (
	"archive/zip"
	"fmt"
	"io"
	"strings"
	"testing"

	"bsmtpd/filter/attachment"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/spool"
)

// nestedZIP returns an executable wrapped in the given number of ZIP archives.
func nestedZIP(levels int) string {
	name, content := "setup.exe", windowsExe
	for range levels {
		var b strings.Builder
		z := zip.NewWriter(&b)
		f, _ := z.Create(name)
		io.WriteString(f, content)
		z.Close()
		name, content = "inner.zip", b.String()
	}
	return content
}

func TestALimitIsNoWayPastAFileSetting(t *testing.T) {
	deep := withAttachments("setup.exe", windowsExe)
	for i := range 51 {
		deep = fmt.Sprintf("Content-Type: multipart/mixed; boundary=b%d.\r\n\r\n--b%[1]d.\r\n%s\r\n--b%[1]d.--\r\n", i, deep)
	}
	parts := func(n int) string {
		return "Content-Type: multipart/mixed; boundary=b\r\n\r\n" + strings.Repeat("--b\r\n\r\nx\r\n", n) + "--b--\r\n"
	}
	var off []string
	for _, class := range attachment.Classes() {
		off = append(off, string(class)+"=off")
	}
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true, off...)
		want := func(name, text string, queue spool.QueueName) {
			fx.sendExpect(externalIP, anna, text, jansen, "250")
			if c := fx.takeOne(); c.queue != queue {
				t.Errorf("%s: it went to %s: %s", name, c.queue, c.decision.Reason)
			}
		}
		fx.setPolicy("jansen", "spam-score=50", "certain-score=60")
		for name, text := range map[string]string{
			"MIME depth":                  deep,
			"MIME depth in an attachment": withAttachments("a.eml", "MIME-Version: 1.0\r\n"+deep),
			"parts":                       parts(10_001),
			"archive depth":               withAttachments("a.zip", nestedZIP(13)),
		} {
			fx.setPolicy("jansen", "windows-programs=off")
			want(name+", nothing is forbidden", text, spool.AccountQueue("jansen"))
			fx.setPolicy("jansen", "windows-programs=strict")
			want(name, text, spool.QuarantineQueue("jansen"))
		}
		want("many parts within the limit", parts(1500), spool.AccountQueue("jansen"))
		want("a damaged archive", withAttachments("a.gz", "\x1F\x8B\x08 no"), spool.AccountQueue("jansen"))
	})
}

func TestMailBeyondTheScannersLimit(t *testing.T) {
	for setting, want := range map[string]struct {
		queue    spool.QueueName
		rejected bool // if it is outbound
	}{
		"pass":       {spool.AccountQueue("jansen"), false},
		"quarantine": {spool.QuarantineQueue("jansen"), false},
		"strict":     {spool.QuarantineQueue("jansen"), true},
	} {
		runFixture(t, func(c *config.Config) {
			c.Filter.Clamd.Address, c.Filter.Clamd.MaxMessage, c.Filter.Clamd.OversizeAction = "clamd:3310", 1<<20, setting
		}, func(fx *fixture) {
			fx.net.handle("clamd:3310", fakeClamd(func(string) string { return "stream: OK" }))
			fx.addCustomer("jansen", true)
			text := sampleMessage + strings.Repeat("ten boxes, please\r\n", 60_000)
			fx.sendExpect(externalIP, anna, text, jansen, "250")
			if c := fx.takeOne(); c.queue != want.queue {
				t.Errorf("%s: inbound mail went to %s", setting, c.queue)
			}
			out, err := fx.filter.ScanOutbound(t.Context(), policy.Client{From: "info@jansen.example"}, "jansen", []mail.Address{"anna@world.example"},
				policy.Message{Size: int64(len(text)), Open: func() io.Reader { return strings.NewReader(text) }})
			if err != nil || out.Unscanned != want.rejected || (out.Verdict == policy.Reject) != want.rejected {
				t.Errorf("%s: outbound mail gets %+v, %v", setting, out, err)
			}
		})
	}
}

func TestUnscannedMailIsNotMarkedAsSpam(t *testing.T) {
	const unparsable = "From: anna@world.example\r\nSubject: boxes\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\nten boxes, please\r\n"
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true, "spam-score=50", "certain-score=60", "certain-spam=tag", "subject=[spam]")
		for _, c := range []struct {
			setting, text string
			verdict       policy.Verdict
			category      policy.Category
		}{
			{"accept", unparsable, policy.Accept, policy.CategorySpam},
			{"tag", unparsable, policy.Accept, policy.CategoryUnscanned},
			{"quarantine", unparsable, policy.Quarantine, policy.CategoryUnscanned},
			{"tag", unparsable + gtube, policy.Tag, policy.CategorySpam},
		} {
			fx.setPolicy("jansen", "unscanned="+c.setting)
			fx.sendExpect(externalIP, anna, c.text, jansen, "250")
			got, spam := fx.takeOne(), c.verdict == policy.Tag
			s, _, _, _ := policy.CutSummary(got.copy.PrependHeaders)
			if s.Verdict != c.verdict || s.Category != c.category || strings.Contains(s.Reason, "cannot parse") != (c.category == policy.CategoryUnscanned) ||
				strings.Contains(got.data, policy.SpamFlag) != spam || strings.Contains(got.data, "[spam]") != spam {
				t.Errorf("unscanned=%s:\n%s", c.setting, got.data)
			}
		}
	})
}

func TestOversizedHeaderIsNeitherSpamNorAWayPastTheSpoofingSetting(t *testing.T) {
	settings := []string{"spam-score=50", "certain-score=60", "spam=tag", "dmarc=off"}
	for _, class := range attachment.Classes() {
		settings = append(settings, string(class)+"=off")
	}
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true, settings...)
		for spoofing, want := range map[string]spool.QueueName{"on": spool.QuarantineQueue("jansen"), "off": spool.AccountQueue("jansen")} {
			fx.setPolicy("jansen", "spoofing="+spoofing)
			fx.sendExpect(externalIP, anna, strings.Repeat("X-Note: a\r\n", 2001)+sampleMessage, jansen, "250")
			if c := fx.takeOne(); c.queue != want || strings.Contains(c.data, policy.SpamFlag) {
				t.Errorf("spoofing=%s: it went to %s with\n%s", spoofing, c.queue, c.copy.PrependHeaders)
			}
		}
	})
}
