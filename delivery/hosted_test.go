package delivery

import (
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

const movedQueue spool.QueueName = "out/jansen.example"

const newMXAddr = "192.0.2.80:25"

// moveMX hosts jansen.example, points its MX record to newMXAddr, and returns the customer's server.
func (f *fixture) moveMX() *fakeMX {
	f.dns.mx = map[string][]*net.MX{"jansen.example": {{Host: "mx.cloud.example."}}}
	f.dns.addrs = map[string][]netip.Addr{"mx.cloud.example": {netip.MustParseAddrPort(newMXAddr).Addr()}}
	f.dir.putDomain("jansen.example", "jansen", nexthop.Route{})
	return f.addCustomer(&fakeMX{extensions: allExtensions})
}

func (f *fixture) sendToMoved(body string, to ...string) {
	f.enqueue(movedQueue, mail.Envelope{From: "piet@bakker.example"}, body, to...)
	f.advance(time.Second)
}

// wantPushed fails the test unless the customer's server has n messages, and nothing has bounced.
func (f *fixture) wantPushed(office *fakeMX, n int) {
	f.t.Helper()
	if got := office.received(); len(got) != n || len(f.pendingDSNs()) > 0 {
		f.t.Fatalf("the customer's server has %d messages, want %d; DSNs %+v", len(got), n, f.pendingDSNs())
	}
}

func TestHostedMailIsQueuedLocallyAfterAnHourWithoutAnswer(t *testing.T) {
	for name, prepare := range map[string]func(*fixture){
		"connection refused": func(*fixture) {},
		"no service":         func(f *fixture) { f.serve(newMXAddr, &fakeMX{banner: "554 no service"}) },
		"DNS fails":          func(f *fixture) { f.dns.err = io.ErrUnexpectedEOF },
		"no address":         func(f *fixture) { f.dns.addrs = nil },
		"null MX":            func(f *fixture) { f.dns.mx["jansen.example"][0].Host = "." },
		"only a website": func(f *fixture) {
			f.dns.mx = nil
			f.dns.addrs["jansen.example"] = f.dns.addrs["mx.cloud.example"]
			f.serve(newMXAddr, &fakeMX{extensions: allExtensions})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				office := f.moveMX()
				prepare(f)
				f.sendToMoved("1\r\n", "anna@jansen.example", "bob@jansen.example")
				f.advance(30 * time.Minute)
				f.sendToMoved("2\r\n", "anna@jansen.example")
				f.advance(29 * time.Minute)
				f.wantPushed(office, 0)
				f.advance(2 * time.Minute)
				f.wantPushed(office, 1)
				f.wantQueued(movedQueue, 1)
				f.advance(30 * time.Minute)
				f.wantPushed(office, 2)
				f.wantQueued(movedQueue, 0)
			})
		})
	}
}

func TestHostedMailStaysWithAnMXHostThatAnswers(t *testing.T) {
	deferRcpt := func(_ *mxConn, line string) (string, bool) { return "451 4.3.0 later", strings.HasPrefix(line, "RCPT") }
	for _, mx := range []*fakeMX{{banner: "421 busy"}, {extensions: allExtensions, script: deferRcpt}} {
		withFixture(t, func(t *testing.T, f *fixture) {
			office := f.moveMX()
			f.serve(newMXAddr, mx)
			f.sendToMoved("1\r\n", "anna@jansen.example")
			f.advance(3 * time.Hour)
			f.wantPushed(office, 0)
			f.wantQueued(movedQueue, 1)
		})
	}
}

func TestHostedMailWaitsAnHourAfterTheLastAnswer(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		office := f.moveMX()
		f.serve(newMXAddr, &fakeMX{banner: "421 busy"})
		f.sendToMoved("1\r\n", "anna@jansen.example")
		f.advance(3 * time.Hour)
		f.dns.addrs["mx.cloud.example"] = []netip.Addr{netip.MustParseAddr("192.0.2.81")}
		f.advance(f.wantQueued(movedQueue, 1)[0].RetryAt.Sub(f.now()) + 59*time.Minute)
		f.wantPushed(office, 0)
		if reason := f.wantQueued(movedQueue, 1)[0].To[0].LastReply.Text; !strings.Contains(reason, "queued locally") {
			t.Errorf("the reason is %q", reason)
		}
		f.advance(2 * time.Minute)
		f.wantPushed(office, 1)
	})
}

func TestHostedMailWaitsForASmarthostThatIsDown(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		office := f.moveMX()
		f.sendToMoved("1\r\n", "anna@jansen.example")
		f.advance(3 * time.Hour)
		f.wantPushed(office, 0)
		f.wantQueued(movedQueue, 1)
	}, func(cfg *Config) { cfg.Smarthost = "192.0.2.81:25" })
}

func TestHostedMailStaysLocalUntilTheUpgradeIsFinalized(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.scheduler.Protocol = func() (int, error) { return spool.FollowMXVersion - 1, nil }
		office := f.moveMX()
		f.sendToMoved("1\r\n", "anna@jansen.example")
		f.wantPushed(office, 1)
	})
}

func TestHostedMailThatWouldLoopIsQueuedLocallyAtOnce(t *testing.T) {
	ownBanner := func(f *fixture) { f.serve(newMXAddr, &fakeMX{banner: "220 bsmtp.example.net ESMTP"}) }
	for name, c := range map[string]struct {
		prepare   func(*fixture)
		smarthost string
	}{
		"own name":      {prepare: func(f *fixture) { f.dns.mx["jansen.example"][0].Host = "bsmtp.example.net." }},
		"own address":   {prepare: func(f *fixture) { f.dns.addrs["mx.cloud.example"][0] = netip.MustParseAddr("198.51.100.1") }},
		"own banner":    {prepare: ownBanner},
		"own smarthost": {prepare: ownBanner, smarthost: newMXAddr},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				office := f.moveMX()
				c.prepare(f)
				f.sendToMoved("1\r\n", "anna@jansen.example")
				f.wantPushed(office, 1)
				f.wantQueued(movedQueue, 0)
			}, func(cfg *Config) { cfg.Smarthost = c.smarthost })
		})
	}
}

func TestHostedMailThatAGatewaySubmitsAgainIsQueuedLocally(t *testing.T) {
	const (
		unnamed   = "Received: from pc\r\n\tby bsmtp.example.net with ESMTP;\r\n\tdate\r\n"
		forJansen = "Received: from pc\r\n\tby bsmtp.example.net with ESMTP\r\n\tfor <Anna@jansen.example>;\r\n\tdate\r\n"
		forBakker = "Received: from pc\r\n\tby bsmtp.example.net with ESMTP\r\n\tfor <piet@bakker.example>;\r\n\tdate\r\n"
		foreign   = "Received: from pc by gateway.example with ESMTP for <anna@jansen.example>; date\r\n"
	)
	for earlier, pushed := range map[string]int{foreign: 0, forBakker + forBakker: 0, unnamed: 0, foreign + forJansen: 1, unnamed + unnamed: 1} {
		withFixture(t, func(t *testing.T, f *fixture) {
			office, gateway := f.moveMX(), f.serve(newMXAddr, &fakeMX{extensions: allExtensions})
			f.sendToMoved(forJansen+earlier+"\r\n1\r\n", "anna@jansen.example")
			f.wantPushed(office, pushed)
			if f.wantQueued(movedQueue, 0); len(gateway.received()) != 1-pushed {
				t.Errorf("after %q, the gateway has %d messages", earlier, len(gateway.received()))
			}
		})
	}
}

func TestHostedMailIsNotQueuedWhereItCannotBeRead(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.moveMX()
		f.dir.domains["jansen.example"] = directory.Domain{Name: "jansen.example", Login: "jansen", Kind: directory.KindMailbox}
		f.sendToMoved("1\r\n", "postmaster@jansen.example", "new@jansen.example")
		f.advance(2 * time.Hour)
		f.wantQueued(spool.MailboxQueue("jansen"), 1)
		if left := f.wantQueued(movedQueue, 1)[0].To; len(left) != 1 || left[0].Address != "new@jansen.example" {
			t.Fatalf("%+v are left", left)
		}

		f.serve(newMXAddr, &fakeMX{banner: "220 bsmtp.example.net ESMTP"})
		f.advance(4 * time.Hour)
		if dsns := f.pendingDSNs(); len(dsns) != 1 || dsns[0].To[0].Reply.Status != (mail.Status{5, 1, 1}) {
			t.Errorf("after a loop, the DSNs are %+v", dsns)
		}
	})
}

func TestHostedMailStaysOutboundUntilItIsStoredLocally(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		office := f.moveMX()
		f.scheduler.Mailboxes = &flakyMailboxes{fixture: f}
		f.sendToMoved("1\r\n", "anna@jansen.example")
		f.advance(61 * time.Minute)
		f.wantQueued(movedQueue, 1)
		f.advance(12 * time.Hour)
		f.wantPushed(office, 1)
		f.wantQueued(movedQueue, 0)
	})
}

func TestRequireTLSMailIsNotQueuedForACustomersServer(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		office := f.moveMX()
		f.setDomain(directory.KindPush, "")
		f.copies = []spool.Copy{{TLS: mail.TLSRequired}}
		f.sendOutbound("jansen.example", "550 5.7.30")
		if len(office.received()) > 0 {
			t.Error("the message was pushed")
		}
	})
}

func TestMailThatLoopsWaitsWhileTheRemovalOfItsDomainCanBeUndone(t *testing.T) {
	for _, isUndone := range []bool{true, false} {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.dns.mx = map[string][]*net.MX{"jansen.example": {{Host: "bsmtp.example.net."}}}
			f.dir.mu.Lock()
			f.dir.deferUntil = f.now().Add(3 * time.Hour)
			f.dir.mu.Unlock()
			f.sendToMoved("1\r\n", "anna@jansen.example")
			f.advance(2 * time.Hour)
			f.wantQueued(movedQueue, 1)
			if !isUndone {
				f.advance(6 * time.Hour)
				if dsns := f.pendingDSNs(); len(dsns) != 1 {
					t.Errorf("the DSNs are %+v", dsns)
				}
				return
			}
			f.dir.putDomain("jansen.example", "jansen", nexthop.Route{})
			office := f.addCustomer(&fakeMX{extensions: allExtensions})
			f.advance(6 * time.Hour)
			f.wantPushed(office, 1)
		})
	}
}
