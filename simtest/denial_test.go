package simtest

import (
	"crypto/tls"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/host"
	"bsmtpd/node/config"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// This file tests that one node's wrong resolver bounces no mail.

// runDenialScenario runs a scenario on three nodes, with an account jansen that may relay.
func runDenialScenario(t *testing.T, scenario func(w *World, leader *Node, followers []*Node)) {
	configure := func(c *config.Config) {
		c.Node.Cluster.ElectionTimeout = 10 * time.Second // fewer heartbeats make an hour cheaper
	}
	RunCluster(t, 3, 1, configure, func(w *World) {
		w.AddAccount("jansen")
		w.AddRemoteMX(senderDomain)
		w.AllowRelay("jansen")
		leader := w.cluster.leader()
		scenario(w, leader, slices.DeleteFunc(slices.Clone(w.cluster.nodes), func(n *Node) bool { return n == leader }))
	})
}

// submit sends a message from jansen's server to a domain through n.
func (n *Node) submit(domain string) *Message {
	w := n.w
	w.t.Helper()
	m := w.NewMessage(smallMessageSize, "anna@"+domain)
	m.submitter = "jansen"
	c, err := w.dialNode(w.Server("jansen").machine, n, dialTimeout)
	w.must("dial", err)
	defer c.conn.Close()
	w.must("submit", c.send(m))
	return m
}

func (w *World) wantBounces(n int) {
	w.t.Helper()
	if got := w.journal.count("failed"); got != n {
		w.Fatalf("%d recipients have bounced, want %d", got, n)
	}
}

// outboundQueue returns the record of the queue for a domain.
func (w *World) outboundQueue(domain string) spool.Queue {
	q, _, err := w.cluster.leader().proc.node.Cluster().Spool().Queue(spool.QueueName("out/" + domain))
	w.must("read the queue", err)
	return q
}

// denyOnly returns a fault that denies one name, but not another.
func denyOnly(denied, spared string) DNSDenial {
	for d := (DNSDenial{Share: 0.5}); ; d.Seed++ {
		if d.denies(denied) && !d.denies(spared) {
			return d
		}
	}
}

func TestOneNodesResolverBouncesNoMail(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	runDenialScenario(t, func(w *World, leader *Node, followers []*Node) {
		for i, c := range []struct {
			name   string
			denial DNSDenial
			nodes  []*Node
		}{
			{"NXDOMAIN", DNSDenial{Share: 1}, []*Node{leader}},
			{"null MX", DNSDenial{Share: 1, NullMX: true}, []*Node{leader}},
			{"missing MX host", denyOnly("mx.far2.example", "far2.example"), []*Node{leader}},
			{"two nodes", DNSDenial{Share: 1}, []*Node{leader, followers[0]}},
		} {
			domain := fmt.Sprintf("far%d.example", i)
			server := w.AddRemoteMX(domain)
			for _, n := range c.nodes {
				n.SetDNSDenial(c.denial)
			}
			deferrals := w.journal.count("deferred")
			m := leader.submit(domain)
			w.Sleep(5 * time.Second)
			got := server.Deliveries()
			if len(got) != 1 || got[0].From != m.From {
				w.Errorf("%s: the server has %d messages, or the sender was rewritten; the reply was %s", c.name, len(got), m.LastReply())
			}
			if w.journal.count("deferred") == deferrals {
				w.Errorf("%s: no faulty node made an attempt", c.name)
			}
			w.wantBounces(0)
		}
	})
}

func TestOneNodesResolverSendsNoMailToAWebsite(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	runDenialScenario(t, func(w *World, leader *Node, _ []*Node) {
		server, website := w.AddRemoteMX("far.example"), w.AddRemoteMX("www.example")
		w.DNS.SetAddrs("far.example", website.addr)
		w.DNS.SetAddrs("plain.example", website.addr)
		leader.SetDNSDenial(DNSDenial{Share: 1, OnlyMX: true})
		leader.submit("far.example")
		leader.submit("plain.example") // has no MX records
		w.Sleep(time.Second)
		if n := len(website.Deliveries()); n != 1 {
			w.Errorf("the domains' own address got %d messages, want 1", n)
		}
		w.pollUntil(time.Minute, 6*time.Minute, "the MX host gets its mail", func() bool { return len(server.Deliveries()) == 1 })
	})
}

func TestRequireTLSMailBouncesOnlyAfterASecondNode(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	runDenialScenario(t, func(w *World, leader *Node, followers []*Node) {
		good, bad := w.AddRemoteMX("good.example"), w.AddRemoteMX("bad.example")
		cert := selfSigned("mx.good.example")
		w.DNS.SetTLSA("mx.good.example", host.TLSA{Usage: 3, Data: cert.Certificate[0]})
		good.SetBehavior(Behavior{TLS: &tls.Config{Certificates: []tls.Certificate{cert}}, RequireTLS: true})
		denial := DNSDenial{Share: 0.5}
		for !denial.denies("_25._tcp.mx.good.example") || slices.ContainsFunc([]string{"good.example", "mx.good.example"}, denial.denies) {
			denial.Seed++
		}
		w.must("transfer", leader.proc.node.Cluster().TransferLeadership(w.t.Context(), followers[0].name)) // node 1 restarts
		followers[0].SetDNSDenial(denial)
		for _, s := range []*Server{good, bad} {
			m := w.NewMessage(smallMessageSize, "anna@"+s.domain)
			m.Params = " REQUIRETLS"
			w.submitOverTLS("jansen", m)
			w.Sleep(10 * time.Second)
		}
		if len(good.Deliveries()) != 1 {
			w.Errorf("the server that qualifies got no mail")
		}
		w.wantBounces(1)

		// The only two nodes take turns, and one of them denies the domain.
		followers[1].Stop()
		followers[0].SetDNSDenial(DNSDenial{Share: 1})
		w.Sleep(time.Minute)
		m := w.NewMessage(smallMessageSize, "anna@"+bad.domain)
		m.Params = " REQUIRETLS"
		w.submitOverTLS("jansen", m)
		w.Sleep(time.Minute)
		w.wantBounces(2)
		relay := &w.Config.Relay // the stopped node has no certificate
		relay.ListenTLS, relay.TLSCert, relay.TLSKey = nil, "", ""
	})
}

func TestAConfirmedDenialBouncesWithinSeconds(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	runDenialScenario(t, func(w *World, leader *Node, followers []*Node) {
		followers[0].resolverDown.Store(true) // one answer is enough
		w.DNS.SetMX("typo.example", "mx.typo.example.")
		leader.submit("typo.example")
		w.Sleep(3 * time.Second)
		w.wantBounces(1)

		w.DNS.SetMX("parked.example", ".")
		if reply := leader.submit("parked.example").LastReply(); !strings.HasPrefix(reply, "556 5.1.10") {
			w.Errorf("the reply for a null MX is %s", reply)
		}
		followers[0].resolverDown.Store(false)
	})
}

// The hour of an old message begins at the first denial, begins again if a node finds the domain, and outlasts a restart.
func TestAnUnansweredDenialBouncesAfterAnHour(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	runDenialScenario(t, func(w *World, leader *Node, followers []*Node) {
		const domain = "far.example"
		setResolversDown := func(on bool) {
			for _, n := range followers {
				n.resolverDown.Store(on)
			}
		}
		server := w.AddRemoteMX(domain)
		w.Net.SetBlackhole(server.addr, true)
		leader.submit(domain)
		w.Sleep(time.Minute)

		leader.SetDNSDenial(DNSDenial{Share: 1})
		setResolversDown(true)
		awaitDenial := func() {
			w.pollUntil(time.Second, time.Minute, "a denial is unanswered", func() bool {
				w.Retry("out/" + domain)
				w.Sleep(11 * time.Second)
				return w.outboundQueue(domain).Refusals.DeniedSince != 0
			})
		}
		awaitDenial()
		w.Sleep(25 * time.Minute)
		setResolversDown(false)
		w.Retry("out/" + domain)
		w.Sleep(2 * time.Minute)
		setResolversDown(true)
		awaitDenial()

		w.Sleep(30 * time.Minute)
		leader.Crash()
		leader.Restart()
		w.Sleep(28 * time.Minute)
		w.wantBounces(0)
		w.pollUntil(time.Minute, 20*time.Minute, "the message bounces", func() bool { return w.journal.count("failed") > 0 })
		leader.SetDNSDenial(DNSDenial{})
		setResolversDown(false)
	})
}
