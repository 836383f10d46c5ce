package simtest

import (
	"context"
	"slices"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/mail"
)

// This file is customers who send mail to the world, and strangers who would like to.

// MaySend registers the server of an account, so that it may send to the world.
func (w *World) MaySend(name string) {
	w.t.Helper()
	w.DNS.SetMX(worldDomain, "mx."+worldDomain+".") // else letters leave in his name, for nobody could answer their senders
	addr := w.peers.account(name).server.addr.String()
	w.must("relay server add "+name, func(ctx context.Context, c *client.Client) error {
		return c.PutRelayServer(ctx, mail.Login(name), addr, "")
	})
}

// Send hands letters over as an account's own server does.
func (w *World) Send(name string, letters ...*Letter) error {
	w.t.Helper()
	for _, l := range letters {
		l.mu.Lock()
		l.by = name
		l.mu.Unlock()
	}
	return w.postFrom(w.peers.account(name).server.machine, letters...)
}

// sender is the account whose server has handed a letter over; empty: a stranger has.
func (l *Letter) sender() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.by
}

// tricks are envelopes by which strangers have made servers send mail for them. who stands for
// somebody elsewhere.
var tricks = []struct{ from, to string }{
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

// Tricks lets a stranger try them all, each after an honest recipient, too. Whatever arrives is
// found at the end of the story.
func (w *World) Tricks() {
	w.t.Helper()
	for _, trick := range tricks {
		for _, before := range []string{"", "info@jansen.example"} {
			p, err := w.dial()
			w.ok("dial", err)
			p.ask("MAIL FROM:<" + trick.from + ">")
			if before != "" {
				p.ask("RCPT TO:<" + before + ">")
			}
			p.ask("RCPT TO:<" + trick.to + ">")
			if a, err := p.ask("DATA"); err == nil && a.code == 354 {
				l := w.Write(smallLetter, "info@jansen.example")
				l.mu.Lock()
				l.From = trick.from
				l.unsure++ // the honest recipient may have it
				l.mu.Unlock()
				p.ask(strings.TrimSuffix(string(stuffed(l.Text)), "\r\n"))
			}
			p.ask("QUIT")
			p.c.Close()
		}
	}
}

// checkWhoSends: what arrives at servers in the world was sent by a customer, or is a notification
// of ours.
func (ck *checker) checkWhoSends() {
	ck.t.Helper()
	ours := map[*Server]bool{}
	for _, c := range ck.peers.logins {
		ours[c.server] = true
	}
	for _, s := range ck.peers.servers {
		if ours[s] {
			continue
		}
		for _, d := range s.Got() {
			if d.From == "" || ck.customers(d.To) {
				continue
			}
			l := ck.ledger.find(d.Letter)
			if l == nil || l.sender() == "" || !slices.Contains(l.To, d.To) {
				ck.breaks(10, "server %s got mail from <%s> to <%s>, which no customer has sent", s.name, d.From, d.To)
			}
		}
	}
}

// customers reports whether an address is of a customer, whose mail may go anywhere by his routes.
func (ck *checker) customers(to string) bool {
	ck.t.Helper()
	d, err := ck.cluster.Node().Cluster().Directory().Domain(mail.Address(to).Domain())
	ck.ok("whose domain is it", err)
	return d != nil
}

func (g *ledger) find(number int) *Letter {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.letters[number]
}
