package delivery

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// google is a world in which all domains have their mail there.
func (w *world) google(n int, m *mx) (all []spool.QueueName) {
	w.dns.mx, w.dns.addrs = map[string][]*net.MX{}, map[string][]netip.Addr{"aspmx.l.google.com": addrs("192.0.2.60")}
	for i := range n {
		d := fmt.Sprintf("world%d.example", i)
		w.dns.mx[d] = []*net.MX{{Host: "aspmx.l.google.com.", Pref: 1}, {Host: fmt.Sprintf("alt%d.aspmx.l.google.com.", i%4), Pref: 5}}
		all = append(all, spool.OutboundQueue(mail.Domain(d)))
	}
	w.serve("192.0.2.60:25", m)
	return all
}

func TestAReceiverThatWantsNothingForHoursIsLeftAlone(t *testing.T) {
	tier.LongUnderRace(t)
	story(t, func(t *testing.T, w *world) {
		var kind atomic.Bool
		m := &mx{offers: allOffers, script: func(c *mxConn, line string) (string, bool) {
			if kind.Load() {
				return "", false
			}
			return says("MAIL", "421 4.7.0 [TSS04] Messages temporarily deferred$")(c, line)
		}}
		all := w.google(100, m)
		w.write(all...)
		w.pass(2 * time.Hour)
		if n := m.connections(); n > firstWindow {
			t.Errorf("%d connections", n)
		}
		for _, q := range all {
			if row := w.row(q); row.Messages != 1 || !strings.Contains(row.LastReason, "TSS04") {
				t.Fatalf("%+v", row)
			}
		}
		kind.Store(true)
		w.pass(6 * time.Hour)
		for _, q := range all {
			w.left(q, 0)
		}
	}, func(c *Config) { c.Replies = []string{`google 421 "tss04" pause 3h`} })
}

// What is about the address that mail leaves from is no fault of a customer's message.
func TestMailIsKeptWhenAReceiverBlocksOurAddress(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		var mu sync.Mutex
		var heard []session.Blocked
		w.pusher.Blocked = func(b session.Blocked) { mu.Lock(); defer mu.Unlock(); heard = append(heard, b) }
		m := &mx{offers: allOffers, final: func(*mxConn, *arrived) string {
			return "550 5.7.25 The IP address sending this message does not have a PTR record"
		}}
		q := w.google(1, m)[0]
		w.write(q)
		w.pass(time.Second)
		left := w.left(q, 1)
		mu.Lock()
		defer mu.Unlock()
		if len(w.owed()) != 0 || left[0].To[0].LastReply.Code != 550 || len(heard) != 1 || heard[0].Receiver != "google" || heard[0].Source.String() != "198.51.100.1" {
			t.Errorf("left %+v, heard %+v", left, heard)
		}
	})
}

// The lists know our address before we do: customers' mail is not returned for that.
func TestMailIsTriedForADayWhileABlockListHasOurAddress(t *testing.T) {
	const q = spool.QueueName("out/world.example")
	for _, c := range []struct {
		after time.Duration // the list lets the address go
		owed  int
	}{{12 * time.Hour, 0}, {48 * time.Hour, 1}} {
		story(t, func(t *testing.T, w *world) {
			began := time.Now()
			w.dns.addrs = map[string][]netip.Addr{"world.example": addrs("192.0.2.60")}
			w.serve("192.0.2.60:25", &mx{offers: allOffers, script: func(m *mxConn, line string) (string, bool) {
				return "554 5.7.1 Service unavailable; Client host [198.51.100.1] blocked using zen.spamhaus.org", strings.HasPrefix(line, "RCPT") && time.Since(began) < c.after
			}})
			w.write(q)
			w.pass(36 * time.Hour)
			w.left(q, 0)
			if n := len(w.owed()); n != c.owed {
				t.Errorf("%d messages were returned, want %d", n, c.owed)
			}
		})
	}
}

func TestAFullMailboxWaitsLongerThanOthers(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		q := w.google(1, &mx{offers: allOffers, script: says("RCPT", "450 4.2.1 The user is receiving mail too quickly")})[0]
		w.write(q)
		w.pass(time.Second)
		if wait := w.left(q, 1)[0].RetryAt.Sub(w.now()); wait < 59*time.Minute {
			t.Error("tried again after", wait)
		}
	})
}

func TestWhoseMailIsRefusedAsSpamIsTold(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		var mu sync.Mutex
		var saw []relay.Evidence
		w.pusher.Saw = func(e relay.Evidence) { mu.Lock(); defer mu.Unlock(); saw = append(saw, e) }
		q := w.google(1, &mx{offers: allOffers, final: func(*mxConn, *arrived) string {
			return "550 5.7.1 Our system has detected that this message is likely unsolicited mail."
		}})[0]
		w.copies = []spool.Copy{{Sender: &spool.Sender{Login: "jansen", Server: "exchange"}}}
		w.write(q)
		w.pass(time.Second)
		mu.Lock()
		defer mu.Unlock()
		if len(saw) != 1 || saw[0].Client.String() != "jansen/exchange" || saw[0].Kind != relay.RejectedAsSpam || len(w.owed()) != 1 {
			t.Errorf("%+v, owed %+v", saw, w.owed())
		}
	})
}

// Whoever has mail servers can have customers write to him, and call that spam; and what a customer
// only forwards or returns was written by others. None of it may get his server blocked.
func TestNobodyGetsACustomersServerBlocked(t *testing.T) {
	const q = spool.QueueName("out/world.example")
	jansen := &spool.Sender{Login: "jansen"}
	for _, c := range []struct {
		story string
		host  string
		who   *spool.Sender
		from  mail.Address
		want  int // complaints that count, of 20
	}{
		{"a large receiver", "aspmx.l.google.com", jansen, "info@jansen.example", 20},
		{"anybody", "mx.world.example", jansen, "info@jansen.example", mostComplaints},
		{"what he forwards", "aspmx.l.google.com", &spool.Sender{Login: "jansen", Forwarded: true}, "x@else.example", 0},
		{"what he returns", "aspmx.l.google.com", jansen, mail.Null, 0},
	} {
		t.Run(c.story, func(t *testing.T) {
			story(t, func(t *testing.T, w *world) {
				var saw atomic.Int64
				w.pusher.Saw = func(relay.Evidence) { saw.Add(1) }
				w.dns.mx, w.dns.addrs = map[string][]*net.MX{"world.example": {{Host: c.host + ".", Pref: 1}}}, map[string][]netip.Addr{c.host: addrs("192.0.2.60")}
				w.serve("192.0.2.60:25", &mx{offers: allOffers, final: func(*mxConn, *arrived) string { return "550 5.7.1 unsolicited mail, identified as spam" }})
				w.copies = []spool.Copy{{Sender: c.who}}
				for range 20 {
					w.enqueue(q, mail.Envelope{From: c.from}, "1\r\n", "info@world.example")
				}
				w.pass(time.Minute)
				w.left(q, 0)
				if n := saw.Load(); n != int64(c.want) {
					t.Errorf("%d complaints count, want %d", n, c.want)
				}
			})
		})
	}
}
