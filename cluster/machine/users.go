package machine

import (
	"cmp"
	"strings"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/inbox"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func putUser(tx *txn, c users.Put) error {
	old, updated, err := c.Apply(tx.Tx, tx.Now)
	if err != nil {
		return err
	}
	if c.Hash != "" {
		if err := tx.resetPasskeys(users.UserPrincipal(c.Name), c.By); err != nil {
			return err
		}
	}
	if old != nil && old.Role == users.Partner && updated.Role != users.Partner {
		if err := revokePartner(tx, c.Name, c.By); err != nil {
			return err
		}
	}
	rec := directory.AuditRecord{By: c.By, Action: "person set", Object: string(users.UserPrincipal(c.Name)), Before: userJSON(old), After: userJSON(updated)}
	if old == nil {
		rec.Action = "person add"
	}
	if rec.Reason = c.Reason; c.Hash != "" {
		rec.Reason = strings.TrimSuffix(tx.Wording("password set: ", "a new password: ")+c.Reason, ": ")
	}
	return tx.writeAudit(rec)
}

func userJSON(u *users.User) string {
	if u == nil {
		return ""
	}
	f := map[string]any{"role": u.Role}
	if u.Email != "" {
		f["mail"] = u.Email
	}
	if u.Disabled {
		f["closed"] = true
	}
	return auditJSON(f)
}

func removeUser(tx *txn, c users.Remove) error {
	if err := c.Apply(tx.Tx); err != nil {
		return err
	}
	if err := revokePartner(tx, c.Name, c.By); err != nil {
		return err
	}
	return tx.audit(c.By, "person remove", string(users.UserPrincipal(c.Name)), "", c.Reason)
}

// startSession starts a portal session. Sessions of named and OIDC users are audited, because these users can see
// data other than their own.
func startSession(tx *txn, c users.StartSession) error {
	if login := c.Session.Principal.Account(); login != "" {
		created, err := tx.accountCreated(login)
		if err == nil && (created == 0 || created != c.Session.OwnerCreated) {
			err = mail.Failf(mail.Denied, "account %s no longer exists", login)
		}
		if err != nil {
			return err
		}
	}
	if err := c.Apply(tx.Tx, tx.Now); err != nil {
		return err
	}
	principal := c.Session.Principal
	if principal.User() == "" && principal.OIDCDigest() == "" {
		return nil
	}
	by := string(principal)
	if principal.OIDCDigest() != "" {
		by = principal.AuditName(c.Session.Name)
	}
	attrs := map[string]any{"from": c.Session.ClientAddr}
	if c.Passkey != (users.Digest{}) {
		attrs["passkey"] = true
	}
	return tx.audit(by, "person enter", string(principal), auditJSON(attrs), "")
}

// SendLoginLink is the command that creates a login link and queues the notice that contains it.
type SendLoginLink struct {
	Start  users.StartSession `cbor:"1,keyasint"`
	Notice spool.Enqueue      `cbor:"2,keyasint"`
}

func (c SendLoginLink) notice() (notice, error) {
	if !c.Start.Session.Link || c.Notice.SettlesDSN != nil {
		return notice{}, mail.Fail(mail.Invalid, "an invitation needs a link, and cannot settle a pending DSN")
	}
	return notice{message: c.Notice, required: true}, nil
}

func (c SendLoginLink) record(tx *txn) (send bool, err error) {
	return true, c.Start.Apply(tx.Tx, tx.Now)
}

// endInactiveAccountSessions deletes the sessions and login links of disabled accounts and their user mailboxes, and of
// removed mailboxes, so that enabling them again does not revive these.
func endInactiveAccountSessions(tx *txn, c directory.PutAccounts, results []directory.PutResult) error {
	if !tx.Since(15) {
		return nil
	}
	for i, p := range results {
		if p.Err() != nil {
			continue
		}
		if item := &c.Items[i].Account; item.Inactive == "" && item.Removed == 0 {
			continue
		}
		var logins []mail.Login
		a, err := directory.CheckAccount(c.Items[i].Account) // normalizes the login
		if err == nil && (a.Inactive != "" || a.Removed != 0) {
			logins, err = tx.directory().LoginsOf(a.Login)
		}
		if err = cmp.Or(err, endAccountAccess(tx, logins)); err != nil {
			return err
		}
	}
	return nil
}

// endAccountAccess deletes the sessions, login links and emergency inbox links of accounts.
func endAccountAccess(tx *txn, logins []mail.Login) error {
	for _, login := range logins {
		if _, err := (users.EndSessions{Principal: users.AccountPrincipal(login)}).Apply(tx.Tx); err != nil {
			return err
		}
		if err := tx.endInboxLinks(login, nil); err != nil {
			return err
		}
	}
	return nil
}

// endSessions ends portal sessions and returns their number. It writes an audit record if they are ended by someone
// other than their owner.
func endSessions(tx *txn, c users.EndSessions) (int, error) {
	principal := c.Principal
	if principal == "" {
		s, err := users.Reader{R: tx.Tx}.Session(c.Digest)
		if err != nil {
			return 0, err
		}
		if s != nil {
			principal = s.Principal
		}
	}
	n, err := c.Apply(tx.Tx)
	if err != nil || n == 0 || c.By == "" || c.By == string(principal) {
		return n, err
	}
	return n, tx.audit(c.By, "person leave", string(principal), "", "")
}

func viewAccount(tx *txn, c users.ViewAccount) error {
	if created, err := tx.accountCreated(c.Login); err != nil || created == 0 {
		if err == nil {
			err = mail.Failf(mail.NotFound, "there is no account %s", c.Login)
		}
		return err
	}
	isNew, err := c.Apply(tx.Tx, tx.Now)
	if err != nil || !isNew {
		return err
	}
	return tx.audit(c.By, "account view", string(users.AccountPrincipal(c.Login)), "", c.Reason)
}

// viewMessage writes an audit record when a user reads a customer's message.
func viewMessage(tx *txn, c users.ViewMessage) error {
	if err := c.Check(); err != nil {
		return err
	}
	part := "text"
	if c.HeaderOnly {
		part = "header"
	}
	return tx.audit(c.By, "message open", c.Message, auditJSON(map[string]any{"part": part}), "")
}

func putTOTP(tx *txn, c users.PutTOTP) error {
	if err := c.Apply(tx.Tx, tx.Now); err != nil {
		return err
	}
	action := "factor set"
	if c.Secret == "" {
		action = "factor remove"
	}
	return tx.audit(c.By, action, string(c.Principal), "", c.Reason)
}

func putPasskey(tx *txn, c users.PutPasskey) error {
	if login := c.Principal.Account(); login != "" {
		if created, err := tx.accountCreated(login); err != nil || created == 0 || created != c.OwnerCreated {
			return cmp.Or(err, error(mail.Failf(mail.Denied, "account %s no longer exists", login)))
		}
	}
	if c.PasswordSetAt != nil {
		setAt, err := tx.passwordSetAt(c.Principal, c.OwnerCreated)
		if err != nil {
			return err
		}
		if setAt != *c.PasswordSetAt {
			return mail.Fail(mail.Denied, "the password has just been changed; log in again")
		}
	}
	if err := c.Apply(tx.Tx, tx.Now); err != nil {
		return err
	}
	return tx.audit(c.By, "passkey add", string(c.Principal), c.Name, "")
}

// passwordSetAt returns when the password of a user or account was set, or 0 if there is none.
func (tx *txn) passwordSetAt(principal users.Principal, ownerCreated mail.Time) (mail.Time, error) {
	if login := principal.Account(); login != "" {
		return credentials.Reader{R: tx.Tx}.PasswordSetAt(login, ownerCreated)
	}
	user, err := users.Reader{R: tx.Tx}.User(principal.User())
	if user == nil {
		return 0, err
	}
	return user.PasswordSetAt, err
}

// resetPasskeys removes a principal's passkeys if someone else has set or removed their password. An intruder who knew
// the old password may have added one.
func (tx *txn) resetPasskeys(principal users.Principal, by string) error {
	if !tx.Since(users.ResetVersion) || by == string(principal) {
		return nil
	}
	err := removePasskey(tx, users.RemovePasskey{Principal: principal, By: by})
	if mail.KindOf(err) == mail.NotFound {
		return nil
	}
	return err
}

func removePasskey(tx *txn, c users.RemovePasskey) error {
	names, err := c.Apply(tx.Tx)
	if err != nil {
		return err
	}
	return tx.writeAudit(directory.AuditRecord{By: c.By, Action: "passkey remove", Object: string(c.Principal), Before: strings.Join(names, "\n"), Reason: c.Reason})
}

func assignPartner(tx *txn, c users.AssignPartner) error {
	created, err := tx.accountCreated(c.Login)
	if err == nil && created == 0 {
		err = mail.Failf(mail.NotFound, "there is no account %s", c.Login)
	}
	if err != nil {
		return err
	}
	old, err := c.Apply(tx.Tx, tx.Now, created)
	if err != nil || old == c.Partner {
		return err
	}
	if err := revokeAccess(tx, old, c.By, c.Login); err != nil {
		return err
	}
	return tx.writeAudit(directory.AuditRecord{By: c.By, Action: "account partner", Object: string(users.AccountPrincipal(c.Login)), Before: old, After: c.Partner})
}

func expireSessions(tx *txn, c users.Expire) (int, error) {
	sessions, err := c.Apply(tx.Tx, tx.Now, tx.accountCreated)
	if err != nil || !tx.Since(inbox.Version) {
		return sessions, err
	}
	links, err := inbox.Expire(tx.Tx, tx.Now, c.Limit)
	return sessions + links, err
}

// accountCreated returns the creation time of an account, or 0 if the account does not exist. It returns a
// mail.Broken error if the account's record does not decode.
func (tx *txn) accountCreated(login mail.Login) (mail.Time, error) {
	a, err := directory.Reader{R: tx.Tx}.Account(login)
	switch {
	case mail.IsUndecodable(err):
		return 0, mail.Fail(mail.Broken, err.Error())
	case err != nil || a == nil:
		return 0, err
	}
	return a.Created, nil
}
