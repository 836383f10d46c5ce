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

// addGoogleDomains creates n remote domains with Google's MX hosts, served by m, and returns their queues.
func (f *fixture) addGoogleDomains(n int, m *fakeMX) (queues []spool.QueueName) {
	f.dns.mx, f.dns.addrs = map[string][]*net.MX{}, map[string][]netip.Addr{"aspmx.l.google.com": addrs("192.0.2.60")}
	for i := range n {
		d := fmt.Sprintf("world%d.example", i)
		f.dns.mx[d] = []*net.MX{{Host: "aspmx.l.google.com.", Pref: 1}, {Host: fmt.Sprintf("alt%d.aspmx.l.google.com.", i%4), Pref: 5}}
		queues = append(queues, spool.OutboundQueue(mail.Domain(d)))
	}
	f.serve("192.0.2.60:25", m)
	return queues
}

func TestPauseRuleStopsConnectionsToProvider(t *testing.T) {
	tier.LongUnderRace(t)
	withFixture(t, func(t *testing.T, f *fixture) {
		var accepting atomic.Bool
		m := &fakeMX{extensions: allExtensions, script: func(c *mxConn, line string) (string, bool) {
			if accepting.Load() {
				return "", false
			}
			return replyTo("MAIL", "421 4.7.0 [TSS04] Messages temporarily deferred$")(c, line)
		}}
		queues := f.addGoogleDomains(100, m)
		f.enqueueEach(queues...)
		f.advance(2 * time.Hour)
		if n := m.connections(); n > initialWindow {
			t.Errorf("%d connections", n)
		}
		for _, q := range queues {
			if row := f.queueRecord(q); row.Messages != 1 || !strings.Contains(row.LastReason, "TSS04") {
				t.Fatalf("%+v", row)
			}
		}
		accepting.Store(true)
		f.advance(6 * time.Hour)
		for _, q := range queues {
			f.wantQueued(q, 0)
		}
	}, func(c *Config) { c.ReplyRules = []string{`google 421 "tss04" pause 3h`} })
}

// A rejection of the source IP is not the fault of the customer's message.
func TestMailIsKeptWhenAReceiverBlocksOurAddress(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var mu sync.Mutex
		var blocks []session.SourceBlock
		f.scheduler.OnSourceBlock = func(b session.SourceBlock) { mu.Lock(); defer mu.Unlock(); blocks = append(blocks, b) }
		m := &fakeMX{extensions: allExtensions, onData: func(*mxConn, *receivedMessage) string {
			return "550 5.7.25 The IP address sending this message does not have a PTR record"
		}}
		q := f.addGoogleDomains(1, m)[0]
		f.enqueueEach(q)
		f.advance(time.Second)
		left := f.wantQueued(q, 1)
		mu.Lock()
		defer mu.Unlock()
		if len(f.pendingDSNs()) != 0 || left[0].To[0].LastReply.Code != 550 || len(blocks) != 1 || blocks[0].Receiver != "google" || blocks[0].Source.String() != "198.51.100.1" {
			t.Errorf("left %+v, reported blocks %+v", left, blocks)
		}
	})
}

// A source IP can be blocklisted before bsmtpd detects it. Customers' mail must not bounce immediately because of
// that.
func TestMailIsTriedForADayWhileABlockListHasOurAddress(t *testing.T) {
	const q = spool.QueueName("out/world.example")
	for _, c := range []struct {
		after time.Duration // time until the IP is delisted
		dsns  int
	}{{12 * time.Hour, 0}, {48 * time.Hour, 1}} {
		withFixture(t, func(t *testing.T, f *fixture) {
			start := time.Now()
			f.dns.addrs = map[string][]netip.Addr{"world.example": addrs("192.0.2.60")}
			f.serve("192.0.2.60:25", &fakeMX{extensions: allExtensions, script: func(m *mxConn, line string) (string, bool) {
				return "554 5.7.1 Service unavailable; Client host [198.51.100.1] blocked using zen.spamhaus.org", strings.HasPrefix(line, "RCPT") && time.Since(start) < c.after
			}})
			f.enqueueEach(q)
			f.advance(36 * time.Hour)
			f.wantQueued(q, 0)
			if n := len(f.pendingDSNs()); n != c.dsns {
				t.Errorf("%d messages were returned, want %d", n, c.dsns)
			}
		})
	}
}

func TestAFullMailboxWaitsLongerThanOthers(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		q := f.addGoogleDomains(1, &fakeMX{extensions: allExtensions, script: replyTo("RCPT", "450 4.2.1 The user is receiving mail too quickly")})[0]
		f.enqueueEach(q)
		f.advance(time.Second)
		if wait := f.wantQueued(q, 1)[0].RetryAt.Sub(f.now()); wait < 59*time.Minute {
			t.Error("tried again after", wait)
		}
	})
}

func TestSpamRejectionRecordsAbuse(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var mu sync.Mutex
		var evidence []relay.Evidence
		f.scheduler.RecordAbuse = func(e relay.Evidence) { mu.Lock(); defer mu.Unlock(); evidence = append(evidence, e) }
		q := f.addGoogleDomains(1, &fakeMX{extensions: allExtensions, onData: func(*mxConn, *receivedMessage) string {
			return "550 5.7.1 Our system has detected that this message is likely unsolicited mail."
		}})[0]
		f.copies = []spool.Copy{{Sender: &spool.Sender{Login: "jansen", Server: "exchange"}}}
		f.enqueueEach(q)
		f.advance(time.Second)
		mu.Lock()
		defer mu.Unlock()
		if len(evidence) != 1 || evidence[0].Client.String() != "jansen/exchange" || evidence[0].Kind != relay.RejectedAsSpam || len(f.pendingDSNs()) != 1 {
			t.Errorf("%+v, pending DSNs %+v", evidence, f.pendingDSNs())
		}
	})
}

func TestRejectedRecipientsAreReported(t *testing.T) {
	const q = spool.QueueName("out/world.example")
	jansen := &spool.Sender{Login: "jansen"}
	for _, c := range []struct {
		name                    string
		sender                  *spool.Sender
		rcptReply, dataReply    string
		unknown, spam, evidence int64
	}{
		{"unknown recipients", jansen, "550 5.1.1 no such user", "", 3, 0, 0},
		{"unknown recipients at Microsoft 365", jansen, microsoftUnknownUser, "", 3, 0, 0},
		{"an access rule of Postfix", jansen, "554 5.7.1 Recipient address rejected: Access denied", "", 0, 0, 0},
		{"unknown recipients of forwarded mail", &spool.Sender{Login: "jansen", Forwarded: true}, "550 5.1.1 no such user", "", 0, 0, 0},
		{"full mailboxes", jansen, "552 5.2.2 mailbox full", "", 0, 0, 0},
		{"a deferral", jansen, "450 4.1.1 user unknown", "", 0, 0, 0},
		{"an unknown sender", jansen, "550 5.1.1 sender verification failed: user unknown", "", 0, 0, 0},
		{"spam", jansen, "", "550 5.7.1 identified as spam", 0, 3, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				var evidence atomic.Int64
				failures := map[relay.AbuseKind]*atomic.Int64{relay.UnknownRecipients: {}, relay.RejectedAsSpam: {}}
				f.scheduler.RecordAbuse = func(relay.Evidence) { evidence.Add(1) }
				f.scheduler.RecordFailure = func(r relay.Failure) { failures[r.Kind].Add(1) }
				f.dns.mx, f.dns.addrs = map[string][]*net.MX{"world.example": {{Host: "mx.world.example.", Pref: 1}}}, map[string][]netip.Addr{"mx.world.example": addrs("192.0.2.60")}
				mx := &fakeMX{extensions: allExtensions, onData: func(*mxConn, *receivedMessage) string { return c.dataReply }}
				if c.rcptReply != "" {
					mx.script = replyTo("RCPT", c.rcptReply)
				}
				f.serve("192.0.2.60:25", mx)
				f.copies = []spool.Copy{{Sender: c.sender}}
				f.enqueue(q, mail.Envelope{From: "info@jansen.example"}, "1\r\n", "a@world.example", "b@world.example", "c@world.example")
				f.advance(time.Minute)
				got := [...]int64{failures[relay.UnknownRecipients].Load(), failures[relay.RejectedAsSpam].Load(), evidence.Load()}
				if want := [...]int64{c.unknown, c.spam, c.evidence}; got != want {
					t.Errorf("unknown recipients, spam recipients and evidence: %v, want %v", got, want)
				}
			})
		})
	}
}

// An attacker can attract mail from a customer and reject it as spam, and customers do not write the mail that they
// forward or bounce. None of these rejections may get the customer's server blocked.
func TestThirdPartiesCannotGetACustomersServerBlocked(t *testing.T) {
	const q = spool.QueueName("out/world.example")
	jansen := &spool.Sender{Login: "jansen"}
	for _, c := range []struct {
		name   string
		host   string
		sender *spool.Sender
		from   mail.Address
		want   int // how many of the 20 complaints count
	}{
		{"a large receiver", "aspmx.l.google.com", jansen, "info@jansen.example", 20},
		{"anybody", "mx.world.example", jansen, "info@jansen.example", maxComplaintsPerNetwork},
		{"forwarded mail", "aspmx.l.google.com", &spool.Sender{Login: "jansen", Forwarded: true}, "x@else.example", 0},
		{"bounces from the customer", "aspmx.l.google.com", jansen, mail.Null, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				var evidence atomic.Int64
				f.scheduler.RecordAbuse = func(relay.Evidence) { evidence.Add(1) }
				f.dns.mx, f.dns.addrs = map[string][]*net.MX{"world.example": {{Host: c.host + ".", Pref: 1}}}, map[string][]netip.Addr{c.host: addrs("192.0.2.60")}
				f.serve("192.0.2.60:25", &fakeMX{extensions: allExtensions, onData: func(*mxConn, *receivedMessage) string { return "550 5.7.1 unsolicited mail, identified as spam" }})
				f.copies = []spool.Copy{{Sender: c.sender}}
				for range 20 {
					f.enqueue(q, mail.Envelope{From: c.from}, "1\r\n", "info@world.example")
				}
				f.advance(time.Minute)
				f.wantQueued(q, 0)
				if n := evidence.Load(); n != int64(c.want) {
					t.Errorf("%d complaints count, want %d", n, c.want)
				}
			})
		})
	}
}
