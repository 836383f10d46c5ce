package outbound_test

import (
	"fmt"
	"io"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
	"bsmtpd/mail/sevenbit"
)

const testMessage = "From: Jan <info@jansen.example>\r\nTo: anna@else.example\r\nSubject: offer\r\nCc: bob@else.example\r\n\r\nHello  Anna, \r\n\r\n\r\n"

// verifyDKIM verifies a message with package msgauth and returns the results by "domain selector".
func verifyDKIM(fx *fixture, text string) map[string]msgauth.Result {
	p := msgauth.New(fx.dns, msgauth.Settings{AuthservID: "else.example"}).Verify(fx.t.Context(), msgauth.Message{Open: func() io.Reader { return strings.NewReader(text) }})
	out := map[string]msgauth.Result{}
	for _, s := range p.DKIM {
		out[string(s.Domain)+" "+s.Selector] = s.Result
	}
	return out
}

func TestMailIsSignedWhenTheRecordIsLive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fx := newFixture(t)
		records := fx.addKey("jansen", "jansen.example", true)
		if out := fx.mustSend(testMessage); strings.Contains(out, "DKIM-Signature") {
			t.Fatalf("signed before the DNS record was published:\n%s", out)
		}
		fx.publish(records)
		time.Sleep(2 * time.Minute)
		out := fx.mustSend(testMessage)
		if got := verifyDKIM(fx, out); got["jansen.example bsmtp1"] != msgauth.Pass || got["jansen.example bsmtp1e"] != msgauth.Pass {
			t.Errorf("a receiver finds %v in\n%s", got, out)
		}
		// Once activated, the key keeps signing regardless of DNS.
		fx.dns.update(func() { fx.dns.down = true })
		time.Sleep(time.Hour)
		if out := fx.mustSend(testMessage); !strings.HasPrefix(out, "DKIM-Signature") {
			t.Errorf("signing stopped during a DNS outage:\n%s", out)
		}
	})
}

func TestWhatIsAddedOrChangedOnTheWayBreaksTheSignature(t *testing.T) {
	fx := newFixture(t)
	fx.publish(fx.addKey("jansen", "jansen.example", false))
	out := fx.mustSend(testMessage)
	for name, change := range map[string]struct {
		text string
		want msgauth.Result
	}{
		"another server's Received field": {"Received: from a by b; now\r\n" + out, msgauth.Pass},
		"blanks at the ends of lines":     {strings.Replace(out, "Hello  Anna, ", "Hello Anna,", 1), msgauth.Pass},
		"a field of a mailing list":       {"List-Id: <x.example>\r\n" + out, msgauth.Pass},
		"a second From":                   {"From: boss@jansen.example\r\n" + out, msgauth.Fail},
		"a second Subject":                {"Subject: pay\r\n" + out, msgauth.Fail},
		"another date":                    {strings.Replace(out, "Date: ", "Date: x", 1), msgauth.Fail},
		"another word":                    {strings.Replace(out, "Hello", "Goodbye", 1), msgauth.Fail},
	} {
		if got := verifyDKIM(fx, change.text)["jansen.example bsmtp1"]; got != change.want {
			t.Errorf("%s: a receiver finds %q, not %q", name, got, change.want)
		}
	}
}

func TestAccountCannotSignForAnotherAccountsDomain(t *testing.T) {
	fx := newFixture(t)
	fx.publish(fx.addKey("bakker", "bakker.example", false))
	fx.publish(fx.addKey("jansen", "jansen.example", false))
	fx.publish(fx.addKey("", "provider.example", false))
	from := func(author string) string {
		return strings.Replace(testMessage, "info@jansen.example", author, 1)
	}
	signer := func(text string) string {
		_, rest, _ := strings.Cut(fx.mustSend(text), " d=")
		d, _, _ := strings.Cut(rest, ";")
		return d
	}
	own := "DKIM-Signature: v=1; a=rsa-sha256; d=Jansen.example; s=x; h=from; bh=eA==; b=eA==\r\n"
	for _, c := range []struct{ text, without, with string }{
		{from("info@jansen.example"), "jansen.example", "jansen.example"},
		{from("a@shop.jansen.example"), "jansen.example", "jansen.example"},
		{from("a@bakker.example"), "", "provider.example"}, // that key belongs to another customer
		{from("jansen@free.example"), "", "provider.example"},
		{strings.Replace(testMessage, "Jan <info@jansen.example>", "a scanner", 1), "", ""},
	} {
		fx.cfg.DKIM.Domain = ""
		fx.start()
		if got := signer(c.text); got != c.without {
			t.Errorf("%q signs\n%s", got, c.text)
		}
		fx.cfg.DKIM.Domain = mail.Domain("provider.example")
		fx.start()
		if got := signer(c.text); got != c.with {
			t.Errorf("with a domain of the provider's %q signs\n%s", got, c.text)
		}
	}
	if out := fx.mustSend(own + testMessage); !strings.HasSuffix(out, receivedHeader+own+testMessage) || verifyDKIM(fx, out)["jansen.example bsmtp1"] != msgauth.Pass {
		t.Errorf("a message with an invalid signature is changed, or gets no valid one:\n%s", out)
	}
}

func TestTheOldKeySignsUntilTheNewOneIsLive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fx := newFixture(t)
		wantSelector := func(selector string) {
			t.Helper()
			if out := fx.mustSend(testMessage); !strings.Contains(out, " s="+selector+";") {
				t.Errorf("%s does not sign:\n%s", selector, out)
			}
		}
		fx.publish(fx.addKey("jansen", "jansen.example", false))
		wantSelector("bsmtp1")
		next := fx.addKey("jansen", "jansen.example", false)
		wantSelector("bsmtp1")
		fx.publish(next)
		time.Sleep(5 * time.Minute)
		wantSelector("bsmtp2")
		time.Sleep(8 * 24 * time.Hour) // the first key's retention has ended
		fx.publish(fx.addKey("jansen", "jansen.example", false))
		wantSelector("bsmtp1")
	})
}

func TestMessageWithoutBodyIsSigned(t *testing.T) {
	fx := newFixture(t)
	fx.publish(fx.addKey("jansen", "jansen.example", true))
	for _, text := range []string{"From: a@jansen.example\r\n", "From: a@jansen.example\r\n\r\n", "From: a@jansen.example\r\n\r\nno end"} {
		out := fx.mustSend(text)
		if got := verifyDKIM(fx, out)["jansen.example bsmtp1"]; got != msgauth.Pass {
			t.Errorf("a receiver finds %q in\n%s", got, out)
		}
	}
}

// Document scanners and scripts give their sender only in the envelope. Large receivers reject a message without
// From, and the sending limits would count it as from an unknown sender.
func TestAMessageWithoutAnAuthorIsItsSenders(t *testing.T) {
	fx := newFixture(t)
	fx.publish(fx.addKey("jansen", "jansen.example", false))
	const field = "From: <info@jansen.example>\r\n"
	for text, want := range map[string]int{
		"Subject: a scan\r\n\r\nhello\r\n":                           1,
		"hello\r\n":                                                  1,
		"from: Anna <a@jansen.example>\r\n\r\nhello\r\n":             0,
		"DKIM-Signature: v=1; d=other.example\r\nTo: x\r\n\r\nhello": 0, // the signature may cover the absence of From
	} {
		out := fx.mustSend(text)
		if strings.Count(out, field) != want || want == 1 && verifyDKIM(fx, out)["jansen.example bsmtp1"] != msgauth.Pass {
			t.Errorf("%q leaves as\n%s", text, out)
		}
	}
}

// cpuTime returns the user and system time of the process.
func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// BenchmarkSign compares the customer's signature alone with the customer's and the provider's.
func BenchmarkSign(b *testing.B) {
	fx := newFixture(b)
	fx.publish(fx.addKey("jansen", "jansen.example", false))
	fx.publish(fx.addKey("", "provider.example", false))
	for _, size := range []int{4 << 10, 100 << 10, 1 << 20} {
		text := testMessage + strings.Repeat("A line of the text, as long as most.\r\n", size/38)
		for i, provider := range []mail.Domain{"", "provider.example"} {
			fx.cfg.DKIM.Domain = provider
			fx.start()
			b.Run(fmt.Sprintf("size=%s/signatures=%d", mail.Size(size), i+1), func(b *testing.B) {
				start := cpuTime(b)
				for b.Loop() {
					fx.mustSend(text)
				}
				b.ReportMetric((cpuTime(b)-start).Seconds()*1e3/float64(b.N), "cpu-ms/op")
			})
		}
	}
}

// The spool limits the size of prepended headers, and a message over that limit could never be sent.
func TestTheSignatureOfAnOddMessageFitsInFrontOfIt(t *testing.T) {
	fx := newFixture(t)
	fx.publish(fx.addKey("jansen", "jansen.example", true))
	text := strings.Repeat("References: <x>\r\n", 5000) + testMessage
	out := fx.mustSend(text)
	if got := verifyDKIM(fx, out); got["jansen.example bsmtp1"] != msgauth.Pass || len(out)-len(text) > 8<<10 {
		t.Errorf("%d bytes were prepended; verification results: %v", len(out)-len(text), got)
	}
}

// Scripts put whole HTML documents on one line. Delivery breaks such lines, so the signature must cover the
// converted message.
func TestTheSignatureOfAMessageWithLongLinesHoldsWhereItArrives(t *testing.T) {
	fx := newFixture(t)
	fx.publish(fx.addKey("jansen", "jansen.example", true))
	long := strings.Repeat("<td>a long table</td> ", 300)
	fx.signAsProvider()
	for name, text := range map[string]string{
		"a page without MIME": "From: <info@jansen.example>\r\nTo: anna@else.example\r\n\r\n" + long + "\r\nend\r\n",
		"HTML":                "From: <info@jansen.example>\r\nMIME-Version: 1.0\r\nContent-Type: text/html; charset=utf-8\r\nContent-Transfer-Encoding: 8bit\r\n\r\n<p>é</p>" + long,
		"parts":               "From: <info@jansen.example>\r\nMIME-Version: 1.0\r\nContent-Type: multipart/mixed; boundary=x\r\n\r\n--x\r\nContent-Type: text/html\r\n\r\n" + long + "\r\n--x--\r\n",
		"a long subject":      "From: <info@jansen.example>\r\nSubject: " + long + "\r\n\r\nhello\r\n",
		"no text":             "From: <info@jansen.example>\r\nSubject: " + long + "\r\n",
	} {
		out := fx.mustSend(text)
		open := func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(out)), nil }
		plan, err := sevenbit.NewLongLinePlan(open)
		if err != nil || plan == nil {
			t.Fatalf("%s: it leaves as it is, %v", name, err)
		}
		arrived, err := io.ReadAll(plan.Reader(strings.NewReader(out)))
		if got := verifyDKIM(fx, string(arrived)); err != nil || got["jansen.example bsmtp1"] != msgauth.Pass || got["jansen.example bsmtp1e"] != msgauth.Pass {
			t.Errorf("%s: a receiver finds %v (%v)", name, got, err)
		}
		if got := verifyDKIM(fx, string(arrived))["provider.example bsmtp1"]; got != msgauth.Pass {
			t.Errorf("%s: the provider's signature has the result %q", name, got)
		}
	}
}
