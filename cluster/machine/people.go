package machine

import (
	"cmp"
	"fmt"
	"strings"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func putPerson(m *moves, c users.Put) error {
	was, is, err := c.Apply(m.Tx, m.Now)
	if err != nil {
		return err
	}
	if was != nil && was.Role == users.Partner && is.Role != users.Partner {
		if err := revokePartner(m, c.Name, c.By); err != nil {
			return err
		}
	}
	rec := directory.AuditRecord{By: c.By, Action: "person set", Object: string(users.UserPrincipal(c.Name)), Before: notedPerson(was), After: notedPerson(is)}
	if was == nil {
		rec.Action = "person add"
	}
	if rec.Reason = c.Reason; c.Hash != "" {
		rec.Reason = strings.TrimSuffix(m.Wording("password set: ", "a new password: ")+c.Reason, ": ")
	}
	return m.note(rec)
}

func notedPerson(p *users.User) string {
	if p == nil {
		return ""
	}
	f := map[string]any{"role": p.Role}
	if p.Email != "" {
		f["mail"] = p.Email
	}
	if p.Disabled {
		f["closed"] = true
	}
	return noted(f)
}

func removePerson(m *moves, c users.Remove) error {
	if err := c.Apply(m.Tx); err != nil {
		return err
	}
	if err := revokePartner(m, c.Name, c.By); err != nil {
		return err
	}
	return m.audit(c.By, "person remove", string(users.UserPrincipal(c.Name)), "", c.Reason)
}

// applyEnter begins a session. Those of people who see more than their own leave a line in the audit.
func applyEnter(m *moves, c users.StartSession) error {
	if of := c.Session.Principal.Account(); of != "" {
		is, err := m.made(of)
		if err == nil && (is == 0 || is != c.Session.OwnerCreated) {
			err = mail.Fail(mail.Denied, fmt.Sprintf("account %s no longer exists", of))
		}
		if err != nil {
			return err
		}
	}
	if err := c.Apply(m.Tx, m.Now); err != nil {
		return err
	}
	who := c.Session.Principal
	if who.User() == "" && who.OIDCDigest() == "" {
		return nil
	}
	by := string(who)
	if who.OIDCDigest() != "" {
		by = who.AuditName(c.Session.Name)
	}
	how := map[string]any{"from": c.Session.ClientAddr}
	if c.Passkey != (users.Digest{}) {
		how["passkey"] = true
	}
	return m.audit(by, "person enter", string(who), noted(how), "")
}

// Invite sends somebody a link by which he can log in.
type Invite struct {
	Enter  users.StartSession `cbor:"1,keyasint"`
	Letter spool.Enqueue      `cbor:"2,keyasint"`
}

// Since returns the protocol version that the command's fields need, or 0 if any will do.
func (c Invite) Since() int { return c.Enter.Since() }

func (c Invite) notice() (notice, error) {
	if !c.Enter.Session.Link || c.Letter.SettlesDSN != nil {
		return notice{}, mail.Fail(mail.Invalid, "an invitation needs a link, and cannot settle a pending DSN")
	}
	return notice{message: c.Letter, required: true}, nil
}

func (c Invite) record(m *moves) (send bool, err error) {
	return true, c.Enter.Apply(m.Tx, m.Now)
}

// endClosedSessions deletes the sessions and login links of closed accounts, so that reopening does not revive them.
func endClosedSessions(m *moves, c directory.PutAccounts, puts []directory.PutResult) error {
	if !m.Since(15) {
		return nil
	}
	for i, p := range puts {
		if p.Err() != nil || c.Items[i].Account.Inactive == "" {
			continue
		}
		a, err := directory.CheckAccount(c.Items[i].Account) // normalizes the login
		if err == nil && a.Inactive != "" {
			_, err = users.EndSessions{Principal: users.AccountPrincipal(a.Login)}.Apply(m.Tx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// applyLeave ends sessions. Those that somebody else has ended leave a line in the audit.
func applyLeave(m *moves, c users.EndSessions) (int, error) {
	who := c.Principal
	if who == "" {
		s, err := users.Reader{R: m.Tx}.Session(c.Digest)
		if err != nil {
			return 0, err
		}
		if s != nil {
			who = s.Principal
		}
	}
	n, err := c.Apply(m.Tx)
	if err != nil || n == 0 || c.By == "" || c.By == string(who) {
		return n, err
	}
	return n, m.audit(c.By, "person leave", string(who), "", "")
}

func applyLook(m *moves, c users.ViewAccount) error {
	if is, err := m.made(c.Login); err != nil || is == 0 {
		if err == nil {
			err = mail.Fail(mail.NotFound, fmt.Sprintf("there is no account %s", c.Login))
		}
		return err
	}
	news, err := c.Apply(m.Tx, m.Now)
	if err != nil || !news {
		return err
	}
	return m.audit(c.By, "account view", string(users.AccountPrincipal(c.Login)), "", c.Reason)
}

// applyOpen leaves a line in the audit for who reads a customer's message.
func applyOpen(m *moves, c users.ViewMessage) error {
	if err := c.Check(); err != nil {
		return err
	}
	what := "text"
	if c.HeaderOnly {
		what = "header"
	}
	return m.audit(c.By, "message open", c.Message, noted(map[string]any{"part": what}), "")
}

func putFactor(m *moves, c users.PutTOTP) error {
	if err := c.Apply(m.Tx, m.Now); err != nil {
		return err
	}
	action := "factor set"
	if c.Secret == "" {
		action = "factor remove"
	}
	return m.audit(c.By, action, string(c.Principal), "", c.Reason)
}

func putPasskey(m *moves, c users.PutPasskey) error {
	if of := c.Principal.Account(); of != "" {
		if is, err := m.made(of); err != nil || is == 0 || is != c.OwnerCreated {
			return cmp.Or(err, error(mail.Fail(mail.Denied, fmt.Sprintf("account %s no longer exists", of))))
		}
	}
	if err := c.Apply(m.Tx, m.Now); err != nil {
		return err
	}
	return m.audit(c.By, "passkey add", string(c.Principal), c.Name, "")
}

func removePasskey(m *moves, c users.RemovePasskey) error {
	names, err := c.Apply(m.Tx)
	if err != nil {
		return err
	}
	return m.note(directory.AuditRecord{By: c.By, Action: "passkey remove", Object: string(c.Principal), Before: strings.Join(names, "\n"), Reason: c.Reason})
}

func applyBring(m *moves, c users.AssignPartner) error {
	of, err := m.made(c.Login)
	if err == nil && of == 0 {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("there is no account %s", c.Login))
	}
	if err != nil {
		return err
	}
	was, err := c.Apply(m.Tx, m.Now, of)
	if err != nil || was == c.Partner {
		return err
	}
	if err := revokeAccess(m, was, c.By, c.Login); err != nil {
		return err
	}
	return m.note(directory.AuditRecord{By: c.By, Action: "account partner", Object: string(users.AccountPrincipal(c.Login)), Before: was, After: c.Partner})
}

func expirePeople(m *moves, c users.Expire) (int, error) { return c.Apply(m.Tx, m.Now, m.made) }

// made is when an account was made; 0: there is none. A row that does not decode is one of any time.
func (m *moves) made(login mail.Login) (mail.Time, error) {
	a, err := directory.Reader{R: m.Tx}.Account(login)
	switch {
	case err != nil && mail.KindOf(err) == mail.Broken && !kv.IsDamage(err):
		return 0, mail.Fail(mail.Broken, err.Error())
	case err != nil || a == nil:
		return 0, err
	}
	return a.Created, nil
}
