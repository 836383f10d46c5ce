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

// This file generates and models customers' forwards, and the SRS keys used for forwarding.

// forwardModel predicts the forwards, by account and address, and the SRS keys, which are listed newest first.
type forwardModel struct {
	*baseModel

	byAccount map[mail.Login]map[mail.Address]relay.PutForward
	keys      []keyring.Key
}

func newForwardModel(base *baseModel) *forwardModel {
	return &forwardModel{
		baseModel: base,
		byAccount: map[mail.Login]map[mail.Address]relay.PutForward{},
	}
}

// forwardCommand generates a command that adds a key, or sets or removes a forward. A forward goes to a remote
// address and to a customer, who may have a forward too.
func (g *relayGenerator) forwardCommand() proposal {
	if g.rng.IntN(4) == 0 {
		c := relay.PutSRSKey{Secret: bytes.Repeat([]byte{byte(g.seq)}, pick(g.rng, 16, 16, 16, 15))}
		if keys := g.forwards.keys; len(keys) > 0 && g.rng.IntN(8) > 0 { // otherwise simulate a concurrently added key
			c.PrevNumber = keys[0].Number
		}
		return proposal{payload: c}
	}
	randomAddr := func() mail.Address { return "info@" + mail.Address(pick(g.rng, logins...)) + ".example" }
	from := randomAddr()
	login := g.base.domains[from.Domain()]
	if login == "" || g.rng.IntN(8) == 0 {
		login = pick(g.rng, logins...)
	}
	if g.rng.IntN(4) == 0 {
		return proposal{payload: relay.RemoveForward{Login: login, From: from, By: "op"}}
	}
	return proposal{payload: relay.PutForward{Login: login, From: from, To: []mail.Address{randomAddr(), "jan@x.example"}, KeepCopy: g.rng.IntN(2) == 0, MaxForwards: 10, By: "op"}}
}

func (m *forwardModel) putForward(c relay.PutForward, err error) {
	_, exists := m.accounts[c.Login]
	switch {
	case !exists, m.domains[c.From.Domain()] != c.Login:
		expectErr(err, true, mail.NotFound)
	case m.reaches(c.To, c.From):
		expectErr(err, true, mail.Conflict)
	default:
		expectErr(err, false, 0)
		if m.byAccount[c.Login] == nil {
			m.byAccount[c.Login] = map[mail.Address]relay.PutForward{}
		}
		m.byAccount[c.Login][c.From] = c
	}
}

// reaches reports whether mail for any address in from reaches the address to. It relies on the existing forwards
// having no loop.
func (m *forwardModel) reaches(from []mail.Address, to mail.Address) bool {
	return slices.ContainsFunc(from, func(a mail.Address) bool {
		return a == to || m.reaches(m.byAccount[m.domains[a.Domain()]][a].To, to)
	})
}

func (m *forwardModel) removeForward(c relay.RemoveForward, err error) {
	_, exists := m.byAccount[c.Login][c.From]
	expectErr(err, !exists, mail.NotFound)
	delete(m.byAccount[c.Login], c.From)
}

func (m *forwardModel) putForwardKey(c relay.PutSRSKey, r machine.Reply) {
	newest := uint32(0)
	if keys := m.keys; len(keys) > 0 {
		newest = keys[0].Number
	}
	switch {
	case len(c.Secret) < 16:
		expectErr(r.Err, true, mail.Invalid)
	case c.PrevNumber != newest:
		expectErr(r.Err, true, mail.Conflict)
	default:
		if got := mustResult[uint32](r); got != newest+1 {
			fail(0, "the key behind number %d got number %d", newest, got)
		}
		m.keys = slices.Insert(m.keys, 0, keyring.Key{Number: newest + 1, Secret: c.Secret, Created: m.now})
		m.keys = m.keys[:min(len(m.keys), 24)]
	}
}

// removeDomain deletes the forwards of a domain.
func (m *forwardModel) removeDomain(domain mail.Domain) {
	for _, byAddr := range m.byAccount {
		delete(byAddr, "info@"+mail.Address(domain))
	}
}

// checkForwards compares the stored forwards and keys with the model.
func (m *forwardModel) checkForwards(node *replica) {
	reader := relay.Reader{R: node.store}
	for _, login := range logins {
		var err error
		n := 0
		for f := range reader.Forwards(login, &err) {
			if c := m.byAccount[login][f.From]; !slices.Equal(c.To, f.To) || c.KeepCopy != f.KeepCopy {
				fail(0, "account %s forwards %+v, and must %+v", login, f, c)
			}
			n++
		}
		must(err)
		if expected := len(m.byAccount[login]); n != expected {
			fail(0, "account %s has %d forwards, and must have %d", login, n, expected)
		}
	}
	keys, err := reader.Keys()
	must(err)
	if !reflect.DeepEqual(keys, m.keys) {
		fail(0, "there are %d keys for senders, and must be %d", len(keys), len(m.keys))
	}
}
