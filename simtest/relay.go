package simtest

import (
	"context"
	"slices"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/mail"
)

// This file is customers who send mail to the world, and strangers who would like to.

// AllowRelay registers the server of an account, so that it may send to the world.
func (w *World) AllowRelay(name string) {
	w.t.Helper()
	w.DNS.SetMX(senderDomain, "mx."+senderDomain+".") // else letters leave in his name, for nobody could answer their senders
	addr := w.peers.account(name).server.addr.String()
	w.mustCallAPI("relay server add "+name, func(ctx context.Context, c *client.Client) error {
		return c.PutRelayServer(ctx, mail.Login(name), addr, "")
	})
}

// Submit hands letters over as an account's own server does.
func (w *World) Submit(name string, messages ...*Message) error {
	w.t.Helper()
	for _, m := range messages {
		m.mu.Lock()
		m.submitter = name
		m.mu.Unlock()
	}
	return w.sendFrom(w.peers.account(name).server.machine, messages...)
}

// submittingAccount is the account whose server has handed a letter over; empty: a stranger has.
func (m *Message) submittingAccount() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.submitter
}

// openRelayProbes are envelopes by which strangers have made servers send mail for them. who stands for
// somebody elsewhere.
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

// ProbeOpenRelay lets a stranger try them all, each after an honest recipient, too. Whatever arrives is
// found at the end of the story.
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
				m.unknownOutcomes++ // the honest recipient may have it
				m.mu.Unlock()
				c.command(strings.TrimSuffix(string(dotStuff(m.Data)), "\r\n"))
			}
			c.command("QUIT")
			c.conn.Close()
		}
	}
}

// checkNoOpenRelay: what arrives at servers in the world was sent by a customer, or is a notification
// of ours.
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
			if m == nil || m.submittingAccount() == "" || !slices.Contains(m.To, d.To) {
				ck.reportViolation(10, "server %s got mail from <%s> to <%s>, which no customer has sent", s.name, d.From, d.To)
			}
		}
	}
}

// isCustomerAddress reports whether an address is of a customer, whose mail may go anywhere by his routes.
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
