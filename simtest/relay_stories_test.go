package simtest

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/test/tier"
)

// A customer's server sends to the world, over a node that dies meanwhile.
func TestACustomerSendsToTheWorld(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Story(t, func(w *World) {
		w.Account("jansen")
		elsewhere := w.Elsewhere("elsewhere.example")
		l := w.Write(smallLetter, "who@elsewhere.example")
		w.Send("jansen", l)
		if l.Taken() {
			t.Fatal("the node took mail to the world from a server that nobody has registered")
		}
		w.MaySend("jansen")
		var all []*Letter
		for range 5 {
			all = append(all, w.Write(smallLetter, "who@elsewhere.example", "info@jansen.example"))
		}
		w.ok("send", w.Send("jansen", all...))
		w.Crash()
		w.Restart()
		w.Sleep(time.Hour)
		if n := len(elsewhere.Got()); n < len(all) {
			t.Errorf("%d of %d letters have arrived", n, len(all))
		}
	})
}

// A customer whose mail does not get through hears of that after four hours, and has it back after
// five days.
func TestACustomerHearsThatHisMailIsLate(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	Story(t, func(w *World) {
		w.Account("jansen")
		w.MaySend("jansen")
		elsewhere := w.Elsewhere("elsewhere.example")
		w.Net.Silence(elsewhere.addr, true)
		l := w.Write(smallLetter, "who@elsewhere.example")
		l.From = "anna@jansen.example"
		w.ok("send", w.Send("jansen", l))
		l.Forgive() // the ledger knows letters by their sender
		news := func(n int) string {
			t.Helper()
			w.Sleep(time.Minute)
			got := w.Server("jansen").Got()
			if len(got) != n {
				t.Fatalf("anna got %d letters, want %d", len(got), n)
			}
			if n == 0 {
				return ""
			}
			return string(got[n-1].Data)
		}
		w.Sleep(4*time.Hour - 2*time.Minute)
		news(0)
		w.Sleep(12 * time.Minute)
		text := news(1)
		for _, words := range []string{"Action: delayed", "Final-Recipient: rfc822;who@elsewhere.example", "Will-Retry-Until: ", "Diagnostic-Code: "} {
			if !strings.Contains(text, words) {
				t.Errorf("the news does not say %q:\n%s", words, text)
			}
		}
		w.Sleep(4 * 24 * time.Hour)
		news(1)
		w.Sleep(24 * time.Hour)
		if text = news(2); !strings.Contains(text, "Action: failed") {
			t.Errorf("at the end she heard:\n%s", text)
		}
	})
}

// Strangers know how other servers were made to send their mail.
func TestNobodyElseMakesMailLeave(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Story(t, func(w *World) {
		w.Account("jansen")
		w.MaySend("jansen")
		w.Elsewhere("elsewhere.example")
		w.Tricks()
		w.Sleep(time.Hour)
	})
}
