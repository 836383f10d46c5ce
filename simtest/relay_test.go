package simtest

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/test/tier"
)

// A customer's outbound mail is delivered although the node crashes after accepting it.
func TestACustomerSendsOutboundMail(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		remote := w.AddRemoteMX("elsewhere.example")
		msg := w.NewMessage(smallMessageSize, "who@elsewhere.example")
		w.Submit("jansen", msg)
		if msg.IsAccepted() {
			t.Fatal("the node accepted outbound mail from an unregistered server")
		}
		w.AllowRelay("jansen")
		var messages []*Message
		for range 5 {
			messages = append(messages, w.NewMessage(smallMessageSize, "who@elsewhere.example", "info@jansen.example"))
		}
		w.must("send", w.Submit("jansen", messages...))
		w.Crash()
		w.Restart()
		w.Sleep(time.Hour)
		if n := len(remote.Deliveries()); n < len(messages) {
			t.Errorf("%d of %d messages have arrived", n, len(messages))
		}
	})
}

// If outbound mail cannot be delivered, the customer gets a delay warning after four hours and a bounce after five
// days.
func TestOutboundMailGetsADelayWarningThenABounce(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		w.AllowRelay("jansen")
		remote := w.AddRemoteMX("elsewhere.example")
		w.Net.SetBlackhole(remote.addr, true)
		msg := w.NewMessage(smallMessageSize, "who@elsewhere.example")
		msg.From = "anna@jansen.example"
		w.must("send", w.Submit("jansen", msg))
		wantDSNs := func(n int) string {
			t.Helper()
			w.Sleep(time.Minute)
			got := w.Server("jansen").Deliveries()
			if len(got) != n {
				t.Fatalf("anna got %d messages, want %d", len(got), n)
			}
			if n == 0 {
				return ""
			}
			return string(got[n-1].Data)
		}
		w.Sleep(4*time.Hour - 2*time.Minute)
		wantDSNs(0)
		w.Sleep(12 * time.Minute)
		dsn := wantDSNs(1)
		for _, want := range []string{"Action: delayed", "Final-Recipient: rfc822;who@elsewhere.example", "Will-Retry-Until: ", "Diagnostic-Code: "} {
			if !strings.Contains(dsn, want) {
				t.Errorf("the news does not say %q:\n%s", want, dsn)
			}
		}
		w.Sleep(5 * time.Hour) // long enough for another attempt, and for a second warning
		w.fastForward(4*24*time.Hour - 5*time.Hour)
		wantDSNs(1)
		w.Sleep(24 * time.Hour)
		if dsn = wantDSNs(2); !strings.Contains(dsn, "Action: failed") {
			t.Errorf("the final DSN is:\n%s", dsn)
		}
	})
}

// None of the well-known open relay tricks works.
func TestTheServerIsNotAnOpenRelay(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		w.AllowRelay("jansen")
		w.AddRemoteMX("elsewhere.example")
		w.ProbeOpenRelay()
		w.Sleep(time.Hour)
	})
}
