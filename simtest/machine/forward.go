package machine

import (
	"bytes"
	"reflect"
	"slices"

	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/keyring"
	"bsmtpd/mail"
)

// What customers have forwarded, and the keys with which that is done.

// forwards are those that were made, by account and address; and the keys, the newest first.
type forwards struct {
	*baseModel

	of   map[mail.Login]map[mail.Address]relay.PutForward
	keys []keyring.Key
}

func newForwards(base *baseModel) *forwards {
	return &forwards{
		baseModel: base,
		of:        map[mail.Login]map[mail.Address]relay.PutForward{},
	}
}

// forward sends mail on to the world, or to another customer who may do so, too.
func (g *relayGenerator) forward() proposal {
	if g.rng.IntN(4) == 0 {
		c := relay.PutKey{Secret: bytes.Repeat([]byte{byte(g.number)}, pick(g.rng, 16, 16, 16, 15))}
		if keys := g.forwards.keys; len(keys) > 0 && g.rng.IntN(8) > 0 { // else somebody has added one meanwhile
			c.PrevNumber = keys[0].Number
		}
		return proposal{fields: c}
	}
	info := func() mail.Address { return "info@" + mail.Address(pick(g.rng, logins...)) + ".example" }
	from := info()
	login := g.base.domains[from.Domain()]
	if login == "" || g.rng.IntN(8) == 0 {
		login = pick(g.rng, logins...)
	}
	if g.rng.IntN(4) == 0 {
		return proposal{fields: relay.RemoveForward{Login: login, From: from, By: "op"}}
	}
	return proposal{fields: relay.PutForward{Login: login, From: from, To: []mail.Address{info(), "jan@x.example"}, KeepCopy: g.rng.IntN(2) == 0, MaxForwards: 10, By: "op"}}
}

func (m *forwards) putForward(c relay.PutForward, err error) {
	_, there := m.accounts[c.Login]
	switch {
	case !there, m.domains[c.From.Domain()] != c.Login:
		want(err, true, mail.NotFound)
	case m.leads(c.To, c.From):
		want(err, true, mail.Conflict)
	default:
		want(err, false, 0)
		if m.of[c.Login] == nil {
			m.of[c.Login] = map[mail.Address]relay.PutForward{}
		}
		m.of[c.Login][c.From] = c
	}
}

// leads reports whether mail to some addresses comes to another one. There is no circle so far.
func (m *forwards) leads(from []mail.Address, to mail.Address) bool {
	return slices.ContainsFunc(from, func(a mail.Address) bool {
		return a == to || m.leads(m.of[m.domains[a.Domain()]][a].To, to)
	})
}

func (m *forwards) removeForward(c relay.RemoveForward, err error) {
	_, there := m.of[c.Login][c.From]
	want(err, !there, mail.NotFound)
	delete(m.of[c.Login], c.From)
}

func (m *forwards) putForwardKey(c relay.PutKey, r machine.Reply) {
	newest := uint32(0)
	if keys := m.keys; len(keys) > 0 {
		newest = keys[0].Number
	}
	switch {
	case len(c.Secret) < 16:
		want(r.Err, true, mail.Invalid)
	case c.PrevNumber != newest:
		want(r.Err, true, mail.Conflict)
	default:
		if got := answer[uint32](r); got != newest+1 {
			fail(0, "the key behind number %d got number %d", newest, got)
		}
		m.keys = slices.Insert(m.keys, 0, keyring.Key{Number: newest + 1, Secret: c.Secret, Created: m.now})
		m.keys = m.keys[:min(len(m.keys), 24)]
	}
}

// leave forgets what belongs to a domain.
func (m *forwards) leave(domain mail.Domain) {
	for _, of := range m.of {
		delete(of, "info@"+mail.Address(domain))
	}
}

// checkForwards: what was made is there, and nothing else.
func (m *forwards) checkForwards(node *replica) {
	rows := relay.Reader{R: node.store}
	for _, login := range logins {
		var err error
		n := 0
		for f := range rows.Forwards(login, &err) {
			if c := m.of[login][f.From]; !slices.Equal(c.To, f.To) || c.KeepCopy != f.KeepCopy {
				fail(0, "account %s forwards %+v, and must %+v", login, f, c)
			}
			n++
		}
		must(err)
		if made := len(m.of[login]); n != made {
			fail(0, "account %s has %d forwards, and must have %d", login, n, made)
		}
	}
	keys, err := rows.Keys()
	must(err)
	if !reflect.DeepEqual(keys, m.keys) {
		fail(0, "there are %d keys for senders, and must be %d", len(keys), len(m.keys))
	}
}
