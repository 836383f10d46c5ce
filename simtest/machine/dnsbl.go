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

// recordListings generates a command that records on which DNSBLs, if any, a customer's server is listed.
func (g *relayGenerator) recordListings() proposal {
	client := g.pickServer(relay.Client{Login: pick(g.rng, logins...), Server: "198.51.100.2"})
	c := machine.RecordListings{Update: relay.RecordListings{Login: client.Login, Name: client.Server,
		Lists: pick(g.rng, nil, []string{"a.example"}, []string{"a.example", "b.example"})}}
	body := []byte(fmt.Sprintf("your server is on a block list %d", g.seq))
	c.Notice = spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: spool.MailboxQueue(c.Update.Login),
		To: []mail.Recipient{{Address: mail.Address(c.Update.Login) + "@provider.example"}}}}}
	return proposal{c, body}
}

// listing is a server's DNSBL status and when the customer was last notified. dnsWatchModel also uses it for SPF
// failures.
type listing struct {
	lists      []string
	notifiedAt mail.Time
}

// recordListings checks that a customer is notified when their server becomes listed, at most once a week.
func (m *relayClientModel) recordListings(index uint64, c machine.RecordListings, body []byte, r machine.Reply) {
	client := relay.Client{Login: c.Update.Login, Server: c.Update.Name}
	prev := m.listings[client]
	if !m.servers[client] || slices.Equal(prev.lists, c.Update.Lists) {
		expectErr(r.Err, true, mail.NotFound)
		return
	}
	notify := len(prev.lists) == 0 && (prev.notifiedAt == 0 || m.now.Sub(prev.notifiedAt) >= 7*24*time.Hour)
	if notify {
		prev.notifiedAt = m.now
	}
	m.listings[client] = listing{c.Update.Lists, prev.notifiedAt}
	if !notify {
		expectErr(r.Err, false, 0)
		return
	}
	m.spool.ignoreQuota = true
	m.spool.enqueue(index, spool.EnqueueFiltered{Enqueue: c.Notice}, body, r)
	m.spool.ignoreQuota = false
}
