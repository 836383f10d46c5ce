package bounce

import (
	"bytes"
	"io"
	"mime/quotedprintable"
	netmail "net/mail"
	"strings"
	"testing"

	watched "bsmtpd/dnswatch/rows"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func aboutDNS(t *testing.T, locale Locale, n watched.Notice) string {
	t.Helper()
	n.Watch.Login, n.Watch.Domain = "jansen", "xn--mller-kva.example"
	who := People{Locale: locale, To: []spool.Target{{Queue: "out/office.example", To: []mail.Recipient{{Address: "it@office.example"}}}}}
	_, body, err := AboutDNS(n, who, "mx.provider.example", "https://my.provider.example/", 1_000_000)
	if err != nil {
		t.Fatal(err)
	}
	m, err := netmail.ReadMessage(bytes.NewReader(body))
	if err != nil || !isClean(body) {
		t.Fatalf("%v:\n%s", err, body)
	}
	text, _ := io.ReadAll(quotedprintable.NewReader(m.Body))
	if bytes.ContainsAny(text, "{}\x1b\u202e") {
		t.Errorf("a name was not filled in, or a stranger's text is more than that:\n%s", text)
	}
	return string(text)
}

func TestEachFaultInDNSHasItsWordsAndWholeValues(t *testing.T) {
	long := "v=spf1 " + strings.Repeat("ip4:192.0.2.25 ", 80) + "-all"
	for locale, words := range map[Locale][2]string{English: {"found:", "should be:"}, Dutch: {"gevonden:", "moet zijn:"}} {
		for _, v := range []watched.Verdict{watched.Gone, watched.NoMX, watched.NullMX, watched.Elsewhere, watched.NoDot, watched.Numeric, watched.Rival, watched.Alias, watched.Few,
			watched.Bypass, watched.NoSPF, watched.BrokenSPF, watched.ClosedSPF, watched.NoKey, watched.AnotherKey} {
			f := watched.Finding{Topic: watched.MX, Name: "xn--mller-kva.example", Verdict: v, Found: []string{"a\r\nb\x1b\u202e"}, Wanted: []string{long}}
			for _, kind := range []watched.Letter{watched.Change, watched.Reminder} {
				text := aboutDNS(t, locale, watched.Notice{Letter: kind, Watch: watched.Watch{Wrong: watched.Findings{f}}})
				for _, want := range []string{"müller.example", words[0] + "\r\n      a  b??\r\n  " + words[1] + "\r\n      " + long + "\r\n", "\r\nhttps://my.provider.example/my/domains/xn--mller-kva.example\r\n"} {
					if !strings.Contains(text, want) {
						t.Fatalf("the letter about %s lacks %q:\n%s", v, want, text)
					}
				}
			}
		}
	}
}

func TestLettersAboutADomainThatIsRightAgainOrRemoved(t *testing.T) {
	told := watched.Findings{{Topic: watched.SPF, Name: "a.example", Verdict: watched.NoSPF}}
	for locale, words := range map[Locale][2]string{English: {"Right again:", "still lead to us"}, Dutch: {"Klopt weer:", "leiden nog naar ons"}} {
		if text := aboutDNS(t, locale, watched.Notice{Letter: watched.Mended, Watch: watched.Watch{Told: told}}); !strings.Contains(text, words[0]+"\r\n  TXT (SPF)  a.example\r\n") {
			t.Error(text)
		}
		gone := watched.Watch{Told: told, Wrong: watched.Findings{{Topic: watched.MX, Verdict: watched.Gone}}}
		if text := aboutDNS(t, locale, watched.Notice{Letter: watched.Change, Watch: gone}); strings.Contains(text, words[0]) {
			t.Error("nothing is right about a domain that is gone:", text)
		}
		for v, here := range map[watched.Verdict]bool{watched.Right: true, watched.Elsewhere: false, watched.Unanswered: false} {
			if text := aboutDNS(t, locale, watched.Notice{Letter: watched.Removal, MX: watched.Finding{Verdict: v}}); strings.Contains(text, words[1]) != here {
				t.Error(v, text)
			}
		}
	}
}
