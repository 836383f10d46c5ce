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

// Keys that sign customers' mail.

// dkim gives a domain a key, lets one sign, or removes it. Some are of an account whose domain it
// is not.
func (g *relayGenerator) dkim() proposal {
	login := pick(g.rng, logins...)
	domain := mail.Domain(login) + ".example"
	if g.rng.IntN(6) == 0 {
		login = pick(g.rng, "", logins[0])
	}
	if g.rng.IntN(5) < 2 {
		return proposal{fields: relay.PutDKIM{Login: login, Domain: domain, RSA: fmt.Appendf(nil, "secret %d", g.rng.Int()), By: "op"}}
	}
	known := slices.SortedFunc(maps.Keys(g.keys.signing), func(a, b signer) int {
		return cmp.Compare(a.login+"/"+mail.Login(a.domain), b.login+"/"+mail.Login(b.domain))
	})
	if len(known) > 0 && g.rng.IntN(8) > 0 {
		who := pick(g.rng, known...)
		login, domain = who.login, who.domain
	}
	c := relay.ChangeDKIM{Login: login, Domain: domain, Selector: pick(g.rng, "bsmtp1", "bsmtp2"), Forced: g.rng.IntN(2) == 0, By: "op"}
	if g.rng.IntN(5) == 0 {
		c.Remove = true
		c.Selector = pick(g.rng, c.Selector, "")
	}
	return proposal{fields: c}
}

type signer struct {
	login  mail.Login
	domain mail.Domain
}

// signingKey is one of a domain's, in the order in which they were made.
type signingKey struct {
	selector string
	signs    bool
	until    mail.Time // 0: no other one has taken over
}

// dkimModel predicts the DKIM keys.
type dkimModel struct {
	*baseModel

	signing map[signer][]signingKey
}

func newDKIMModel(base *baseModel) *dkimModel {
	return &dkimModel{
		baseModel: base,
		signing:   map[signer][]signingKey{},
	}
}

func (m *dkimModel) putDKIM(c relay.PutDKIM, r machine.Reply) {
	who, owner := signer{c.Login, c.Domain}, m.domains[c.Domain]
	if owner != c.Login {
		kind := mail.NotFound
		if c.Login == "" {
			kind = mail.Conflict
		}
		want(r.Err, true, kind)
		return
	}
	keys := m.signing[who]
	if slices.ContainsFunc(keys, func(k signingKey) bool { return !k.signs }) {
		want(r.Err, true, mail.Exists)
		return
	}
	keys = slices.DeleteFunc(slices.Clone(keys), func(k signingKey) bool { return k.until != 0 && k.until <= m.now })
	if len(keys) == 2 {
		want(r.Err, true, mail.Conflict)
		return
	}
	selector := answer[string](r)
	if selector == "" || slices.ContainsFunc(keys, func(k signingKey) bool { return k.selector == selector }) {
		fail(0, "%s got a new key under the selector %q of another", c.Domain, selector)
	}
	m.signing[who] = append(keys, signingKey{selector: selector})
}

func (m *dkimModel) changeDKIM(c relay.ChangeDKIM, err error) {
	who := signer{c.Login, c.Domain}
	keys := m.signing[who]
	at := slices.IndexFunc(keys, func(k signingKey) bool { return k.selector == c.Selector })
	switch {
	case c.Remove && c.Selector == "" && len(keys) > 0:
		want(err, false, 0)
		delete(m.signing, who)
	case at < 0:
		want(err, true, mail.NotFound)
	case c.Remove:
		want(err, false, 0)
		m.signing[who] = slices.Delete(keys, at, at+1)
	case keys[at].until != 0:
		want(err, true, mail.Conflict)
	case keys[at].signs:
		want(err, false, 0)
	default:
		want(err, false, 0)
		for i := range keys {
			if keys[i].signs && keys[i].until == 0 {
				keys[i].until = m.now.Add(m.set.Spool.OutboundLifetime + 2*24*time.Hour)
			}
		}
		keys[at].signs = true
	}
}
