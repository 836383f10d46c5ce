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

// nestedZIP returns a program inside as many archives as levels says.
func nestedZIP(levels int) string {
	name, content := "setup.exe", program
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
	deep := attach("setup.exe", program)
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
	tell(t, nil, func(w *world) {
		w.customer("jansen", true, off...)
		want := func(what, text string, queue spool.QueueName) {
			w.sends(stranger, anna, text, jansen, "250")
			if c := w.one(); c.queue != queue {
				t.Errorf("%s: it went to %s: %s", what, c.queue, c.part.Reason)
			}
		}
		w.wants("jansen", "spam-score=50", "certain-score=60")
		for what, text := range map[string]string{
			"MIME depth":                  deep,
			"MIME depth in an attachment": attach("a.eml", "MIME-Version: 1.0\r\n"+deep),
			"parts":                       parts(10_001),
			"archive depth":               attach("a.zip", nestedZIP(13)),
		} {
			w.wants("jansen", "windows-programs=off")
			want(what+", nothing is forbidden", text, spool.AccountQueue("jansen"))
			w.wants("jansen", "windows-programs=strict")
			want(what, text, spool.QuarantineQueue("jansen"))
		}
		want("many parts within the limit", parts(1500), spool.AccountQueue("jansen"))
		want("a damaged archive", attach("a.gz", "\x1F\x8B\x08 no"), spool.AccountQueue("jansen"))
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
		tell(t, func(c *config.Config) {
			c.Filter.Clamd.Address, c.Filter.Clamd.MaxMessage, c.Filter.Clamd.WhenTooLarge = "clamd:3310", 1<<20, setting
		}, func(w *world) {
			w.net.plays("clamd:3310", clamd(func(string) string { return "stream: OK" }))
			w.customer("jansen", true)
			text := letter + strings.Repeat("ten boxes, please\r\n", 60_000)
			w.sends(stranger, anna, text, jansen, "250")
			if c := w.one(); c.queue != want.queue {
				t.Errorf("%s: inbound mail went to %s", setting, c.queue)
			}
			out, err := w.filter.Leaving(t.Context(), policy.Visitor{From: "info@jansen.example"}, "jansen", []mail.Address{"anna@world.example"},
				policy.Text{Size: int64(len(text)), Open: func() io.Reader { return strings.NewReader(text) }})
			if err != nil || out.Unscanned != want.rejected || (out.Verdict == policy.Reject) != want.rejected {
				t.Errorf("%s: outbound mail gets %+v, %v", setting, out, err)
			}
		})
	}
}
