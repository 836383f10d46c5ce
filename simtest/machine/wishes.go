package machine

import (
	"bytes"
	"maps"
	"reflect"
	"slices"

	"bsmtpd/cluster/machine"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/keyring"
	"bsmtpd/mail"
)

// This file proposes and models what customers want of the filter, and the keys that sign what
// it says of their mail.

// wishes are the settings that were made, and the keys, the newest first.
type wishes struct {
	*baseModel

	of   map[policy.Scope]policy.Settings
	keys []policy.Key
}

func newWishes(base *baseModel) *wishes {
	return &wishes{
		baseModel: base,
		of:        map[policy.Scope]policy.Settings{},
	}
}

// wish sets something for an account or domain that there may be, or adds a key.
func (g *filterGenerator) wish() proposal {
	if g.rng.IntN(4) == 0 {
		c := policy.PutKey{Secret: bytes.Repeat([]byte{byte(g.number)}, pick(g.rng, policy.MinSecretBytes, policy.MinSecretBytes, policy.MinSecretBytes, policy.MinSecretBytes-1))}
		if len(g.wishes.keys) > 0 && g.rng.IntN(8) > 0 { // else somebody has added one meanwhile
			c.PrevNumber = g.wishes.keys[0].Number
		}
		return proposal{fields: c}
	}
	c := policy.Put{Scope: policy.Scope{Login: pick(g.rng, logins...)}, Set: policy.Settings{}, By: "op"}
	if g.rng.IntN(2) == 0 {
		c.Scope.Domain = mail.Domain(c.Scope.Login) + ".example"
		if owner := g.base.domains[c.Scope.Domain]; owner != "" && g.rng.IntN(4) > 0 {
			c.Scope.Login = owner
		}
	}
	for range 1 + g.rng.IntN(2) {
		switch g.rng.IntN(4) {
		case 0:
			c.Set[pick(g.rng, "windows-programs", "encrypted-files", "auto-macros")] = pick(g.rng, "", "off", "on", "strict")
		case 1:
			c.Set["release"] = pick(g.rng, "", "off", "on")
		default:
			c.Set[pick(g.rng, "spam", "virus")] = pick(g.rng, "", "quarantine", "reject")
		}
	}
	if g.rng.IntN(12) == 0 {
		c.Set["spam"] = "perhaps"
	}
	return proposal{fields: c}
}

func (m *wishes) putPolicy(c policy.Put, r machine.Reply) {
	_, there := m.accounts[c.Scope.Login]
	switch {
	case !there, c.Scope.Domain != "" && m.domains[c.Scope.Domain] != c.Scope.Login:
		want(r.Err, true, mail.NotFound)
		return
	case c.Set["spam"] == "perhaps":
		want(r.Err, true, mail.Invalid)
		return
	}
	set := policy.Settings{}
	maps.Copy(set, m.of[c.Scope])
	maps.Copy(set, c.Set)
	maps.DeleteFunc(set, func(_, value string) bool { return value == "" })
	if got := answer[policy.PutResult](r); !maps.Equal(got.Before, m.of[c.Scope]) || !maps.Equal(got.After, set) {
		fail(0, "%+v was answered with %+v; expected %v and then %v", c, got, m.of[c.Scope], set)
	}
	m.of[c.Scope] = set
}

func (m *wishes) putKey(c policy.PutKey, r machine.Reply) {
	var newest uint32
	if len(m.keys) > 0 {
		newest = m.keys[0].Number
	}
	switch {
	case len(c.Secret) < policy.MinSecretBytes:
		want(r.Err, true, mail.Invalid)
		return
	case c.PrevNumber != newest:
		want(r.Err, true, mail.Conflict)
		return
	}
	if got := answer[uint32](r); got != newest+1 {
		fail(0, "the key after number %d has number %d", newest, got)
	}
	m.keys = slices.Insert(m.keys, 0, policy.Key{Number: newest + 1, Secret: c.Secret, Created: m.now})
	m.keys = m.keys[:min(len(m.keys), keyring.MaxKeys)]
}

// leave: what was set for a domain or an account has left with it.
func (m *wishes) leave(gone func(policy.Scope) bool) {
	maps.DeleteFunc(m.of, func(whose policy.Scope, _ policy.Settings) bool { return gone(whose) })
}

// checkWishes: what was set is there, of all that there may be, and so are the keys.
func (m *wishes) checkWishes(node *replica) {
	rows := policy.Reader{R: node.store}
	for _, login := range logins {
		for _, domain := range append(domainsOf(logins), "") {
			whose := policy.Scope{Login: login, Domain: domain}
			set, err := rows.Settings(whose)
			must(err)
			if !maps.Equal(set, m.of[whose]) {
				fail(0, "%s of %s has the settings %v, and must have %v", whose, login, set, m.of[whose])
			}
		}
	}
	keys, err := rows.Keys()
	must(err)
	if !reflect.DeepEqual(keys, m.keys) {
		fail(0, "there are the keys %v, and must be %v", keys, m.keys)
	}
}

func domainsOf(of []mail.Login) (out []mail.Domain) {
	for _, login := range of {
		out = append(out, mail.Domain(login)+".example")
	}
	return out
}
