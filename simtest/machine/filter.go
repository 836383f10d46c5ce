package machine

import (
	"fmt"
	"maps"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/filter/learned"
	"bsmtpd/mail"
)

// recollection is what the filter must remember: lists and taught words exactly, and what
// servers said of addresses for as long as that is believed.
type recollection struct {
	*baseModel

	lists map[mail.Domain]map[string]bool
	heard map[mail.Domain]map[string]learned.Verification
	left  map[mail.Domain]mail.Time // what was heard until then may count or not
	words map[mail.Login]map[uint64]said
}

func newRecollection(base *baseModel) *recollection {
	return &recollection{
		baseModel: base,
		lists:     map[mail.Domain]map[string]bool{},
		heard:     map[mail.Domain]map[string]learned.Verification{},
		left:      map[mail.Domain]mail.Time{},
		words:     map[mail.Login]map[uint64]said{},
	}
}

// reset drops all learned data, as a downgrade does.
func (m *recollection) reset() { *m = *newRecollection(m.baseModel) }

// said is what was taught of a word, and on which day it was last. A message is a word, too.
type said struct {
	spam, ham int
	day       mail.Time
}

const day = 24 * 3600 * 1_000_000

// at is what counts of it at a time.
func (s said) at(now mail.Time) said {
	life := mail.Time(400)
	if s.spam+s.ham <= 1 {
		life = 60
	}
	if now/day >= s.day+life {
		return said{}
	}
	return s
}

// leave: a domain is its account's no more.
func (m *recollection) leave(d mail.Domain, now mail.Time) {
	delete(m.lists, d)
	delete(m.heard, d)
	m.left[d] = now
}

func localName(n int) string { return fmt.Sprint("name", n) }

// What there is in a town to be remembered.
const (
	localNames = 6
	texts      = 5 // messages of which people say something
)

// aText is the number of a message among the words: its only mark that no other has.
func aText(n int) uint64 { return uint64(100 + n) }

// filterGenerator generates commands for the filter's settings, lists and learned data.
type filterGenerator struct {
	*environment
	base   *baseModel
	wishes *wishes
	node   *replica
}

// lesson is what somebody says of a message.
func (g *filterGenerator) lesson(login mail.Login) learned.Sample {
	n := g.rng.IntN(texts)
	return learned.Sample{Login: login, Tokens: []uint64{aText(n), 0, uint64(1 + n), uint64(2 + n)}, Spam: g.rng.IntN(2) == 0, Undo: g.rng.IntN(3) == 0}
}

// remember is something that the filter learns or forgets, or is told.
func (g *filterGenerator) remember() proposal {
	g.number++
	login := pick(g.rng, logins...)
	domain := mail.Domain(login) + ".example"
	local := localName(g.rng.IntN(localNames))
	switch n := g.rng.IntN(16); {
	case n == 0: // to somebody else
		return proposal{fields: directory.PutDomains{By: "op", Items: []directory.PutDomain{{IfVersion: directory.AnyVersion,
			Domain: directory.Domain{Name: domain, Login: pick(g.rng, logins...)}}}}}
	case n < 5:
		due, _, err := learned.Reader{R: g.node}.ExpiredKeys(nil, g.base.now, 1+g.rng.IntN(100))
		must(err)
		for k := range g.node.Scan([]byte(learned.Prefix), []byte(learned.Prefix+"b"), &err) {
			due = append(due, slices.Clone(k)) // which may have to stay
		}
		must(err)
		return proposal{fields: learned.Expire{Keys: due}}
	case n < 10:
		c := learned.ChangeRecipients{By: "op", Domain: domain, Replace: g.rng.IntN(4) == 0, ForgetAll: g.rng.IntN(8) == 0}
		for range g.rng.IntN(4) {
			c.Add = append(c.Add, localName(g.rng.IntN(localNames)))
		}
		if g.rng.IntN(3) == 0 { // nothing may be taken off a list that is replaced
			c.Remove = append(c.Remove, local)
		}
		return proposal{fields: c}
	}
	if d, ok := g.base.domains[domain]; ok && g.rng.IntN(8) > 0 {
		login = d
	}
	who := learned.SenderKey(pick(g.rng, "192.0.2.0/24", "bank.example"))
	met, err := learned.Reader{R: g.node}.GreylistEntry(login, who, g.clock)
	must(err)
	heard := learned.Verification{Status: pick(g.rng, learned.Known, learned.Unknown), Since: g.clock, Last: g.clock, ReplyText: "550 5.1.1"}
	return proposal{fields: learned.Learn{
		Greylist:   []learned.GreylistUpdate{{Login: login, Sender: who, Entry: learned.Greylist(g.clock, met).Entry}},
		Recipients: []learned.RecipientUpdate{{Login: login, Domain: domain, Local: local, Verification: heard}},
		Servers:    []learned.ServerUpdate{{Login: login, Domain: domain, Server: learned.Server{Behavior: learned.Behavior(g.rng.IntN(3)), Since: g.clock, Last: g.clock}}},
		Harvest:    []learned.HarvestUpdate{{Key: "192.0.2.0/24", Unknown: 3}, {Login: login, Key: string(domain), Known: 2}},
		Samples:    []learned.Sample{g.lesson(pick(g.rng, "", login))},
	}}
}

func (m *recollection) learn(c learned.Learn, err error) {
	lessons := slices.DeleteFunc(slices.Clone(c.Samples), func(t learned.Sample) bool {
		_, ok := m.accounts[t.Login]
		return !ok && t.Login != ""
	})
	refused := slices.ContainsFunc(lessons, func(t learned.Sample) bool { // there is one at most
		was := m.words[t.Login][t.Tokens[0]].at(m.now)
		return t.Undo && (t.Spam && was.spam == 0 || !t.Spam && was.ham == 0)
	})
	if want(err, refused, mail.NotFound); refused {
		return
	}
	for _, a := range c.Recipients {
		if owner, ok := m.domains[a.Domain]; !ok || owner != a.Login {
			continue
		}
		if m.heard[a.Domain] == nil {
			m.heard[a.Domain] = map[string]learned.Verification{}
		}
		if was := m.heard[a.Domain][a.Local]; was.Last <= a.Verification.Last {
			m.heard[a.Domain][a.Local] = a.Verification
		}
	}
	for _, t := range lessons {
		if m.words[t.Login] == nil {
			m.words[t.Login] = map[uint64]said{}
		}
		words := m.words[t.Login]
		was, is := words[t.Tokens[0]].at(m.now), said{}
		switch {
		case t.Undo:
		case t.Spam:
			is.spam = 1
		default:
			is.ham = 1
		}
		for _, f := range t.Tokens {
			w := words[f].at(m.now)
			words[f] = said{w.spam + is.spam - was.spam, w.ham + is.ham - was.ham, m.now / day}
		}
	}
}

func (m *recollection) changeRecipients(c learned.ChangeRecipients, r machine.Reply) {
	if _, there := m.domains[c.Domain]; !there {
		want(r.Err, true, mail.NotFound)
		return
	}
	if c.Replace && len(c.Remove) > 0 {
		want(r.Err, true, mail.Invalid)
		return
	}
	list := m.lists[c.Domain]
	if list == nil || c.Replace {
		list = map[string]bool{}
	}
	for _, l := range c.Add {
		list[l] = true
	}
	for _, l := range c.Remove {
		delete(list, l)
	}
	m.lists[c.Domain] = list
	if c.ForgetAll {
		delete(m.heard, c.Domain)
		m.left[c.Domain] = m.now
	}
	if got := answer[learned.ChangeResult](r); got.Listed != len(list) {
		fail(0, "%+v was answered with %+v; expected %d on the list", c, got, len(list))
	}
}

// checkMemory: whoever is asked about gets the answer that the model has.
func (m *recollection) checkMemory(node *replica) {
	rows := learned.Reader{R: node}
	for domain, login := range m.domains {
		for n := range localNames {
			local := localName(n)
			r, err := rows.Recipient(login, mail.Address(local+"@"+string(domain)), m.now)
			must(err)
			if r.Listed != m.lists[domain][local] || r.Domain.List.Addresses != len(m.lists[domain]) {
				fail(0, "%s@%s is listed: %v, one of %d; the list must be %v", local, domain, r.Listed, r.Domain.List.Addresses, m.lists[domain])
			}
			h := m.heard[domain][local]
			if h.Last <= m.left[domain] {
				continue
			}
			if m.now >= h.Expiry() {
				h.Status = learned.Unverified
			}
			if r.Verification.Status != h.Status {
				fail(0, "%s@%s is %s; expected %s", local, domain, r.Verification.Status, h.Status)
			}
		}
	}
	for _, login := range append(slices.Sorted(maps.Keys(m.accounts)), "") {
		var c learned.TokenCache
		must(c.Sync(rows, login))
		for f := range aText(texts) {
			w := m.words[login][f]
			if spam, ham := c.Count(f); w.at(m.now) == w && (int(spam) != w.spam || int(ham) != w.ham) {
				fail(0, "word %d of %q was taught %d and %d times; expected %+v", f, login, spam, ham, w)
			}
		}
	}
}
