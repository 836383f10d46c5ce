package users

import (
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Put is the command that creates or updates a user. Empty fields are left unchanged. Changing the role or
// password, or disabling the user, ends the user's sessions.
type Put struct {
	Name     string       `cbor:"1,keyasint"`
	Role     Role         `cbor:"2,keyasint,omitempty"`
	Hash     pwhash.Hash  `cbor:"3,keyasint,omitempty"`
	Email    mail.Address `cbor:"4,keyasint,omitempty"`
	Disabled *bool        `cbor:"5,keyasint,omitempty"`
	By       string       `cbor:"6,keyasint"`
	Reason   string       `cbor:"7,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (Put) NoResult() {}

// Apply stores the user and returns the old and new records. old is nil for a new user.
func (c Put) Apply(tx kv.Tx, now mail.Time) (old, user *User, err error) {
	name, err := CheckName(c.Name)
	if err == nil && name != c.Name {
		err = mail.Failf(mail.Invalid, "%q is not in lower case", c.Name)
	}
	if err != nil {
		return nil, nil, err
	}
	if old, err = (Reader{tx}).User(name); err != nil && !mail.IsUndecodable(err) {
		return nil, nil, err
	}
	user = &User{Name: name, Created: now}
	if old != nil {
		copied := *old
		user = &copied
	} else if err := checkUserLimit(tx); err != nil {
		return nil, nil, err
	}
	if c.Role != "" {
		user.Role = c.Role
	}
	if !user.Role.Valid() {
		return nil, nil, mail.Failf(mail.Invalid, "user %s: invalid role %.40q; use operator, support, helpdesk or partner", name, user.Role)
	}
	if c.Hash != "" {
		if len(c.Hash) > pwhash.MaxHashBytes {
			return nil, nil, mail.Fail(mail.Invalid, "the password hash is too long")
		}
		user.Hash, user.PasswordSetAt = c.Hash, now
	}
	if c.Email != "" {
		user.Email = c.Email
	}
	if c.Disabled != nil {
		user.Disabled = *c.Disabled
	}
	user.By = c.By
	if old != nil && (user.Role != old.Role || user.Disabled || c.Hash != "") {
		if _, err := deleteSessions(tx, UserPrincipal(name), Digest{}); err != nil {
			return nil, nil, err
		}
	}
	return old, user, userTable.Put(tx, userKey(name), *user)
}

func checkUserLimit(tx kv.Tx) (err error) {
	n := 0
	for range tx.Scan([]byte(userPrefix), kv.PrefixEnd([]byte(userPrefix)), &err) {
		if n++; n >= MaxUsers {
			return mail.Failf(mail.Limit, "the limit of %d users has been reached", MaxUsers)
		}
	}
	return err
}

// Remove is the command that deletes a user along with their sessions, TOTP secret and passkeys.
type Remove struct {
	Name   string `cbor:"1,keyasint"`
	By     string `cbor:"2,keyasint"`
	Reason string `cbor:"3,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (Remove) NoResult() {}

// Apply deletes the user. It returns mail.NotFound if the user does not exist.
func (c Remove) Apply(tx kv.Tx) error {
	v, err := tx.Get(userKey(c.Name))
	if err == nil && v == nil {
		err = mail.Failf(mail.NotFound, "there is no user %.80q", c.Name)
	}
	if err == nil {
		err = PurgePrincipal(tx, UserPrincipal(c.Name))
	}
	if err != nil {
		return err
	}
	return tx.Delete(userKey(c.Name))
}

// PurgePrincipal deletes the sessions, TOTP secret and passkeys of a removed principal.
func PurgePrincipal(tx kv.Tx, principal Principal) error {
	if _, err := deleteSessions(tx, principal, Digest{}); err != nil {
		return err
	}
	if _, err := (RemovePasskey{Principal: principal}).Apply(tx); err != nil && mail.KindOf(err) != mail.NotFound {
		return err
	}
	return tx.Delete(totpKey(principal))
}
