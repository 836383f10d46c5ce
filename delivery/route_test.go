package delivery

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

func addrs(list ...string) (out []netip.Addr) {
	for _, s := range list {
		out = append(out, netip.MustParseAddr(s))
	}
	return out
}

func TestDomainsWithTheirOwnRoute(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		main := f.addCustomer(&fakeMX{extensions: allExtensions})
		branch := f.serve("192.0.2.20:2525", &fakeMX{extensions: allExtensions})
		f.dns.addrs = map[string][]netip.Addr{"mx.branch.example": addrs("192.0.2.20")}
		f.dir.putDomain("branch.example", "jansen", nexthop.Route{Host: "mx.branch.example", Port: 2525})
		f.dir.putDomain("away.example", "jansen", nexthop.Route{Host: "192.0.2.30"}) // refuses connections
		f.scheduler.Pause(true)
		f.enqueueFor("jansen", "1\r\n", "a@jansen.example", "b@branch.example")
		f.enqueueFor("jansen", "2\r\n", "b@branch.example")
		f.enqueueFor("jansen", "3\r\n", "a@jansen.example", "c@away.example")
		f.enqueueFor("jansen", "4\r\n", "a@gone.example")
		f.scheduler.Pause(false)
		f.advance(time.Second)
		left := f.wantQueued(customerQueue, 1)
		if main.bodies() != "1 3 4" || branch.bodies() != "1 2" || left[0].To[0].Address != "c@away.example" {
			t.Fatal(main.bodies(), "/", branch.bodies(), left)
		}
		if q := f.accountQueue("jansen"); q.LastOutcome != spool.OutcomeFailed || q.LastRemote != "192.0.2.30:25" {
			t.Fatalf("%+v", q)
		}
	})
}

func TestAddressesOfAHostAreTriedInOrder(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.dir.putAccount("jansen", directory.Account{Route: nexthop.Route{Host: "mail.jansen.example"}})
		f.dns.addrs = map[string][]netip.Addr{"mail.jansen.example": addrs("192.0.2.9", "2001:db8::10", "192.0.2.10")}
		m := f.serve("[2001:db8::10]:25", &fakeMX{extensions: allExtensions})
		f.enqueueFor("jansen", "x\r\n")
		f.advance(time.Second)
		if f.wantQueued(customerQueue, 0); len(m.received()) != 1 {
			t.Fatal(f.net.dialled())
		}
		want := []string{"198.51.100.1 > 192.0.2.9:25", "198.51.100.1 > [2001:db8::10]:25"}
		if got := f.net.dialled(); !slices.Equal(got, want) {
			t.Fatal(got)
		}
	})
}

func TestAccountWithoutARouteSaysSo(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.dir.putAccount("jansen", directory.Account{})
		f.sendAndWantQueued(time.Second, spool.OutcomeFailed, "account jansen has no route and no fixed address")
	})
	withFixture(t, func(t *testing.T, f *fixture) {
		f.dir.putAccount("jansen", directory.Account{Route: nexthop.Route{Host: "nowhere.example"}})
		f.sendAndWantQueued(time.Second, spool.OutcomeFailed, "nowhere.example")
	})
}

func TestRouteBackToThisServerIsRefused(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) { // detected by its IP address
		f.dir.putAccount("jansen", directory.Account{Route: nexthop.Route{Host: "198.51.100.1"}})
		f.sendAndWantQueued(time.Second, spool.OutcomeFailed, "route loops back to this server")
		if len(f.net.dialled()) != 0 {
			t.Fatal(f.net.dialled())
		}
	})
	for _, m := range []*fakeMX{{banner: "220 BSMTP.example.net ESMTP"},
		{script: func(_ *mxConn, line string) (string, bool) {
			return "250 bsmtp.example.net", strings.HasPrefix(line, "EHLO")
		}}} {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.addCustomer(m)
			f.sendAndWantQueued(time.Second, spool.OutcomeFailed, "route loops back to this server")
		})
	}
	withFixture(t, func(t *testing.T, f *fixture) {
		f.dns.mx = map[string][]*net.MX{"world.example": {{Host: "mx.world.example", Pref: 10}}}
		f.dns.addrs = map[string][]netip.Addr{"mx.world.example": addrs("198.51.100.1")}
		f.sendOutbound("world.example", "554 5.4.6")
	})
}

func TestSourceAddressesRotate(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(&fakeMX{extensions: allExtensions})
		for range 3 {
			f.enqueueFor("jansen", "x\r\n")
			f.advance(time.Second)
		}
		want := []string{"203.0.113.1 > 192.0.2.10:25", "203.0.113.2 > 192.0.2.10:25", "203.0.113.1 > 192.0.2.10:25"}
		if got := f.net.dialled(); !slices.Equal(got, want) {
			t.Fatal(got)
		}
		f.dir.putAccount("jansen", directory.Account{Route: nexthop.Route{Host: "2001:db8::10"}})
		f.sendAndWantQueued(time.Second, spool.OutcomeFailed, "no source address")
		if got := fmt.Sprint(f.scheduler.Sources()); got != "[203.0.113.1 203.0.113.2]" {
			t.Fatal(got)
		}
	}, func(c *Config) { c.SourceAddresses = []string{"203.0.113.1", "203.0.113.2"} })
}

// sendOutbound queues an outbound message and checks that it promptly bounces with reply. If reply is "", it checks
// that no bounce is pending.
func (f *fixture) sendOutbound(domain, reply string) {
	f.t.Helper()
	f.enqueue(spool.OutboundQueue(mail.Domain(domain)), mail.Envelope{From: "sender@example.net"}, "x\r\n", "info@"+domain)
	f.advance(time.Second)
	o := f.pendingDSNs()
	switch {
	case reply == "" && len(o) == 0:
	case reply != "" && len(o) == 1 && strings.HasPrefix(o[0].To[0].Reply.String(), reply):
		f.wantQueued(spool.OutboundQueue(mail.Domain(domain)), 0)
	default:
		q, _, _ := spool.Reader{R: f.db}.Queue(spool.OutboundQueue(mail.Domain(domain)))
		f.t.Fatalf("pending DSNs %+v, last reason %q", o, q.LastReason)
	}
}

func TestOutboundMail(t *testing.T) {
	const q = spool.QueueName("out/world.example")
	t.Run("goes to the servers in order of preference", func(t *testing.T) {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.dns.mx = map[string][]*net.MX{"world.example": {{Host: "mx2.world.example.", Pref: 20}, {Host: "mx1.world.example.", Pref: 10}}}
			f.dns.addrs = map[string][]netip.Addr{"mx1.world.example": addrs("192.0.2.51"), "mx2.world.example": addrs("192.0.2.52")}
			m := f.serve("192.0.2.52:25", &fakeMX{extensions: allExtensions})
			f.sendOutbound("world.example", "")
			f.wantQueued(q, 0)
			if got := f.net.dialled(); len(m.received()) != 1 || len(got) != 2 || !strings.Contains(got[0], "192.0.2.51") {
				t.Fatal(got)
			}
		})
	})
	t.Run("goes to the domain itself without MX", func(t *testing.T) {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.dns.addrs = map[string][]netip.Addr{"world.example": addrs("192.0.2.51")}
			f.serve("192.0.2.51:25", &fakeMX{extensions: allExtensions})
			f.sendOutbound("world.example", "")
			f.wantQueued(q, 0)
		})
	})
	t.Run("fails for a domain that does not exist", func(t *testing.T) {
		withFixture(t, func(t *testing.T, f *fixture) { f.sendOutbound("world.example", "550 5.1.2") })
	})
	t.Run("fails for a domain that takes no mail", func(t *testing.T) {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.dns.mx = map[string][]*net.MX{"world.example": {{Host: ".", Pref: 0}}}
			f.sendOutbound("world.example", "556 5.1.10")
		})
	})
	t.Run("fails when no server exists", func(t *testing.T) {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.dns.mx = map[string][]*net.MX{"world.example": {{Host: "a.example", Pref: 0}, {Host: "b.example", Pref: 1}}}
			f.sendOutbound("world.example", "550 5.4.4")
		})
	})
	t.Run("fails when the best server is this one", func(t *testing.T) {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.dns.mx = map[string][]*net.MX{"world.example": {{Host: "bsmtp.example.net.", Pref: 5}, {Host: "b.example", Pref: 5}, {Host: "c.example", Pref: 7}}}
			f.sendOutbound("world.example", "554 5.4.6")
		})
	})
	t.Run("goes to no address literal", func(t *testing.T) {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.serve("192.0.2.51:25", &fakeMX{extensions: allExtensions})
			f.sendOutbound("[192.0.2.51]", "550 5.1.2")
		})
	})
	t.Run("goes to an address literal in a network of one's own", func(t *testing.T) {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.serve("192.0.2.51:25", &fakeMX{extensions: allExtensions})
			f.sendOutbound("[192.0.2.51]", "")
			f.wantQueued("out/[192.0.2.51]", 0)
		}, func(c *Config) { c.OwnNetworks = []string{"192.0.2.0/24"} })
	})
	t.Run("waits when the server has a private address", func(t *testing.T) {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.dns.addrs = map[string][]netip.Addr{"world.example": addrs("10.1.2.3")}
			m := &fakeMX{extensions: allExtensions}
			f.serve("10.1.2.3:25", m)
			f.sendOutbound("world.example", "")
			f.wantQueued(q, 1)
			if row, _, _ := (spool.Reader{R: f.db}).Queue(q); m.connections() != 0 || !strings.Contains(row.LastReason, "own_networks") {
				t.Fatalf("%d connections, %+v", m.connections(), row)
			}
		})
	})
	t.Run("goes to a private address in a network of one's own", func(t *testing.T) {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.dns.addrs = map[string][]netip.Addr{"world.example": addrs("10.1.2.3")}
			f.serve("10.1.2.3:25", &fakeMX{extensions: allExtensions})
			f.sendOutbound("world.example", "")
			f.wantQueued(q, 0)
		}, func(c *Config) { c.OwnNetworks = []string{"10.1.0.0/16"} })
	})
	t.Run("goes to a smarthost with a private address", func(t *testing.T) {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.serve("10.1.2.3:25", &fakeMX{extensions: allExtensions})
			f.sendOutbound("world.example", "")
			f.wantQueued(q, 0)
		}, func(c *Config) { c.Smarthost = "10.1.2.3" })
	})
	t.Run("waits while DNS is down, and backs off", func(t *testing.T) {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.dns.err = &net.DNSError{Err: "server misbehaving", IsTemporary: true}
			f.sendOutbound("world.example", "")
			f.wantQueued(q, 1)
			row, _, _ := spool.Reader{R: f.db}.Queue(q)
			if row.LastOutcome != spool.OutcomeFailed || !strings.Contains(row.LastReason, "MX lookup for world.example failed") || row.Next.Sub(row.LastAttempt) != 5*time.Minute {
				t.Fatalf("%+v", row)
			}
			f.advance(5 * time.Minute)
			row, _, _ = spool.Reader{R: f.db}.Queue(q)
			if row.Failures != 2 || row.Next.Sub(row.LastAttempt) != 10*time.Minute {
				t.Fatalf("%+v", row)
			}
		})
	})
	t.Run("waits longer after each refusal for now", func(t *testing.T) {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.dns.addrs = map[string][]netip.Addr{"world.example": addrs("192.0.2.51")}
			f.serve("192.0.2.51:25", &fakeMX{extensions: allExtensions, onData: func(*mxConn, *receivedMessage) string { return "451 4.7.1 greylisted" }})
			f.sendOutbound("world.example", "")
			first := f.wantQueued(q, 1)[0]
			if wait := time.Until(first.RetryAt.Std()); wait < 4*time.Minute || wait > 5*time.Minute {
				t.Fatal(wait)
			}
			f.advance(5 * time.Minute)
			if second := f.wantQueued(q, 1)[0]; second.Attempts != 2 || second.RetryAt.Sub(first.RetryAt) != 10*time.Minute {
				t.Fatalf("%+v", second)
			}
		})
	})
}

// The domain's MX record now points to this server, so following it would bounce the mail.
func TestQueuedMailForNewCustomerDomainIsPushed(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.dns.mx = map[string][]*net.MX{"world.example": {{Host: "bsmtp.example.net.", Pref: 5}}}
		m := f.addCustomer(&fakeMX{extensions: allExtensions})
		f.dir.putDomain("world.example", "jansen", nexthop.Route{})
		f.sendOutbound("world.example", "")
		if f.wantQueued("out/world.example", 0); len(m.received()) != 1 {
			t.Fatal(f.net.dialled())
		}
	})
}

func TestSmarthostReceivesAllOutboundMail(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.serve("192.0.2.60:2525", &fakeMX{extensions: allExtensions})
		f.sendOutbound("world.example", "")
		if len(m.received()) != 1 {
			t.Fatal(f.net.dialled())
		}
	}, func(c *Config) { c.Smarthost = "192.0.2.60:2525" })
}

func TestConfigIsChecked(t *testing.T) {
	if err := testConfig().Check(); err != nil {
		t.Fatal(err)
	}
	c := testConfig()
	c.SourceAddresses, c.Smarthost, c.Bandwidth = []string{"mail.example"}, "smart host", 5
	err := c.Check()
	for _, want := range []string{"source_addresses: \"mail.example\"", "smarthost: ", "bandwidth: "} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in %v", want, err)
		}
	}
	if errors.Unwrap(err) != nil {
		t.Error("the errors must be joined, not wrapped")
	}
}

func TestMXRecordWithAnIPAddress(t *testing.T) {
	for name, tc := range map[string]struct {
		addr, bounce  string
		dials, queued int
	}{
		"public":      {addr: "192.0.2.51", dials: 1},
		"internal":    {addr: "10.1.0.25", queued: 1},
		"this server": {addr: "198.51.100.1", bounce: "554 5.4.6"},
	} {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.dns.mx = map[string][]*net.MX{"world.example": {{Host: tc.addr + "."}}}
			f.serve(tc.addr+":25", &fakeMX{extensions: allExtensions})
			f.sendOutbound("world.example", tc.bounce)
			f.wantQueued(spool.OutboundQueue("world.example"), tc.queued)
			if got := f.net.dialled(); len(got) != tc.dials {
				t.Errorf("%s: dialed %v", name, got)
			}
		})
	}
}

func TestAddressWithoutASourceHidesNoError(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.dir.putAccount("jansen", directory.Account{Route: nexthop.Route{Host: "mail.jansen.example"}})
		f.dns.addrs = map[string][]netip.Addr{"mail.jansen.example": addrs("192.0.2.9", "2001:db8::10")}
		f.sendAndWantQueued(time.Second, spool.OutcomeFailed, "connect to 192.0.2.9:25")
	}, func(c *Config) { c.SourceAddresses = []string{"203.0.113.1"} })
}
