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

// This file generates and models portal users and their sessions.

// userModel predicts the portal users, sessions, TOTP secrets and passkeys.
type userModel struct {
	*baseModel
	spool *spoolModel

	byName   map[string]users.User
	sessions map[users.Digest]users.Session
	totp     map[users.Principal]*users.TOTP
	passkeys map[users.Digest]*users.Passkey
}

func newUserModel(base *baseModel, spoolState *spoolModel) *userModel {
	return &userModel{
		baseModel: base,
		spool:     spoolState,
		byName:    map[string]users.User{},
		sessions:  map[users.Digest]users.Session{},
		totp:      map[users.Principal]*users.TOTP{},
		passkeys:  map[users.Digest]*users.Passkey{},
	}
}

const totpSecret credentials.Cleartext = "JBSWY3DPEHPK3PXP"

var devices = []string{"phone", "laptop"}

func tokenDigest(n int) users.Digest { return users.Digest{1, byte(n)} }

// accountGenerator generates commands for accounts, login events, users and webhooks.
type accountGenerator struct {
	*environment
	base     *baseModel
	webhooks *webhookModel
	users    *userModel
}

func (g *accountGenerator) userCommand() proposal {
	name := pick(g.rng, "marloes", "pieter")
	principal := pick(g.rng, users.UserPrincipal(name), users.UserPrincipal(name), users.ReaderPrincipal("info@anna.example"))
	digest := tokenDigest(g.rng.IntN(6))
	start := users.StartSession{Digest: digest, Lifetime: pick(g.rng, time.Minute, 8*time.Hour, users.MaxSessionLifetime), Session: users.Session{Principal: principal, ClientAddr: "192.0.2.1"}}
	if p := g.users.byName[principal.User()]; g.rng.IntN(20) > 0 {
		start.Session.OwnerCreated, start.Session.PasswordSetAt = p.Created, p.PasswordSetAt
	}
	for _, name := range devices { // few runs have a passkey, and a random choice would rarely match it
		device := users.PasskeyDigest([]byte(name))
		if p := g.users.passkeys[device]; p != nil && g.rng.IntN(3) == 0 {
			return proposal{payload: users.RemovePasskey{Principal: p.Principal, Digest: device, By: "op"}}
		}
	}
	switch g.rng.IntN(20) {
	case 0:
		return proposal{payload: users.Remove{Name: name, By: "op"}}
	case 1, 2:
		return proposal{payload: users.Put{Name: name, Role: pick(g.rng, users.Operator, users.Partner, users.Partner, "king"), By: "op"}}
	case 12:
		yes := true
		return proposal{payload: users.Put{Name: name, Role: users.Partner, Hash: pick[pwhash.Hash](g.rng, "", "$a$hash"), Disabled: pick(g.rng, nil, new(bool), new(bool), &yes), By: "op"}}
	case 3:
		return proposal{payload: users.AssignPartner{Login: pick(g.rng, logins...), Partner: pick(g.rng, "", name), By: "op"}}
	case 4:
		return proposal{payload: users.PutTOTP{Principal: principal, OwnerCreated: g.users.byName[principal.User()].Created, Secret: pick(g.rng, "", totpSecret, totpSecret), Step: 10, RecoveryCodes: []users.Digest{tokenDigest(100)}, By: "op"}}
	case 5:
		return proposal{payload: users.CountTOTPAttempt{Principal: principal}}
	case 6:
		return proposal{payload: users.EndSessions{Digest: digest, Principal: pick(g.rng, "", "", principal)}}
	case 7, 11:
		for i := range 6 { // prefer an existing session
			if s, exists := g.users.sessions[tokenDigest(i)]; exists && !s.Link {
				digest = tokenDigest(i)
			}
		}
		login := pick(g.rng, logins...)
		for _, l := range logins {
			if _, exists := g.base.accounts[l]; exists && g.rng.IntN(2) == 0 {
				login = l
			}
		}
		return proposal{payload: users.ViewAccount{Digest: digest, Login: login, By: name}}
	case 13:
		return proposal{payload: users.ViewMessage{By: pick(g.rng, "", name, name), Message: "account/anna 000000000S002", HeaderOnly: g.rng.IntN(2) == 0}}
	case 8:
		return proposal{payload: users.Expire{Limit: users.MaxExpireBatch}}
	case 9:
		start.Session.Link, start.Session.AwaitingTOTP = true, g.rng.IntN(3) == 0
		body := []byte(fmt.Sprintf("a link %d", g.seq))
		return proposal{machine.SendLoginLink{Start: start, Notice: spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: "out/x.example",
			To: []mail.Recipient{{Address: "info@x.example"}}}}}}, body}
	case 14:
		return g.placeOrder()
	case 15:
		return proposal{payload: users.PutPasskey{Principal: principal, OwnerCreated: start.Session.OwnerCreated, ID: []byte(pick(g.rng, devices...)), PublicKey: []byte("key"), Name: pick(g.rng, "mine", "mine", "mine", ""), By: "op"}}
	case 16:
		device := users.PasskeyDigest([]byte(pick(g.rng, devices...)))
		if p := g.users.passkeys[device]; p != nil {
			principal = p.Principal
		}
		return proposal{payload: users.RemovePasskey{Principal: principal, Digest: pick(g.rng, users.Digest{}, device), By: "op"}}
	case 17:
		start.Passkey, start.ChallengeTime = users.PasskeyDigest([]byte(pick(g.rng, devices...))), mail.Time(g.rng.IntN(20))
		start.Session.Passkey = start.Passkey
		if p := g.users.passkeys[start.Passkey]; p != nil && g.rng.IntN(4) > 0 {
			start.Session.Principal = p.Principal
			start.Session.OwnerCreated, start.Session.PasswordSetAt = p.OwnerCreated, g.users.byName[p.Principal.User()].PasswordSetAt
		}
	case 10:
		start.LinkDigest = tokenDigest(g.rng.IntN(6))
	}
	start.TOTPStep = uint64(g.rng.IntN(20))
	if g.rng.IntN(4) == 0 {
		start.RecoveryCode = tokenDigest(100)
	}
	return proposal{payload: start}
}

// startSession models a portal login. No login link or code may be accepted twice.
func (m *userModel) startSession(c users.StartSession, err error) {
	v, s := m, c.Session
	if o, exists := v.sessions[c.Digest]; exists && o.Principal != s.Principal {
		expectErr(err, true, mail.Conflict)
		return
	}
	if p := v.byName[s.Principal.User()]; s.Principal.User() != "" && (p.Role == "" || p.Disabled || p.Created != s.OwnerCreated || p.PasswordSetAt != s.PasswordSetAt) {
		expectErr(err, true, mail.Denied)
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
			expectErr(err, true, mail.Limit)
			return
		}
	} else if !m.authenticate(c) {
		expectErr(err, true, mail.Denied)
		return
	}
	expectErr(err, false, 0)
	if c.LinkDigest != (users.Digest{}) {
		delete(v.sessions, c.LinkDigest)
	}
	s.Since, s.Expires = m.now, m.now.Add(c.Lifetime)
	v.sessions[c.Digest] = s
}

func (m *userModel) authenticate(c users.StartSession) bool {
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
	totp := m.totp[c.Session.Principal]
	switch {
	case totp == nil || totp.OwnerCreated != c.Session.OwnerCreated: // none, or it belongs to an earlier user with the same name
		return true
	case c.RecoveryCode != users.Digest{}:
		if len(totp.RecoveryCodes) == 0 {
			return false
		}
		totp.RecoveryCodes = nil
	case c.TOTPStep <= totp.LastStep:
		return false
	default:
		totp.LastStep = c.TOTPStep
	}
	totp.Attempts, totp.Lockouts = 0, 0
	return true
}

func (m *userModel) countTOTPAttempt(c users.CountTOTPAttempt, err error) {
	totp := m.totp[c.Principal]
	if totp == nil {
		expectErr(err, false, 0)
		return
	}
	if windowEnded := m.now.Sub(totp.FirstAttempt) >= 15*time.Minute<<totp.Lockouts; totp.Attempts == 0 || windowEnded {
		if totp.Attempts == users.MaxTOTPAttempts {
			totp.Lockouts = min(totp.Lockouts+1, 4)
		}
		totp.Attempts, totp.FirstAttempt = 0, m.now
	}
	expectErr(err, totp.Attempts >= users.MaxTOTPAttempts, mail.Limit)
	if totp.Attempts < users.MaxTOTPAttempts {
		totp.Attempts++
	}
}

// putUser models users.Put. Changing a user's role or password, or disabling the user, ends their sessions.
func (m *userModel) putUser(c users.Put, endSessions func(users.Principal, users.Digest)) {
	u, exists := m.byName[c.Name]
	if !exists {
		u.Created = m.now
	}
	if c.Hash != "" {
		u.PasswordSetAt = m.now
		m.removePasskeys(users.UserPrincipal(c.Name), users.Digest{})
	}
	if c.Disabled != nil {
		u.Disabled = *c.Disabled
	}
	if exists && (u.Role != c.Role || c.Hash != "" || u.Disabled) {
		endSessions(users.UserPrincipal(c.Name), users.Digest{})
	}
	u.Role = c.Role
	m.byName[c.Name] = u
}

// apply applies a user or session command to the model.
func (m *userModel) apply(index uint64, p proposal, r machine.Reply) {
	v := m
	endSessions := func(principal users.Principal, except users.Digest) {
		maps.DeleteFunc(v.sessions, func(d users.Digest, s users.Session) bool { return s.Principal == principal && d != except })
	}
	switch c := p.payload.(type) {
	case users.Put:
		expectErr(r.Err, !c.Role.Valid(), mail.Invalid)
		if c.Role.Valid() {
			m.putUser(c, endSessions)
		}
	case users.Remove:
		expectErr(r.Err, v.byName[c.Name].Role == "", mail.NotFound)
		if v.byName[c.Name].Role != "" {
			delete(v.byName, c.Name)
			delete(v.totp, users.UserPrincipal(c.Name))
			endSessions(users.UserPrincipal(c.Name), users.Digest{})
			v.removePasskeys(users.UserPrincipal(c.Name), users.Digest{})
		}
	case users.PutPasskey:
		v.putPasskey(c, r.Err)
	case users.RemovePasskey:
		expectErr(r.Err, v.removePasskeys(c.Principal, c.Digest) == 0, mail.NotFound)
	case users.AssignPartner:
		_, known := m.accounts[c.Login]
		expectErr(r.Err, !known || c.Partner != "" && v.byName[c.Partner].Role != users.Partner, mail.NotFound)
	case users.PutTOTP:
		if totp := v.totp[c.Principal]; c.Secret != "" && totp != nil && totp.OwnerCreated == c.OwnerCreated {
			expectErr(r.Err, true, mail.Exists)
			return
		}
		expectErr(r.Err, c.Secret == "" && v.totp[c.Principal] == nil, mail.NotFound)
		if delete(v.totp, c.Principal); c.Secret != "" {
			v.totp[c.Principal] = &users.TOTP{LastStep: c.Step, RecoveryCodes: c.RecoveryCodes, OwnerCreated: c.OwnerCreated}
		}
	case users.CountTOTPAttempt:
		m.countTOTPAttempt(c, r.Err)
	case users.ViewAccount:
		_, known := m.accounts[c.Login]
		s := v.sessions[c.Digest]
		expectErr(r.Err, !known || s.Principal == "" || s.Link || s.Expires <= m.now, mail.NotFound)
	case users.ViewMessage:
		expectErr(r.Err, c.By == "", mail.Invalid)
	case users.EndSessions:
		mustResult[int](r)
		if c.Principal != "" {
			endSessions(c.Principal, c.Digest)
		} else {
			delete(v.sessions, c.Digest)
		}
	case users.Expire:
		mustResult[int](r)
		maps.DeleteFunc(v.sessions, func(_ users.Digest, s users.Session) bool { return s.Expires <= m.now })
	case users.StartSession:
		m.startSession(c, r.Err)
	case machine.SendLoginLink:
		m.startSession(c.Start, r.Err)
		if r.Err == nil {
			m.spool.ignoreQuota = true
			m.spool.enqueue(index, spool.EnqueueFiltered{Enqueue: c.Notice}, p.body, r)
			m.spool.ignoreQuota = false
		}
	}
}

func (m *userModel) putPasskey(c users.PutPasskey, err error) {
	d := users.PasskeyDigest(c.ID)
	switch {
	case c.Name == "":
		expectErr(err, true, mail.Invalid)
	case m.passkeys[d] != nil:
		expectErr(err, true, mail.Exists)
	default:
		expectErr(err, false, 0)
		m.passkeys[d] = &users.Passkey{Principal: c.Principal, OwnerCreated: c.OwnerCreated}
	}
}

// removePasskeys deletes one of a principal's passkeys, or all of them if digest is zero, and returns how many it
// deleted.
func (m *userModel) removePasskeys(principal users.Principal, digest users.Digest) int {
	before := len(m.passkeys)
	maps.DeleteFunc(m.passkeys, func(d users.Digest, p *users.Passkey) bool {
		return p.Principal == principal && (digest == users.Digest{} || digest == d)
	})
	return before - len(m.passkeys)
}

// checkSessions compares the stored sessions and passkeys with the model.
func (m *userModel) checkSessions(node *replica) {
	var err error
	reader, n := (users.Reader{R: node.store}), 0
	for s := range reader.Sessions("", &err) {
		expected, exists := m.sessions[s.Digest]
		if !exists || expected.Principal != s.Principal || expected.Expires != s.Expires || expected.Link != s.Link {
			fail(0, "the session %x of %s never began, or has ended: %v", s.Digest[:2], s.Principal, expected)
		}
		n++
	}
	must(err)
	if n != len(m.sessions) {
		fail(0, "%d sessions are there of %d", n, len(m.sessions))
	}
	n = 0
	for p := range reader.Passkeys("", &err) {
		if expected := m.passkeys[p.Digest]; expected == nil || expected.Principal != p.Principal || expected.LastChallenge != p.LastChallenge {
			fail(0, "the passkey %x of %s was never added, or was removed: %v", p.Digest[:2], p.Principal, expected)
		}
		n++
	}
	must(err)
	if n != len(m.passkeys) {
		fail(0, "%d passkeys are there of %d", n, len(m.passkeys))
	}
}
