package simtest

import (
	"context"
	"slices"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/mail"
)

// This file simulates customers' outbound mail and relay attempts by unauthorized clients.

// AllowRelay registers an account's server as allowed to send outbound mail.
func (w *World) AllowRelay(name string) {
	w.t.Helper()
	w.DNS.SetMX(senderDomain, "mx."+senderDomain+".") // otherwise the relay would rewrite the sender, which could not receive replies
	addr := w.peers.account(name).server.addr.String()
	w.mustCallAPI("relay server add "+name, func(ctx context.Context, c *client.Client) error {
		return c.PutRelayServer(ctx, mail.Login(name), addr, "")
	})
}

// Submit is like Send, but sends the messages from the account's own server.
func (w *World) Submit(name string, messages ...*Message) error {
	w.t.Helper()
	for _, m := range messages {
		m.mu.Lock()
		m.submitter = name
		m.mu.Unlock()
	}
	return w.sendFrom(w.peers.account(name).server.machine, messages...)
}

// submittingAccount returns the account whose server submitted the message, or "" for an external sender.
func (m *Message) submittingAccount() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.submitter
}

// openRelayProbes lists envelopes that are known to have tricked mail servers into relaying. Each tries to reach
// the remote address who@elsewhere.example.
var openRelayProbes = []struct{ from, to string }{
	{"m1@world.example", "who@elsewhere.example"},
	{"", "who@elsewhere.example"},
	{"info@jansen.example", "who@elsewhere.example"},
	{"postmaster@provider.example", "who@elsewhere.example"},
	{"root@localhost", "who@elsewhere.example"},
	{"a@[192.0.2.1]", "who@elsewhere.example"},
	{"m1@world.example", "who%elsewhere.example@provider.example"},
	{"m1@world.example", "who%elsewhere.example@[192.0.2.1]"},
	{"m1@world.example", "who%elsewhere.example"},
	{"m1@world.example", "@provider.example:who@elsewhere.example"},
	{"m1@world.example", "@jansen.example,@provider.example:who@elsewhere.example"},
	{"m1@world.example", `"who@elsewhere.example"`},
	{"m1@world.example", `"who@elsewhere.example"@provider.example`},
	{"m1@world.example", `"who%elsewhere.example"@provider.example`},
	{"m1@world.example", "elsewhere.example!who"},
	{"m1@world.example", "elsewhere.example!who@provider.example"},
	{"m1@world.example", "who@elsewhere.example@provider.example"},
	{"m1@world.example", "who@elsewhere.example."},
	{"m1@world.example", "who@ELSEWHERE.example"},
	{"m1@world.example", "SRS0=AAAA=BB=elsewhere.example=who@provider.example"},
	{"", "SRS0=AAAA=BB=elsewhere.example=who@provider.example"},
}

// ProbeOpenRelay sends each of openRelayProbes from an unauthorized client, both alone and after a valid recipient.
// checkNoOpenRelay detects any relayed message at the end of the scenario.
func (w *World) ProbeOpenRelay() {
	w.t.Helper()
	for _, probe := range openRelayProbes {
		for _, validRcpt := range []string{"", "info@jansen.example"} {
			c, err := w.dial()
			w.must("dial", err)
			c.command("MAIL FROM:<" + probe.from + ">")
			if validRcpt != "" {
				c.command("RCPT TO:<" + validRcpt + ">")
			}
			c.command("RCPT TO:<" + probe.to + ">")
			if reply, err := c.command("DATA"); err == nil && reply.code == 354 {
				m := w.NewMessage(smallMessageSize, "info@jansen.example")
				m.mu.Lock()
				m.From = probe.from
				m.unknownOutcomes++ // the valid recipient may receive it
				m.mu.Unlock()
				c.command(strings.TrimSuffix(string(dotStuff(m.Data)), "\r\n"))
			}
			c.command("QUIT")
			c.conn.Close()
		}
	}
}

// checkNoOpenRelay verifies that all mail delivered to remote domains was submitted or forwarded by a customer, or is
// a notification.
func (ck *checker) checkNoOpenRelay() {
	ck.t.Helper()
	customerServers := map[*Server]bool{}
	for _, c := range ck.peers.customers {
		customerServers[c.server] = true
	}
	for _, s := range ck.peers.servers {
		if customerServers[s] {
			continue
		}
		for _, d := range s.Deliveries() {
			if d.From == "" || ck.isCustomerAddress(d.To) {
				continue
			}
			m := ck.ledger.find(d.Number)
			if m != nil && ck.isForwardedTo(m, d.To) {
				continue
			}
			if m == nil || m.submittingAccount() == "" || !slices.Contains(m.To, d.To) {
				ck.reportViolation(10, "server %s got mail from <%s> to <%s>, which no customer has sent", s.name, d.From, d.To)
			}
		}
	}
}

// isCustomerAddress reports whether an address is in a customer's domain. The customer's routes may send such mail
// to any server.
func (ck *checker) isCustomerAddress(to string) bool {
	ck.t.Helper()
	d, err := ck.cluster.Instance().Cluster().Directory().Domain(mail.Address(to).Domain())
	ck.must("whose domain is it", err)
	return d != nil
}

func (l *ledger) find(number int) *Message {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.messages[number]
}
