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
	lists map[mail.Domain]map[string]bool
	heard map[mail.Domain]map[string]learned.Heard
	left  map[mail.Domain]mail.Time // what was heard until then may count or not
	words map[mail.Login]map[uint64]said
}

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

func newRecollection() *recollection {
	return &recollection{map[mail.Domain]map[string]bool{}, map[mail.Domain]map[string]learned.Heard{}, map[mail.Domain]mail.Time{},
		map[mail.Login]map[uint64]said{}}
}

// leave: a domain is its account's no more.
func (r *recollection) leave(d mail.Domain, now mail.Time) {
	delete(r.lists, d)
	delete(r.heard, d)
	r.left[d] = now
}

func localName(n int) string { return fmt.Sprint("name", n) }

// What there is in a town to be remembered.
const (
	localNames = 6
	texts      = 5 // messages of which people say something
)

// aText is the number of a message among the words: its only mark that no other has.
func aText(n int) uint64 { return uint64(100 + n) }

// lesson is what somebody says of a message.
func (t *town) lesson(login mail.Login) learned.Taught {
	n := t.rng.IntN(texts)
	return learned.Taught{Login: login, Marks: []uint64{aText(n), 0, uint64(1 + n), uint64(2 + n)}, Spam: t.rng.IntN(2) == 0, Back: t.rng.IntN(3) == 0}
}

// remember is something that the filter learns or forgets, or is told.
func (t *town) remember() proposal {
	t.number++
	login := pick(t, logins...)
	domain := mail.Domain(login) + ".example"
	local := localName(t.rng.IntN(localNames))
	switch n := t.rng.IntN(16); {
	case n == 0: // to somebody else
		return proposal{fields: directory.PutDomains{By: "op", Items: []directory.PutDomain{{IfVersion: directory.AnyVersion,
			Domain: directory.Domain{Name: domain, Login: pick(t, logins...)}}}}}
	case n < 5:
		due, _, err := learned.Reader{R: t.node}.Due(nil, t.model.now, 1+t.rng.IntN(100))
		must(err)
		for k := range t.node.Scan([]byte(learned.Prefix), []byte(learned.Prefix+"b"), &err) {
			due = append(due, slices.Clone(k)) // which may have to stay
		}
		must(err)
		return proposal{fields: learned.Expire{Keys: due}}
	case n < 10:
		c := learned.Change{By: "op", Domain: domain, Replace: t.rng.IntN(4) == 0, ForgetAll: t.rng.IntN(8) == 0}
		for range t.rng.IntN(4) {
			c.Add = append(c.Add, localName(t.rng.IntN(localNames)))
		}
		if t.rng.IntN(3) == 0 { // nothing may be taken off a list that is replaced
			c.Remove = append(c.Remove, local)
		}
		return proposal{fields: c}
	}
	if d, ok := t.model.domains[domain]; ok && t.rng.IntN(8) > 0 {
		login = d
	}
	who := learned.Who(pick(t, "192.0.2.0/24", "bank.example"))
	met, err := learned.Reader{R: t.node}.Met(login, who, t.clock)
	must(err)
	heard := learned.Heard{Standing: pick(t, learned.Known, learned.Unknown), Since: t.clock, Last: t.clock, Words: "550 5.1.1"}
	return proposal{fields: learned.Learn{
		Attempts:  []learned.Attempt{{Login: login, Who: who, Met: learned.Greylist(t.clock, met).Met}},
		Addresses: []learned.Address{{Login: login, Domain: domain, Local: local, Heard: heard}},
		Shown:     []learned.Shown{{Login: login, Domain: domain, Server: learned.Server{Habit: learned.Habit(t.rng.IntN(3)), Since: t.clock, Last: t.clock}}},
		Tries:     []learned.Tries{{Of: "192.0.2.0/24", Unknown: 3}, {Login: login, Of: string(domain), Known: 2}},
		Taught:    []learned.Taught{t.lesson(pick(t, "", login))},
	}}
}

func (m *model) learn(c learned.Learn, err error) {
	lessons := slices.DeleteFunc(slices.Clone(c.Taught), func(t learned.Taught) bool {
		_, ok := m.accounts[t.Login]
		return !ok && t.Login != ""
	})
	refused := slices.ContainsFunc(lessons, func(t learned.Taught) bool { // there is one at most
		was := m.filter.words[t.Login][t.Marks[0]].at(m.now)
		return t.Back && (t.Spam && was.spam == 0 || !t.Spam && was.ham == 0)
	})
	if want(err, refused, mail.NotFound); refused {
		return
	}
	for _, a := range c.Addresses {
		if owner, ok := m.domains[a.Domain]; !ok || owner != a.Login {
			continue
		}
		if m.filter.heard[a.Domain] == nil {
			m.filter.heard[a.Domain] = map[string]learned.Heard{}
		}
		if was := m.filter.heard[a.Domain][a.Local]; was.Last <= a.Heard.Last {
			m.filter.heard[a.Domain][a.Local] = a.Heard
		}
	}
	for _, t := range lessons {
		if m.filter.words[t.Login] == nil {
			m.filter.words[t.Login] = map[uint64]said{}
		}
		words := m.filter.words[t.Login]
		was, is := words[t.Marks[0]].at(m.now), said{}
		switch {
		case t.Back:
		case t.Spam:
			is.spam = 1
		default:
			is.ham = 1
		}
		for _, f := range t.Marks {
			w := words[f].at(m.now)
			words[f] = said{w.spam + is.spam - was.spam, w.ham + is.ham - was.ham, m.now / day}
		}
	}
}

func (m *model) changeRecipients(c learned.Change, r machine.Reply) {
	if _, there := m.domains[c.Domain]; !there {
		want(r.Err, true, mail.NotFound)
		return
	}
	if c.Replace && len(c.Remove) > 0 {
		want(r.Err, true, mail.Invalid)
		return
	}
	list := m.filter.lists[c.Domain]
	if list == nil || c.Replace {
		list = map[string]bool{}
	}
	for _, l := range c.Add {
		list[l] = true
	}
	for _, l := range c.Remove {
		delete(list, l)
	}
	m.filter.lists[c.Domain] = list
	if c.ForgetAll {
		delete(m.filter.heard, c.Domain)
		m.filter.left[c.Domain] = m.now
	}
	if got := answer[learned.Changed](r); got.Listed != len(list) {
		fail(0, "%+v was answered with %+v; expected %d on the list", c, got, len(list))
	}
}

// checkMemory: whoever is asked about gets the answer that the model has.
func (t *town) checkMemory() {
	m, rows := t.model, learned.Reader{R: t.node}
	for domain, login := range m.domains {
		for n := range localNames {
			local := localName(n)
			r, err := rows.Recipient(login, mail.Address(local+"@"+string(domain)), m.now)
			must(err)
			if r.Listed != m.filter.lists[domain][local] || r.Domain.List.Addresses != len(m.filter.lists[domain]) {
				fail(0, "%s@%s is listed: %v, one of %d; the list must be %v", local, domain, r.Listed, r.Domain.List.Addresses, m.filter.lists[domain])
			}
			h := m.filter.heard[domain][local]
			if h.Last <= m.filter.left[domain] {
				continue
			}
			if m.now >= h.Until() {
				h.Standing = learned.Unasked
			}
			if r.Heard.Standing != h.Standing {
				fail(0, "%s@%s is %s; expected %s", local, domain, r.Heard.Standing, h.Standing)
			}
		}
	}
	for _, login := range append(slices.Sorted(maps.Keys(m.accounts)), "") {
		var c learned.Words
		must(c.Follow(rows, login))
		for f := range aText(texts) {
			w := m.filter.words[login][f]
			if spam, ham := c.Count(f); w.at(m.now) == w && (int(spam) != w.spam || int(ham) != w.ham) {
				fail(0, "word %d of %q was taught %d and %d times; expected %+v", f, login, spam, ham, w)
			}
		}
	}
}
