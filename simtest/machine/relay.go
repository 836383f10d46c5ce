package machine

import (
	"slices"

	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// What the relay brings: mail that customers send, and the servers that may send it.

// relayGenerator generates commands for outbound mail: sending servers, limits, credentials, keys and forwards.
type relayGenerator struct {
	*environment
	base     *baseModel
	keys     *dkimModel
	forwards *forwards
	clients  *relayClientModel
	node     *replica
}

// carried is a message as newer nodes propose it, or as older ones do.
func (g *relayGenerator) carried(a spool.EnqueueFiltered, body []byte) proposal {
	sent := slices.ContainsFunc(a.Copies, func(c spool.Copy) bool { return c.Sender != nil })
	if g.rng.IntN(3) == 0 && !sent {
		return proposal{machine.EnqueueFiltered{Message: a}, body}
	}
	c := machine.EnqueueRelayed{Message: a}
	if g.rng.IntN(2) == 0 {
		c.Submission = g.sent(&a)
	}
	if g.rng.IntN(4) == 0 {
		return g.collected(c, body)
	}
	return proposal{c, body}
}

// relaying is a command about what customers may send.
func (t *town) relaying() proposal {
	return pick(t.rng,
		t.relayGen.server,
		t.relayGen.forward,
		t.relayGen.secret,
		t.relayGen.dkim,
		t.relayGen.listed,
		t.relayGen.unpublished,
		t.delivery.asks,
		t.spoolGen.overdue,
		t.spoolGen.aging, t.spoolGen.aging,
		t.relayGen.trial,
		t.relayGen.expireRelay,
		t.accountGen.visit, t.accountGen.visit,
		t.noticeGen.announce,
		t.noticeGen.watchDNS,
	)()
}

// server lets a customer's server send, or not any more.
func (g *relayGenerator) server() proposal {
	login, name := pick(g.rng, logins...), pick(g.rng, "198.51.100.1", "198.51.100.2", "office", "no name")
	if g.rng.IntN(3) == 0 {
		known := g.known(relay.Client{Login: login, Server: name})
		return proposal{fields: relay.RemoveServer{Login: known.Login, Name: known.Server, By: "op"}}
	}
	return proposal{fields: relay.PutServer{Login: login, Name: name, MaxServers: pick(g.rng, 1, 3), By: "op"}}
}

// known is mostly a server that is there, if there is one.
func (g *relayGenerator) known(or relay.Client) relay.Client {
	for _, login := range logins {
		for _, name := range []string{"198.51.100.1", "198.51.100.2", "office"} {
			if c := (relay.Client{Login: login, Server: name}); g.clients.servers[c] && g.rng.IntN(3) > 0 {
				return c
			}
		}
	}
	return or
}

// servers are those that may send, by account and name.
type servers map[relay.Client]bool

// relayClientModel predicts the customers' sending servers, their credentials and their blocklist entries.
type relayClientModel struct {
	*baseModel
	spool *spoolModel

	servers  servers
	secrets  secretsKept
	listings map[relay.Client]listing // of block lists
}

func newRelayClientModel(base *baseModel, spoolState *spoolModel) *relayClientModel {
	return &relayClientModel{
		baseModel: base,
		spool:     spoolState,
		servers:   servers{},
		secrets:   secretsKept{},
		listings:  map[relay.Client]listing{},
	}
}

func (m *relayClientModel) putServer(c relay.PutServer, err error) {
	who, of, taken := relay.Client{Login: c.Login, Server: c.Name}, 0, false
	for s := range m.servers {
		if s.Login == c.Login {
			of++
		}
		taken = taken || s.Server == c.Name && s.Login != c.Login && c.Name != "office"
	}
	_, known := m.accounts[c.Login]
	switch {
	case !known:
		want(err, true, mail.NotFound)
	case c.Name == "no name":
		want(err, true, mail.Invalid)
	case !m.servers[who] && of >= c.MaxServers:
		want(err, true, mail.Limit)
	case taken:
		want(err, true, mail.Exists)
	default:
		want(err, false, 0)
		m.servers[who] = true
	}
}

func (m *relayClientModel) removeServer(c relay.RemoveServer, err error) {
	who := relay.Client{Login: c.Login, Server: c.Name}
	switch {
	case c.Name == "no name":
		want(err, true, mail.Invalid)
	case !m.servers[who]:
		want(err, true, mail.NotFound)
	default:
		want(err, false, 0)
		delete(m.servers, who)
		m.secrets.leave(func(s relay.Client) bool { return s == who })
		delete(m.listings, who)
	}
}

// leaves forgets the servers of an account that has gone.
func (s servers) leaves(login mail.Login) {
	for c := range s {
		if c.Login == login {
			delete(s, c)
		}
	}
}
