package filter

import (
	"math"

	"bsmtpd/filter/learned"
	"bsmtpd/mail"
)

// page is what a node has observed and not all nodes know. What stands here counts here at once.
type page struct {
	met   map[attemptKey]learned.Met
	heard map[addressKey]learned.Heard
	shown map[domainKey]learned.Server
	tried map[triedKey]learned.Tried // since it was last told
	full  bool                       // of those who have named unknown recipients, until some were told
}

type attemptKey struct {
	login mail.Login // empty: for all, see learned.Attempt.For
	who   learned.Who
}

type addressKey struct {
	login  mail.Login
	domain mail.Domain
	local  string
}

type domainKey struct {
	login  mail.Login
	domain mail.Domain
}

type triedKey struct {
	login mail.Login // empty: of is a network
	of    string
}

func newPage() page {
	return page{met: map[attemptKey]learned.Met{}, heard: map[addressKey]learned.Heard{}, shown: map[domainKey]learned.Server{}, tried: map[triedKey]learned.Tried{}}
}

// size is how much of it has to be told.
func (p *page) size() int { return len(p.met) + len(p.heard) + len(p.shown) }

// count counts a recipient; true: there is something to tell. Most clients name only recipients
// that exist, and are nobody's business: others hear of one when it names an unknown one.
func (p *page) count(now mail.Time, key triedKey, known bool) bool {
	if _, there := p.tried[key]; !there && len(p.tried) >= maxPageHost && !p.makeRoom() {
		return false
	}
	t := p.since(now, key)
	if known {
		t = t.With(now, 1, 0)
	} else {
		t = t.With(now, 0, 1)
	}
	p.tried[key] = t
	return t.Unknown > 0
}

// usualKnown is how many known recipients only a server of some size names. They speak for it when
// it names unknown ones, so it is forgotten last.
const usualKnown = 8

// makeRoom forgets who has named no unknown recipient; false: there are too many others.
func (p *page) makeRoom() bool {
	if p.full {
		return false
	}
	for _, most := range []uint32{usualKnown, math.MaxUint32} {
		for k, t := range p.tried { // order does not matter: all such go
			if t.Unknown == 0 && t.Known <= most {
				delete(p.tried, k)
			}
		}
		if len(p.tried) < maxPageHost {
			return true
		}
	}
	p.full = true
	return false
}

// since is what was counted of late and not told.
func (p *page) since(now mail.Time, key triedKey) learned.Tried {
	if t := p.tried[key]; now.Sub(t.Began) < learned.HarvestWindow {
		return t
	}
	return learned.Tried{}
}

func (p *page) news() bool {
	if p.size() > 0 {
		return true
	}
	for _, t := range p.tried {
		if t.Unknown > 0 {
			return true
		}
	}
	return false
}

// learn makes a command of what there is, or of as much as it may bring.
func (p *page) learn() (c learned.Learn) {
	full := func() bool { return c.Notes() == learned.MaxNotes }
	for k, t := range p.tried {
		if t.Unknown > 0 && !full() {
			c.Tries = append(c.Tries, learned.Tries{Login: k.login, Of: k.of, Known: t.Known, Unknown: t.Unknown})
		}
	}
	for k, s := range p.shown {
		if !full() {
			c.Shown = append(c.Shown, learned.Shown{Login: k.login, Domain: k.domain, Server: s})
		}
	}
	for k, h := range p.heard {
		if !full() {
			c.Addresses = append(c.Addresses, learned.Address{Login: k.login, Domain: k.domain, Local: k.local, Heard: h})
		}
	}
	for k, m := range p.met {
		if !full() {
			c.Attempts = append(c.Attempts, learned.Attempt{Login: k.login, Who: k.who, Met: m})
		}
	}
	return c
}

// learned takes off what all nodes know now, if nothing was observed since.
func (p *page) learned(c *learned.Learn) {
	p.full = false
	for _, t := range c.Tries {
		k := triedKey{t.Login, t.Of}
		left := p.tried[k]
		left.Known -= min(left.Known, t.Known)
		if left.Unknown -= min(left.Unknown, t.Unknown); left.Known+left.Unknown == 0 {
			delete(p.tried, k)
			continue
		}
		p.tried[k] = left
	}
	for _, s := range c.Shown {
		if k := (domainKey{s.Login, s.Domain}); p.shown[k] == s.Server {
			delete(p.shown, k)
		}
	}
	for _, a := range c.Addresses {
		if k := (addressKey{a.Login, a.Domain, a.Local}); p.heard[k] == a.Heard {
			delete(p.heard, k)
		}
	}
	for _, a := range c.Attempts {
		if k := (attemptKey{a.Login, a.Who}); p.met[k] == a.Met {
			delete(p.met, k)
		}
	}
}
