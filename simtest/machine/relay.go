package machine

import (
	"slices"

	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// What the relay brings: mail that customers send, and the servers that may send it.

// carried is a message as newer nodes propose it, or as older ones do.
func (t *town) carried(a spool.Arrive, body []byte) proposal {
	sent := slices.ContainsFunc(a.Copies, func(c spool.Copy) bool { return c.Sender != nil })
	if t.rng.IntN(3) == 0 && !sent {
		return proposal{machine.Arrive{Message: a}, body}
	}
	c := machine.Carry{Message: a}
	if t.rng.IntN(2) == 0 {
		c.Sent = t.sent(&a)
	}
	if t.rng.IntN(4) == 0 {
		return t.collected(c, body)
	}
	return proposal{c, body}
}

// relaying is a command about what customers may send.
func (t *town) relaying() proposal {
	return pick(t,
		t.server,
		t.forward,
		t.secret,
		t.dkim,
		t.listed,
		t.unpublished,
		t.asks,
		t.overdue,
		t.aging, t.aging,
		t.trial,
		t.expireRelay,
		t.visit, t.visit,
		t.announce,
		t.watchDNS,
	)()
}

// server lets a customer's server send, or not any more.
func (t *town) server() proposal {
	login, name := pick(t, logins...), pick(t, "198.51.100.1", "198.51.100.2", "office", "no name")
	if t.rng.IntN(3) == 0 {
		known := t.known(relay.Client{Login: login, Server: name})
		return proposal{fields: relay.RemoveServer{Login: known.Login, Name: known.Server, By: "op"}}
	}
	return proposal{fields: relay.PutServer{Login: login, Name: name, Most: pick(t, 1, 3), By: "op"}}
}

// known is mostly a server that is there, if there is one.
func (t *town) known(or relay.Client) relay.Client {
	for _, login := range logins {
		for _, name := range []string{"198.51.100.1", "198.51.100.2", "office"} {
			if c := (relay.Client{Login: login, Server: name}); t.model.servers[c] && t.rng.IntN(3) > 0 {
				return c
			}
		}
	}
	return or
}

// servers are those that may send, by account and name.
type servers map[relay.Client]bool

func (m *model) putServer(c relay.PutServer, err error) {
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
	case !m.servers[who] && of >= c.Most:
		want(err, true, mail.Limit)
	case taken:
		want(err, true, mail.Exists)
	default:
		want(err, false, 0)
		m.servers[who] = true
	}
}

func (m *model) removeServer(c relay.RemoveServer, err error) {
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
