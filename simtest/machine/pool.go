package machine

import (
	"fmt"
	"slices"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// listed says that block lists have a customer's server, or not any more.
func (g *relayGenerator) listed() proposal {
	who := g.known(relay.Client{Login: pick(g.rng, logins...), Server: "198.51.100.2"})
	c := machine.RecordListings{Update: relay.RecordListings{Login: who.Login, Name: who.Server,
		Lists: pick(g.rng, nil, []string{"a.example"}, []string{"a.example", "b.example"})}}
	body := []byte(fmt.Sprintf("your server is on a block list %d", g.number))
	c.Notice = spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: spool.MailboxQueue(c.Update.Login),
		To: []mail.Recipient{{Address: mail.Address(c.Update.Login) + "@provider.example"}}}}}
	return proposal{c, body}
}

// listing is what is known of a customer's server.
type listing struct {
	lists []string
	told  mail.Time
}

// list: a customer hears that his server is listed, and in a week not again.
func (m *relayClientModel) list(index uint64, c machine.RecordListings, body []byte, r machine.Reply) {
	who := relay.Client{Login: c.Update.Login, Server: c.Update.Name}
	was := m.listings[who]
	if !m.servers[who] || slices.Equal(was.lists, c.Update.Lists) {
		want(r.Err, true, mail.NotFound)
		return
	}
	tell := len(was.lists) == 0 && (was.told == 0 || m.now.Sub(was.told) >= 7*24*time.Hour)
	if tell {
		was.told = m.now
	}
	m.listings[who] = listing{c.Update.Lists, was.told}
	if !tell {
		want(r.Err, false, 0)
		return
	}
	m.spool.anyway = true
	m.spool.arrive(index, spool.EnqueueFiltered{Enqueue: c.Notice}, body, r)
	m.spool.anyway = false
}
