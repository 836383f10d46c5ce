package simtest

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// causeBounce sends and returns a message that will bounce, because jansen's server rejects its recipient as
// unknown.
func (w *World) causeBounce() *Message {
	w.t.Helper()
	// a server's rejections are trusted once it has accepted a recipient
	w.must("post", w.Send(w.NewMessage(smallMessageSize, "info@jansen.example")))
	w.Sleep(time.Second)
	msg := w.NewMessage(smallMessageSize, "nobody@jansen.example")
	w.must("post", w.Send(msg))
	if !msg.IsAccepted() {
		w.Fatalf("the message was not accepted: %s", msg.LastReply())
	}
	return msg
}

// A bounce is delivered to the MX host of the sender's domain.
func TestANotificationReachesItsSender(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		senderMX := w.AddRemoteMX(senderDomain)
		msg := w.causeBounce()
		w.Sleep(2 * time.Second)
		got := senderMX.Deliveries()
		if len(got) != 1 || got[0].From != "" || got[0].To != msg.From {
			t.Fatalf("the sender got %+v", got)
		}
		for _, want := range []string{"multipart/report", "Action: failed", "there is no such person here", "Final-Recipient: rfc822;nobody@jansen.example"} {
			if !strings.Contains(string(got[0].Data), want) {
				t.Errorf("the notification does not say %q:\n%s", want, got[0].Data)
			}
		}
	})
}

// MX hosts are tried in order of preference. If the first does not respond, the next is used.
func TestTheNextMXIsTried(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		first := w.AddRemoteMX(senderDomain)
		second := w.AddRemoteMX("second.example")
		w.DNS.SetMX(senderDomain, "mx."+senderDomain+".", "mx.second.example.")
		w.Net.SetBlackhole(first.addr, true)
		w.causeBounce()
		w.Sleep(time.Minute)
		if n, m := len(first.Deliveries()), len(second.Deliveries()); n != 0 || m != 1 {
			t.Errorf("the first MX has %d notifications and the second %d", n, m)
		}
	})
}

// Mail to a domain with a null MX (RFC 7505) fails immediately. Here that mail is a bounce, which cannot bounce
// again and is dropped.
func TestANullMXTakesNoMail(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		w.DNS.SetMX(senderDomain, ".")
		w.causeBounce().AllowLoss()
		w.Sleep(time.Minute)
		if n := w.QueueLen("out/" + senderDomain); n != 0 {
			t.Errorf("%d notifications wait", n)
		}
		if n := w.journal.count("failed"); n != 2 {
			t.Errorf("%d failures are in the log; expected the message's and the notification's", n)
		}
	})
}

// A DNS outage is a temporary failure.
func TestOutboundMailStaysQueuedWithoutDNS(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		senderMX := w.AddRemoteMX(senderDomain)
		w.DNS.SetDown(true)
		w.causeBounce()
		w.Sleep(8 * time.Hour)
		if n := w.QueueLen("out/" + senderDomain); n != 1 {
			t.Errorf("%d notifications wait", n)
		}
		w.DNS.SetDown(false)
		w.Sleep(4 * time.Hour)
		if n := len(senderMX.Deliveries()); n != 1 {
			t.Errorf("%d notifications came", n)
		}
	})
}

func TestOnlyMailForCustomersGetsTheSummaryHeader(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		customer, senderMX := w.AddAccount("jansen"), w.AddRemoteMX(senderDomain)
		w.SendMail(1)
		w.Sleep(time.Minute)
		w.causeBounce()
		w.Sleep(time.Hour)
		for server, want := range map[*Server]bool{customer: true, senderMX: false} {
			got := server.Deliveries()
			if len(got) == 0 {
				w.Fatalf("nothing was delivered to %s", server.addr)
			}
			header, _, _ := strings.Cut(string(got[0].Data), "\r\n\r\n")
			if strings.Contains(header, "X-Bsmtpd-Filter: verdict=unfiltered;") != want {
				w.Errorf("%s received the header %q", server.addr, header)
			}
		}
	})
}

// Outbound mail is retried at increasing intervals until its queue lifetime (five days by default) ends. An expired
// bounce is dropped without a further notification.
func TestOutboundMailBacksOffAndExpires(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	t.Parallel()
	lifetime := time.Duration(outboundLifetimeDays) * 24 * time.Hour
	RunWith(t, 1, func(c *config.Config) { c.Spool.OutboundLifetime = lifetime }, func(w *World) {
		w.AddAccount("jansen")
		senderMX := w.AddRemoteMX(senderDomain)
		w.Net.SetBlackhole(senderMX.addr, true)
		w.causeBounce().AllowLoss()
		w.Sleep(lifetime - time.Hour)
		if n := w.QueueLen("out/" + senderDomain); n != 1 {
			t.Fatalf("%d notifications wait an hour before their end", n)
		}
		w.Sleep(2 * time.Hour)
		if n := w.QueueLen("out/" + senderDomain); n != 0 {
			t.Errorf("%d notifications wait after their end", n)
		}
		var gaps []time.Duration
		var last time.Time
		for _, a := range w.journal.allAttempts() {
			if a.queue != "out/"+senderDomain {
				continue
			}
			if !last.IsZero() {
				gaps = append(gaps, a.start.Sub(last).Round(time.Minute))
			}
			last = a.start
		}
		want := []time.Duration{5, 10, 20, 40, 80, 160, 240, 240}
		for i := range want {
			want[i] *= time.Minute
		}
		if len(gaps) < 5*outboundLifetimeDays+4 || !slices.Equal(gaps[:len(want)], want) || slices.Max(gaps) > 4*time.Hour+time.Minute {
			t.Errorf("the waits between attempts are %v", gaps)
		}
	})
}

// A bounce addressed to a customer goes to their account queue, not to an outbound queue.
func TestBounceToACustomerUsesTheAccountQueue(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		w.AddAccount("pietersen")
		w.must("post", w.Send(w.NewMessage(smallMessageSize, "info@jansen.example")))
		w.Sleep(time.Second)
		msg := w.NewMessage(smallMessageSize, "nobody@jansen.example")
		msg.From = "m1@pietersen.example"
		w.must("post", w.Send(msg))
		w.Sleep(time.Minute)
		got := w.Server("pietersen").Deliveries()
		if len(got) != 1 || got[0].From != "" || got[0].To != msg.From {
			t.Errorf("pietersen got %+v", got)
		}
	})
}

// A route that points back to this server does not cause a mail loop.
func TestARouteLoopIsDetected(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		w.mustCallAPI("account set jansen --route", setRoute("jansen", nodeAddr(1).String()))
		msg := w.SendMail(1)[0]
		w.Sleep(time.Hour)
		if n := w.QueueLen("account/jansen"); n != 1 {
			t.Errorf("%d messages are queued, want 1", n)
		}
		if q := w.Queue("jansen"); !strings.Contains(q.LastReason, "loops back") || q.LastOutcome != spool.OutcomeFailed {
			t.Errorf("the queue says %s, %q", q.LastOutcome, q.LastReason)
		}
		w.mustCallAPI("account set jansen --route", setRoute("jansen", w.Server("jansen").addr.String()))
		w.Retry("account/jansen")
		w.Sleep(time.Minute)
		w.WantDelivered("jansen", msg)
	})
}

func setRoute(login mail.Login, route string) apiCall {
	return func(ctx context.Context, c *client.Client) error {
		_, err := c.SetAccount(ctx, login, wire.AccountPatch{Route: &route})
		return err
	}
}
