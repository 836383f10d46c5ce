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

	people   map[string]users.User
	sessions map[users.Digest]users.Session
	factors  map[users.Principal]*users.TOTP
	passkeys map[users.Digest]*users.Passkey
}

func newVisitors(base *baseModel, spoolState *spoolModel) *visitors {
	return &visitors{
		baseModel: base,
		spool:     spoolState,
		people:    map[string]users.User{},
		sessions:  map[users.Digest]users.Session{},
		factors:   map[users.Principal]*users.TOTP{},
		passkeys:  map[users.Digest]*users.Passkey{},
	}
}

const factorSecret credentials.Cleartext = "JBSWY3DPEHPK3PXP"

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
	who := pick(g.rng, users.UserPrincipal(name), users.UserPrincipal(name), users.ReaderPrincipal("info@anna.example"))
	one := token(g.rng.IntN(6))
	enter := users.StartSession{Digest: one, Lifetime: pick(g.rng, time.Minute, 8*time.Hour, users.MaxSessionLifetime), Session: users.Session{Principal: who, ClientAddr: "192.0.2.1"}}
	if p := g.visitors.people[who.User()]; g.rng.IntN(20) > 0 {
		enter.Session.OwnerCreated, enter.Session.PasswordSetAt = p.Created, p.PasswordSetAt
	}
	for _, name := range devices { // few towns have a passkey, and chance alone would hardly ever find it
		device := users.PasskeyDigest([]byte(name))
		if p := g.visitors.passkeys[device]; p != nil && g.rng.IntN(3) == 0 {
			return proposal{fields: users.RemovePasskey{Principal: p.Principal, Digest: device, By: "op"}}
		}
	}
	switch g.rng.IntN(20) {
	case 0:
		return proposal{fields: users.Remove{Name: name, By: "op"}}
	case 1, 2:
		return proposal{fields: users.Put{Name: name, Role: pick(g.rng, users.Operator, users.Partner, users.Partner, "king"), By: "op"}}
	case 12:
		yes := true
		return proposal{fields: users.Put{Name: name, Role: users.Partner, Hash: pick[pwhash.Hash](g.rng, "", "$a$hash"), Disabled: pick(g.rng, nil, new(bool), new(bool), &yes), By: "op"}}
	case 3:
		return proposal{fields: users.AssignPartner{Login: pick(g.rng, logins...), Partner: pick(g.rng, "", name), By: "op"}}
	case 4:
		return proposal{fields: users.PutTOTP{Principal: who, OwnerCreated: g.visitors.people[who.User()].Created, Secret: pick(g.rng, "", factorSecret, factorSecret), Step: 10, RecoveryCodes: []users.Digest{token(100)}, By: "op"}}
	case 5:
		return proposal{fields: users.CountTOTPAttempt{Principal: who}}
	case 6:
		return proposal{fields: users.EndSessions{Digest: one, Principal: pick(g.rng, "", "", who)}}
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
		return proposal{fields: users.ViewAccount{Digest: one, Login: login, By: name}}
	case 13:
		return proposal{fields: users.ViewMessage{By: pick(g.rng, "", name, name), Message: "account/anna 000000000S002", HeaderOnly: g.rng.IntN(2) == 0}}
	case 8:
		return proposal{fields: users.Expire{Limit: users.MaxExpireBatch}}
	case 9:
		enter.Session.Link, enter.Session.AwaitingTOTP = true, g.rng.IntN(3) == 0
		body := []byte(fmt.Sprintf("a link %d", g.number))
		return proposal{machine.SendLoginLink{Start: enter, Notice: spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: "out/x.example",
			To: []mail.Recipient{{Address: "info@x.example"}}}}}}, body}
	case 14:
		return g.order()
	case 15:
		return proposal{fields: users.PutPasskey{Principal: who, OwnerCreated: enter.Session.OwnerCreated, ID: []byte(pick(g.rng, devices...)), PublicKey: []byte("key"), Name: pick(g.rng, "mine", "mine", "mine", ""), By: "op"}}
	case 16:
		device := users.PasskeyDigest([]byte(pick(g.rng, devices...)))
		if p := g.visitors.passkeys[device]; p != nil {
			who = p.Principal
		}
		return proposal{fields: users.RemovePasskey{Principal: who, Digest: pick(g.rng, users.Digest{}, device), By: "op"}}
	case 17:
		enter.Passkey, enter.ChallengeTime = users.PasskeyDigest([]byte(pick(g.rng, devices...))), mail.Time(g.rng.IntN(20))
		enter.Session.Passkey = enter.Passkey
		if p := g.visitors.passkeys[enter.Passkey]; p != nil && g.rng.IntN(4) > 0 {
			enter.Session.Principal = p.Principal
			enter.Session.OwnerCreated, enter.Session.PasswordSetAt = p.OwnerCreated, g.visitors.people[p.Principal.User()].PasswordSetAt
		}
	case 10:
		enter.LinkDigest = token(g.rng.IntN(6))
	}
	enter.TOTPStep = uint64(g.rng.IntN(20))
	if g.rng.IntN(4) == 0 {
		enter.RecoveryCode = token(100)
	}
	return proposal{fields: enter}
}

// enter is what must be so of a log-in: no link and no code is good twice.
func (m *visitors) enter(c users.StartSession, err error) {
	v, s := m, c.Session
	if o, there := v.sessions[c.Digest]; there && o.Principal != s.Principal {
		want(err, true, mail.Conflict)
		return
	}
	if p := v.people[s.Principal.User()]; s.Principal.User() != "" && (p.Role == "" || p.Disabled || p.Created != s.OwnerCreated || p.PasswordSetAt != s.PasswordSetAt) {
		want(err, true, mail.Denied)
		return
	}
	if s.Link {
		n := 0
		for _, o := range v.sessions {
			if o.Link && !o.AwaitingTOTP && o.Principal == s.Principal && o.Expires > m.now {
				n++
				if m.now.Sub(o.Since) < time.Minute {
					n = 3
				}
			}
		}
		if n >= 3 && !s.AwaitingTOTP {
			want(err, true, mail.Limit)
			return
		}
	} else if !m.proven(c) {
		want(err, true, mail.Denied)
		return
	}
	want(err, false, 0)
	if c.LinkDigest != (users.Digest{}) {
		delete(v.sessions, c.LinkDigest)
	}
	s.Since, s.Expires = m.now, m.now.Add(c.Lifetime)
	v.sessions[c.Digest] = s
}

func (m *visitors) proven(c users.StartSession) bool {
	if c.Passkey != (users.Digest{}) {
		p := m.passkeys[c.Passkey]
		if p == nil || p.Principal != c.Session.Principal || p.OwnerCreated != c.Session.OwnerCreated || p.LastChallenge >= c.ChallengeTime {
			return false
		}
		p.LastChallenge = c.ChallengeTime
		return true
	}
	l := m.sessions[c.LinkDigest]
	if c.LinkDigest != (users.Digest{}) && (!l.Link || l.Principal != c.Session.Principal || l.Expires <= m.now) {
		return false
	}
	f := m.factors[c.Session.Principal]
	switch {
	case f == nil || f.OwnerCreated != c.Session.OwnerCreated: // that of somebody of the same name before him
		return true
	case c.RecoveryCode != users.Digest{}:
		if len(f.RecoveryCodes) == 0 {
			return false
		}
		f.RecoveryCodes = nil
	case c.TOTPStep <= f.LastStep:
		return false
	default:
		f.LastStep = c.TOTPStep
	}
	f.Attempts, f.Lockouts = 0, 0
	return true
}

func (m *visitors) try(c users.CountTOTPAttempt, err error) {
	f := m.factors[c.Principal]
	if f == nil {
		want(err, false, 0)
		return
	}
	if over := m.now.Sub(f.FirstAttempt) >= 15*time.Minute<<f.Lockouts; f.Attempts == 0 || over {
		if f.Attempts == users.MaxTOTPAttempts {
			f.Lockouts = min(f.Lockouts+1, 4)
		}
		f.Attempts, f.FirstAttempt = 0, m.now
	}
	want(err, f.Attempts >= users.MaxTOTPAttempts, mail.Limit)
	if f.Attempts < users.MaxTOTPAttempts {
		f.Attempts++
	}
}

// putPerson: whoever has another role or password, or is closed, has to log in again.
func (m *visitors) putPerson(c users.Put, leave func(users.Principal, users.Digest)) {
	p, there := m.people[c.Name]
	if !there {
		p.Created = m.now
	}
	if c.Hash != "" {
		p.PasswordSetAt = m.now
	}
	if c.Disabled != nil {
		p.Disabled = *c.Disabled
	}
	if there && (p.Role != c.Role || c.Hash != "" || p.Disabled) {
		leave(users.UserPrincipal(c.Name), users.Digest{})
	}
	p.Role = c.Role
	m.people[c.Name] = p
}

// visited brings such a command into the model.
func (m *visitors) visited(index uint64, p proposal, r machine.Reply) {
	v := m
	leave := func(who users.Principal, but users.Digest) {
		maps.DeleteFunc(v.sessions, func(d users.Digest, s users.Session) bool { return s.Principal == who && d != but })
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
			delete(v.factors, users.UserPrincipal(c.Name))
			leave(users.UserPrincipal(c.Name), users.Digest{})
			v.forgetPasskeys(users.UserPrincipal(c.Name), users.Digest{})
		}
	case users.PutPasskey:
		v.putPasskey(c, r.Err)
	case users.RemovePasskey:
		want(r.Err, v.forgetPasskeys(c.Principal, c.Digest) == 0, mail.NotFound)
	case users.AssignPartner:
		_, known := m.accounts[c.Login]
		want(r.Err, !known || c.Partner != "" && v.people[c.Partner].Role != users.Partner, mail.NotFound)
	case users.PutTOTP:
		if f := v.factors[c.Principal]; c.Secret != "" && f != nil && f.OwnerCreated == c.OwnerCreated {
			want(r.Err, true, mail.Exists)
			return
		}
		want(r.Err, c.Secret == "" && v.factors[c.Principal] == nil, mail.NotFound)
		if delete(v.factors, c.Principal); c.Secret != "" {
			v.factors[c.Principal] = &users.TOTP{LastStep: c.Step, RecoveryCodes: c.RecoveryCodes, OwnerCreated: c.OwnerCreated}
		}
	case users.CountTOTPAttempt:
		m.try(c, r.Err)
	case users.ViewAccount:
		_, known := m.accounts[c.Login]
		s := v.sessions[c.Digest]
		want(r.Err, !known || s.Principal == "" || s.Link || s.Expires <= m.now, mail.NotFound)
	case users.ViewMessage:
		want(r.Err, c.By == "", mail.Invalid)
	case users.EndSessions:
		answer[int](r)
		if c.Principal != "" {
			leave(c.Principal, c.Digest)
		} else {
			delete(v.sessions, c.Digest)
		}
	case users.Expire:
		answer[int](r)
		maps.DeleteFunc(v.sessions, func(_ users.Digest, s users.Session) bool { return s.Expires <= m.now })
	case users.StartSession:
		m.enter(c, r.Err)
	case machine.SendLoginLink:
		m.enter(c.Start, r.Err)
		if r.Err == nil {
			m.spool.anyway = true
			m.spool.arrive(index, spool.EnqueueFiltered{Enqueue: c.Notice}, p.beside, r)
			m.spool.anyway = false
		}
	}
}

func (m *visitors) putPasskey(c users.PutPasskey, err error) {
	d := users.PasskeyDigest(c.ID)
	switch {
	case c.Name == "":
		want(err, true, mail.Invalid)
	case m.passkeys[d] != nil:
		want(err, true, mail.Exists)
	default:
		want(err, false, 0)
		m.passkeys[d] = &users.Passkey{Principal: c.Principal, OwnerCreated: c.OwnerCreated}
	}
}

// forgetPasskeys takes one of somebody, or all, and says how many.
func (m *visitors) forgetPasskeys(who users.Principal, one users.Digest) int {
	before := len(m.passkeys)
	maps.DeleteFunc(m.passkeys, func(d users.Digest, p *users.Passkey) bool {
		return p.Principal == who && (one == users.Digest{} || one == d)
	})
	return before - len(m.passkeys)
}

// checkVisitors: who is logged in is who has logged in, and has not left.
func (m *visitors) checkVisitors(node *replica) {
	var err error
	rows, n := (users.Reader{R: node.store}), 0
	for s := range rows.Sessions("", &err) {
		was, there := m.sessions[s.Digest]
		if !there || was.Principal != s.Principal || was.Expires != s.Expires || was.Link != s.Link {
			fail(0, "the session %x of %s never began, or has ended: %v", s.Digest[:2], s.Principal, was)
		}
		n++
	}
	must(err)
	if n != len(m.sessions) {
		fail(0, "%d sessions are there of %d", n, len(m.sessions))
	}
	n = 0
	for p := range rows.Passkeys("", &err) {
		if was := m.passkeys[p.Digest]; was == nil || was.Principal != p.Principal || was.LastChallenge != p.LastChallenge {
			fail(0, "the passkey %x of %s was never added, or was removed: %v", p.Digest[:2], p.Principal, was)
		}
		n++
	}
	must(err)
	if n != len(m.passkeys) {
		fail(0, "%d passkeys are there of %d", n, len(m.passkeys))
	}
}
