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
	of   map[mail.Login]map[mail.Address]relay.PutForward
	keys []keyring.Key
}

// forward sends mail on to the world, or to another customer who may do so, too.
func (t *town) forward() proposal {
	if t.rng.IntN(4) == 0 {
		c := relay.PutKey{Secret: bytes.Repeat([]byte{byte(t.number)}, pick(t, 16, 16, 16, 15))}
		if keys := t.model.forwards.keys; len(keys) > 0 && t.rng.IntN(8) > 0 { // else somebody has added one meanwhile
			c.After = keys[0].Number
		}
		return proposal{fields: c}
	}
	info := func() mail.Address { return "info@" + mail.Address(pick(t, logins...)) + ".example" }
	from := info()
	login := t.model.domains[from.Domain()]
	if login == "" || t.rng.IntN(8) == 0 {
		login = pick(t, logins...)
	}
	if t.rng.IntN(4) == 0 {
		return proposal{fields: relay.RemoveForward{Login: login, From: from, By: "op"}}
	}
	return proposal{fields: relay.PutForward{Login: login, From: from, To: []mail.Address{info(), "jan@x.example"}, Keep: t.rng.IntN(2) == 0, Most: 10, By: "op"}}
}

func (m *model) putForward(c relay.PutForward, err error) {
	_, there := m.accounts[c.Login]
	switch {
	case !there, m.domains[c.From.Domain()] != c.Login:
		want(err, true, mail.NotFound)
	case m.leads(c.To, c.From):
		want(err, true, mail.Conflict)
	default:
		want(err, false, 0)
		if m.forwards.of[c.Login] == nil {
			m.forwards.of[c.Login] = map[mail.Address]relay.PutForward{}
		}
		m.forwards.of[c.Login][c.From] = c
	}
}

// leads reports whether mail to some addresses comes to another one. There is no circle so far.
func (m *model) leads(from []mail.Address, to mail.Address) bool {
	return slices.ContainsFunc(from, func(a mail.Address) bool {
		return a == to || m.leads(m.forwards.of[m.domains[a.Domain()]][a].To, to)
	})
}

func (m *model) removeForward(c relay.RemoveForward, err error) {
	_, there := m.forwards.of[c.Login][c.From]
	want(err, !there, mail.NotFound)
	delete(m.forwards.of[c.Login], c.From)
}

func (m *model) putForwardKey(c relay.PutKey, r machine.Reply) {
	newest := uint32(0)
	if keys := m.forwards.keys; len(keys) > 0 {
		newest = keys[0].Number
	}
	switch {
	case len(c.Secret) < 16:
		want(r.Err, true, mail.Invalid)
	case c.After != newest:
		want(r.Err, true, mail.Conflict)
	default:
		if got := answer[uint32](r); got != newest+1 {
			fail(0, "the key behind number %d got number %d", newest, got)
		}
		m.forwards.keys = slices.Insert(m.forwards.keys, 0, keyring.Key{Number: newest + 1, Secret: c.Secret, Since: m.now})
		m.forwards.keys = m.forwards.keys[:min(len(m.forwards.keys), 24)]
	}
}

// leave forgets what belongs to a domain.
func (f *forwards) leave(domain mail.Domain) {
	for _, of := range f.of {
		delete(of, "info@"+mail.Address(domain))
	}
}

// checkForwards: what was made is there, and nothing else.
func (t *town) checkForwards() {
	rows := relay.Reader{R: t.node.store}
	for _, login := range logins {
		var err error
		n := 0
		for f := range rows.Forwards(login, &err) {
			if c := t.model.forwards.of[login][f.From]; !slices.Equal(c.To, f.To) || c.Keep != f.Keep {
				fail(0, "account %s forwards %+v, and must %+v", login, f, c)
			}
			n++
		}
		must(err)
		if made := len(t.model.forwards.of[login]); n != made {
			fail(0, "account %s has %d forwards, and must have %d", login, n, made)
		}
	}
	keys, err := rows.Keys()
	must(err)
	if !reflect.DeepEqual(keys, t.model.forwards.keys) {
		fail(0, "there are %d keys for senders, and must be %d", len(keys), len(t.model.forwards.keys))
	}
}
