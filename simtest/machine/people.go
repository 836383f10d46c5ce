package machine

import (
	"fmt"
	"maps"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/auth/users"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Who may look at the pages, and who is logged in.

// visitors are those that the town knows.
type visitors struct {
	*baseModel
	spool *spoolModel

	people   map[string]users.Person
	sessions map[users.Digest]users.Session
	factors  map[users.Who]*users.Factor
	passkeys map[users.Digest]*users.Passkey
}

func newVisitors(base *baseModel, spoolState *spoolModel) *visitors {
	return &visitors{
		baseModel: base,
		spool:     spoolState,
		people:    map[string]users.Person{},
		sessions:  map[users.Digest]users.Session{},
		factors:   map[users.Who]*users.Factor{},
		passkeys:  map[users.Digest]*users.Passkey{},
	}
}

const factorSecret credentials.Clear = "JBSWY3DPEHPK3PXP"

var devices = []string{"phone", "laptop"}

func token(n int) users.Digest { return users.Digest{1, byte(n)} }

// accountGenerator generates commands for accounts, login events, users and webhooks.
type accountGenerator struct {
	*environment
	base     *baseModel
	webhooks *webhookModel
	visitors *visitors
}

func (g *accountGenerator) visit() proposal {
	name := pick(g.rng, "marloes", "pieter")
	who := pick(g.rng, users.PersonOf(name), users.PersonOf(name), users.ReaderOf("info@anna.example"))
	one := token(g.rng.IntN(6))
	enter := users.Enter{Digest: one, Life: pick(g.rng, time.Minute, 8*time.Hour, users.MaxLife), Session: users.Session{Who: who, From: "192.0.2.1"}}
	if p := g.visitors.people[who.Person()]; g.rng.IntN(20) > 0 {
		enter.Session.Of, enter.Session.Pass = p.Made, p.Set
	}
	for _, name := range devices { // few towns have a passkey, and chance alone would hardly ever find it
		device := users.PasskeyOf([]byte(name))
		if p := g.visitors.passkeys[device]; p != nil && g.rng.IntN(3) == 0 {
			return proposal{fields: users.RemovePasskey{Who: p.Who, Digest: device, By: "op"}}
		}
	}
	switch g.rng.IntN(20) {
	case 0:
		return proposal{fields: users.Remove{Name: name, By: "op"}}
	case 1, 2:
		return proposal{fields: users.Put{Name: name, Role: pick(g.rng, users.Operator, users.Partner, users.Partner, "king"), By: "op"}}
	case 12:
		yes := true
		return proposal{fields: users.Put{Name: name, Role: users.Partner, Hash: pick[pwhash.Hash](g.rng, "", "$a$hash"), Closed: pick(g.rng, nil, new(bool), new(bool), &yes), By: "op"}}
	case 3:
		return proposal{fields: users.Bring{Login: pick(g.rng, logins...), Partner: pick(g.rng, "", name), By: "op"}}
	case 4:
		return proposal{fields: users.PutFactor{Who: who, Of: g.visitors.people[who.Person()].Made, Secret: pick(g.rng, "", factorSecret, factorSecret), Step: 10, Spare: []users.Digest{token(100)}, By: "op"}}
	case 5:
		return proposal{fields: users.Try{Who: who}}
	case 6:
		return proposal{fields: users.Leave{Digest: one, Who: pick(g.rng, "", "", who)}}
	case 7, 11:
		for i := range 6 { // rather one that there is
			if s, there := g.visitors.sessions[token(i)]; there && !s.Link {
				one = token(i)
			}
		}
		login := pick(g.rng, logins...)
		for _, l := range logins {
			if _, there := g.base.accounts[l]; there && g.rng.IntN(2) == 0 {
				login = l
			}
		}
		return proposal{fields: users.Look{Digest: one, Login: login, By: name}}
	case 13:
		return proposal{fields: users.Open{By: pick(g.rng, "", name, name), Message: "account/anna 000000000S002", Header: g.rng.IntN(2) == 0}}
	case 8:
		return proposal{fields: users.Expire{Limit: users.MaxExpired}}
	case 9:
		enter.Session.Link, enter.Session.Half = true, g.rng.IntN(3) == 0
		body := []byte(fmt.Sprintf("a link %d", g.number))
		return proposal{machine.Invite{Enter: enter, Letter: spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: "out/x.example",
			To: []mail.Recipient{{Address: "info@x.example"}}}}}}, body}
	case 14:
		return g.order()
	case 15:
		return proposal{fields: users.PutPasskey{Who: who, Of: enter.Session.Of, ID: []byte(pick(g.rng, devices...)), Key: []byte("key"), Name: pick(g.rng, "mine", "mine", "mine", ""), By: "op"}}
	case 16:
		device := users.PasskeyOf([]byte(pick(g.rng, devices...)))
		if p := g.visitors.passkeys[device]; p != nil {
			who = p.Who
		}
		return proposal{fields: users.RemovePasskey{Who: who, Digest: pick(g.rng, users.Digest{}, device), By: "op"}}
	case 17:
		enter.Passkey, enter.Asked = users.PasskeyOf([]byte(pick(g.rng, devices...))), mail.Time(g.rng.IntN(20))
		enter.Session.Passkey = enter.Passkey
		if p := g.visitors.passkeys[enter.Passkey]; p != nil && g.rng.IntN(4) > 0 {
			enter.Session.Who = p.Who
			enter.Session.Of, enter.Session.Pass = p.Of, g.visitors.people[p.Who.Person()].Set
		}
	case 10:
		enter.Linked = token(g.rng.IntN(6))
	}
	enter.Step = uint64(g.rng.IntN(20))
	if g.rng.IntN(4) == 0 {
		enter.Spare = token(100)
	}
	return proposal{fields: enter}
}

// enter is what must be so of a log-in: no link and no code is good twice.
func (m *visitors) enter(c users.Enter, err error) {
	v, s := m, c.Session
	if o, there := v.sessions[c.Digest]; there && o.Who != s.Who {
		want(err, true, mail.Conflict)
		return
	}
	if p := v.people[s.Who.Person()]; s.Who.Person() != "" && (p.Role == "" || p.Closed || p.Made != s.Of || p.Set != s.Pass) {
		want(err, true, mail.Denied)
		return
	}
	if s.Link {
		n := 0
		for _, o := range v.sessions {
			if o.Link && !o.Half && o.Who == s.Who && o.Until > m.now {
				n++
				if m.now.Sub(o.Since) < time.Minute {
					n = 3
				}
			}
		}
		if n >= 3 && !s.Half {
			want(err, true, mail.Limit)
			return
		}
	} else if !m.proven(c) {
		want(err, true, mail.Denied)
		return
	}
	want(err, false, 0)
	if c.Linked != (users.Digest{}) {
		delete(v.sessions, c.Linked)
	}
	s.Since, s.Until = m.now, m.now.Add(c.Life)
	v.sessions[c.Digest] = s
}

func (m *visitors) proven(c users.Enter) bool {
	if c.Passkey != (users.Digest{}) {
		p := m.passkeys[c.Passkey]
		if p == nil || p.Who != c.Session.Who || p.Of != c.Session.Of || p.Asked >= c.Asked {
			return false
		}
		p.Asked = c.Asked
		return true
	}
	l := m.sessions[c.Linked]
	if c.Linked != (users.Digest{}) && (!l.Link || l.Who != c.Session.Who || l.Until <= m.now) {
		return false
	}
	f := m.factors[c.Session.Who]
	switch {
	case f == nil || f.Of != c.Session.Of: // that of somebody of the same name before him
		return true
	case c.Spare != users.Digest{}:
		if len(f.Spare) == 0 {
			return false
		}
		f.Spare = nil
	case c.Step <= f.Step:
		return false
	default:
		f.Step = c.Step
	}
	f.Tries, f.Waits = 0, 0
	return true
}

func (m *visitors) try(c users.Try, err error) {
	f := m.factors[c.Who]
	if f == nil {
		want(err, false, 0)
		return
	}
	if over := m.now.Sub(f.First) >= 15*time.Minute<<f.Waits; f.Tries == 0 || over {
		if f.Tries == users.MaxTries {
			f.Waits = min(f.Waits+1, 4)
		}
		f.Tries, f.First = 0, m.now
	}
	want(err, f.Tries >= users.MaxTries, mail.Limit)
	if f.Tries < users.MaxTries {
		f.Tries++
	}
}

// putPerson: whoever has another role or password, or is closed, has to log in again.
func (m *visitors) putPerson(c users.Put, leave func(users.Who, users.Digest)) {
	p, there := m.people[c.Name]
	if !there {
		p.Made = m.now
	}
	if c.Hash != "" {
		p.Set = m.now
	}
	if c.Closed != nil {
		p.Closed = *c.Closed
	}
	if there && (p.Role != c.Role || c.Hash != "" || p.Closed) {
		leave(users.PersonOf(c.Name), users.Digest{})
	}
	p.Role = c.Role
	m.people[c.Name] = p
}

// visited brings such a command into the model.
func (m *visitors) visited(index uint64, p proposal, r machine.Reply) {
	v := m
	leave := func(who users.Who, but users.Digest) {
		maps.DeleteFunc(v.sessions, func(d users.Digest, s users.Session) bool { return s.Who == who && d != but })
	}
	switch c := p.fields.(type) {
	case users.Put:
		want(r.Err, !c.Role.Valid(), mail.Invalid)
		if c.Role.Valid() {
			m.putPerson(c, leave)
		}
	case users.Remove:
		want(r.Err, v.people[c.Name].Role == "", mail.NotFound)
		if v.people[c.Name].Role != "" {
			delete(v.people, c.Name)
			delete(v.factors, users.PersonOf(c.Name))
			leave(users.PersonOf(c.Name), users.Digest{})
			v.forgetPasskeys(users.PersonOf(c.Name), users.Digest{})
		}
	case users.PutPasskey:
		v.putPasskey(c, r.Err)
	case users.RemovePasskey:
		want(r.Err, v.forgetPasskeys(c.Who, c.Digest) == 0, mail.NotFound)
	case users.Bring:
		_, known := m.accounts[c.Login]
		want(r.Err, !known || c.Partner != "" && v.people[c.Partner].Role != users.Partner, mail.NotFound)
	case users.PutFactor:
		if f := v.factors[c.Who]; c.Secret != "" && f != nil && f.Of == c.Of {
			want(r.Err, true, mail.Exists)
			return
		}
		want(r.Err, c.Secret == "" && v.factors[c.Who] == nil, mail.NotFound)
		if delete(v.factors, c.Who); c.Secret != "" {
			v.factors[c.Who] = &users.Factor{Step: c.Step, Spare: c.Spare, Of: c.Of}
		}
	case users.Try:
		m.try(c, r.Err)
	case users.Look:
		_, known := m.accounts[c.Login]
		s := v.sessions[c.Digest]
		want(r.Err, !known || s.Who == "" || s.Link || s.Until <= m.now, mail.NotFound)
	case users.Open:
		want(r.Err, c.By == "", mail.Invalid)
	case users.Leave:
		answer[int](r)
		if c.Who != "" {
			leave(c.Who, c.Digest)
		} else {
			delete(v.sessions, c.Digest)
		}
	case users.Expire:
		answer[int](r)
		maps.DeleteFunc(v.sessions, func(_ users.Digest, s users.Session) bool { return s.Until <= m.now })
	case users.Enter:
		m.enter(c, r.Err)
	case machine.Invite:
		m.enter(c.Enter, r.Err)
		if r.Err == nil {
			m.spool.anyway = true
			m.spool.arrive(index, spool.EnqueueFiltered{Enqueue: c.Letter}, p.beside, r)
			m.spool.anyway = false
		}
	}
}

func (m *visitors) putPasskey(c users.PutPasskey, err error) {
	d := users.PasskeyOf(c.ID)
	switch {
	case c.Name == "":
		want(err, true, mail.Invalid)
	case m.passkeys[d] != nil:
		want(err, true, mail.Exists)
	default:
		want(err, false, 0)
		m.passkeys[d] = &users.Passkey{Who: c.Who, Of: c.Of}
	}
}

// forgetPasskeys takes one of somebody, or all, and says how many.
func (m *visitors) forgetPasskeys(who users.Who, one users.Digest) int {
	before := len(m.passkeys)
	maps.DeleteFunc(m.passkeys, func(d users.Digest, p *users.Passkey) bool {
		return p.Who == who && (one == users.Digest{} || one == d)
	})
	return before - len(m.passkeys)
}

// checkVisitors: who is logged in is who has logged in, and has not left.
func (m *visitors) checkVisitors(node *replica) {
	var err error
	rows, n := (users.Reader{R: node.store}), 0
	for s := range rows.Sessions("", &err) {
		was, there := m.sessions[s.Digest]
		if !there || was.Who != s.Who || was.Until != s.Until || was.Link != s.Link {
			fail(0, "the session %x of %s never began, or has ended: %v", s.Digest[:2], s.Who, was)
		}
		n++
	}
	must(err)
	if n != len(m.sessions) {
		fail(0, "%d sessions are there of %d", n, len(m.sessions))
	}
	n = 0
	for p := range rows.Passkeys("", &err) {
		if was := m.passkeys[p.Digest]; was == nil || was.Who != p.Who || was.Asked != p.Asked {
			fail(0, "the passkey %x of %s was never added, or was removed: %v", p.Digest[:2], p.Who, was)
		}
		n++
	}
	must(err)
	if n != len(m.passkeys) {
		fail(0, "%d passkeys are there of %d", n, len(m.passkeys))
	}
}
