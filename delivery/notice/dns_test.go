package notice

import (
	"bytes"
	"io"
	"mime/quotedprintable"
	netmail "net/mail"
	"strings"
	"testing"

	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func dnsNoticeText(t *testing.T, locale mailgen.Locale, n findings.Notice) string {
	t.Helper()
	n.Status.Login, n.Status.Domain = "jansen", "xn--mller-kva.example"
	rcpts := Recipients{Locale: locale, To: []spool.Target{{Queue: "out/office.example", To: []mail.Recipient{{Address: "it@office.example"}}}}}
	_, body, err := Composer{testBase("mx.provider.example", 1_000_000)}.DNS(n, rcpts)
	if err != nil {
		t.Fatal(err)
	}
	m, err := netmail.ReadMessage(bytes.NewReader(body))
	if err != nil || !mailgen.HasValidLines(body) {
		t.Fatalf("%v:\n%s", err, body)
	}
	text, _ := io.ReadAll(quotedprintable.NewReader(m.Body))
	if bytes.ContainsAny(text, "{}\x1b\u202e") {
		t.Errorf("a placeholder was not filled in, or untrusted text was interpreted:\n%s", text)
	}
	return string(text)
}

func TestEachDNSFaultHasTextAndUnwrappedValues(t *testing.T) {
	long := "v=spf1 " + strings.Repeat("ip4:192.0.2.25 ", 80) + "-all"
	for locale, phrases := range map[mailgen.Locale][2]string{mailgen.English: {"Current value:", "Required value:"}, mailgen.Dutch: {"Huidige waarde:", "Vereiste waarde:"}} {
		for _, v := range []findings.Verdict{findings.NXDomain, findings.NoMX, findings.NullMX, findings.MXElsewhere, findings.MXMissingDot, findings.MXIsAddress, findings.MXCompeting, findings.MXAlias, findings.MXIncomplete,
			findings.HostBypass, findings.NoSPF, findings.InvalidSPF, findings.SPFUnauthorized, findings.NoDKIMKey, findings.WrongDKIMKey} {
			f := findings.Finding{Kind: findings.MX, Name: "xn--mller-kva.example", Verdict: v, Found: []string{"a\r\nb\x1b\u202e"}, Expected: []string{long}}
			for _, kind := range []findings.NoticeKind{findings.NoticeChange, findings.NoticeReminder} {
				text := dnsNoticeText(t, locale, findings.Notice{Kind: kind, Status: findings.DomainStatus{Faults: findings.Findings{f}}})
				for _, want := range []string{"müller.example", phrases[0] + "\r\n      a  b??\r\n  " + phrases[1] + "\r\n      " + long + "\r\n", "\r\nhttps://my.provider.example/my/domains/xn--mller-kva.example\r\n"} {
					if !strings.Contains(text, want) {
						t.Fatalf("the notice about %s lacks %q:\n%s", v, want, text)
					}
				}
			}
		}
	}
}

func TestNoticesForFixedAndRemovedDomains(t *testing.T) {
	notified := findings.Findings{{Kind: findings.SPF, Name: "a.example", Verdict: findings.NoSPF}}
	for locale, phrases := range map[mailgen.Locale][2]string{mailgen.English: {"Fixed:", "still point to us"}, mailgen.Dutch: {"Opgelost:", "verwijzen nog naar ons"}} {
		if text := dnsNoticeText(t, locale, findings.Notice{Kind: findings.NoticeFixed, Status: findings.DomainStatus{Notified: notified}}); !strings.Contains(text, phrases[0]+"\r\n  TXT (SPF)  a.example\r\n") {
			t.Error(text)
		}
		nxdomain := findings.DomainStatus{Notified: notified, Faults: findings.Findings{{Kind: findings.MX, Verdict: findings.NXDomain}}}
		if text := dnsNoticeText(t, locale, findings.Notice{Kind: findings.NoticeChange, Status: nxdomain}); strings.Contains(text, phrases[0]) {
			t.Error("nothing is right about a domain that is gone:", text)
		}
		for v, pointsHere := range map[findings.Verdict]bool{findings.OK: true, findings.MXElsewhere: false, findings.NoAnswer: false} {
			if text := dnsNoticeText(t, locale, findings.Notice{Kind: findings.NoticeRemoval, MX: findings.Finding{Verdict: v}}); strings.Contains(text, phrases[1]) != pointsHere {
				t.Error(v, text)
			}
		}
	}
}
