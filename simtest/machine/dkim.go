package machine

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
)

// This file generates and models the DKIM keys that sign customers' mail.

// dkimCommand generates a command that adds, activates or removes a domain's key. It sometimes names an account
// that does not own the domain.
func (g *relayGenerator) dkimCommand() proposal {
	login := pick(g.rng, logins...)
	domain := mail.Domain(login) + ".example"
	if g.rng.IntN(6) == 0 {
		login = pick(g.rng, "", logins[0])
	}
	if g.rng.IntN(5) < 2 {
		return proposal{payload: relay.PutDKIM{Login: login, Domain: domain, RSA: fmt.Appendf(nil, "secret %d", g.rng.Int()), By: "op",
			Selector: pick(g.rng, "", "", "imported", "bsmtp1")}}
	}
	known := slices.SortedFunc(maps.Keys(g.dkim.byDomain), func(a, b domainKey) int {
		return cmp.Compare(a.login+"/"+mail.Login(a.domain), b.login+"/"+mail.Login(b.domain))
	})
	if len(known) > 0 && g.rng.IntN(8) > 0 {
		key := pick(g.rng, known...)
		login, domain = key.login, key.domain
	}
	c := relay.ChangeDKIM{Login: login, Domain: domain, Selector: pick(g.rng, "bsmtp1", "bsmtp2", "imported"), Forced: g.rng.IntN(2) == 0, By: "op"}
	if g.rng.IntN(5) == 0 {
		c.Remove = true
		c.Selector = pick(g.rng, c.Selector, "")
	}
	return proposal{payload: c}
}

// domainKey is a map key that identifies a domain of an account.
type domainKey struct {
	login  mail.Login
	domain mail.Domain
}

// signingKey is one DKIM key. A domain's keys are listed in order of creation.
type signingKey struct {
	selector string
	active   bool
	until    mail.Time // when a replaced key expires; 0 if it has not been replaced
}

// dkimModel predicts the DKIM keys.
type dkimModel struct {
	*baseModel

	byDomain map[domainKey][]signingKey
}

func newDKIMModel(base *baseModel) *dkimModel {
	return &dkimModel{
		baseModel: base,
		byDomain:  map[domainKey][]signingKey{},
	}
}

func (m *dkimModel) putDKIM(c relay.PutDKIM, r machine.Reply) {
	key, owner := domainKey{c.Login, c.Domain}, m.domains[c.Domain]
	if owner != c.Login {
		kind := mail.NotFound
		if c.Login == "" {
			kind = mail.Conflict
		}
		expectErr(r.Err, true, kind)
		return
	}
	keys := m.byDomain[key]
	if slices.ContainsFunc(keys, func(k signingKey) bool { return !k.active || k.selector == c.Selector }) {
		expectErr(r.Err, true, mail.Exists)
		return
	}
	keys = slices.DeleteFunc(slices.Clone(keys), func(k signingKey) bool { return k.until != 0 && k.until <= m.now })
	if len(keys) == 2 {
		expectErr(r.Err, true, mail.Conflict)
		return
	}
	selector := mustResult[string](r)
	if selector == "" || c.Selector != "" && selector != c.Selector || slices.ContainsFunc(keys, func(k signingKey) bool { return k.selector == selector }) {
		fail(0, "%s got a new key under the selector %q of another", c.Domain, selector)
	}
	m.byDomain[key] = append(keys, signingKey{selector: selector})
}

func (m *dkimModel) changeDKIM(c relay.ChangeDKIM, err error) {
	key := domainKey{c.Login, c.Domain}
	keys := m.byDomain[key]
	pos := slices.IndexFunc(keys, func(k signingKey) bool { return k.selector == c.Selector })
	switch {
	case c.Remove && c.Selector == "" && len(keys) > 0:
		expectErr(err, false, 0)
		delete(m.byDomain, key)
	case pos < 0:
		expectErr(err, true, mail.NotFound)
	case c.Remove:
		expectErr(err, false, 0)
		m.byDomain[key] = slices.Delete(keys, pos, pos+1)
	case keys[pos].until != 0:
		expectErr(err, true, mail.Conflict)
	case keys[pos].active:
		expectErr(err, false, 0)
	default:
		expectErr(err, false, 0)
		for i := range keys {
			if keys[i].active && keys[i].until == 0 {
				keys[i].until = m.now.Add(m.settings.Spool.OutboundLifetime + 2*24*time.Hour)
			}
		}
		keys[pos].active = true
	}
}
