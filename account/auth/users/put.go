package users

import (
	"fmt"

	"bsmtpd/account/auth/pwhash"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Put adds or changes a person. Fields that are empty stay as they are. Another role or password, and
// being closed, end his sessions.
type Put struct {
	Name   string       `cbor:"1,keyasint"`
	Role   Role         `cbor:"2,keyasint,omitempty"`
	Hash   pwhash.Hash  `cbor:"3,keyasint,omitempty"`
	Mail   mail.Address `cbor:"4,keyasint,omitempty"`
	Closed *bool        `cbor:"5,keyasint,omitempty"`
	By     string       `cbor:"6,keyasint"`
	Reason string       `cbor:"7,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (Put) NoResult() {}

// Apply does it, and gives the person before and after; was is nil for a new one.
func (c Put) Apply(tx kv.Tx, now mail.Time) (was, is *Person, err error) {
	name, err := CheckName(c.Name)
	if err == nil && name != c.Name {
		err = mail.Fail(mail.Invalid, fmt.Sprintf("%q is not in lower case", c.Name))
	}
	if err != nil {
		return nil, nil, err
	}
	if was, err = (Reader{tx}).Person(name); err != nil && kv.IsDamage(err) || err != nil && mail.KindOf(err) != mail.Broken {
		return nil, nil, err
	}
	is = &Person{Name: name, Made: now}
	if was != nil {
		copied := *was
		is = &copied
	} else if err := room(tx); err != nil {
		return nil, nil, err
	}
	if c.Role != "" {
		is.Role = c.Role
	}
	if !is.Role.Valid() {
		return nil, nil, mail.Fail(mail.Invalid, fmt.Sprintf("user %s: invalid role %.40q; use operator, helpdesk or partner", name, is.Role))
	}
	if c.Hash != "" {
		if len(c.Hash) > pwhash.MaxHash {
			return nil, nil, mail.Fail(mail.Invalid, "the password hash is too long")
		}
		is.Hash, is.Set = c.Hash, now
	}
	if c.Mail != "" {
		is.Mail = c.Mail
	}
	if c.Closed != nil {
		is.Closed = *c.Closed
	}
	is.By = c.By
	if was != nil && (is.Role != was.Role || is.Closed || c.Hash != "") {
		if _, err := leave(tx, PersonOf(name), Digest{}); err != nil {
			return nil, nil, err
		}
	}
	return was, is, userTable.Put(tx, personKey(name), *is)
}

func room(tx kv.Tx) (err error) {
	n := 0
	for range tx.Scan([]byte(personRows), kv.PrefixEnd([]byte(personRows)), &err) {
		if n++; n >= MaxPeople {
			return mail.Fail(mail.Limit, fmt.Sprintf("the limit of %d users has been reached", MaxPeople))
		}
	}
	return err
}

// Remove takes a person away, with his sessions, his second factor and his passkeys.
type Remove struct {
	Name   string `cbor:"1,keyasint"`
	By     string `cbor:"2,keyasint"`
	Reason string `cbor:"3,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (Remove) NoResult() {}

// Apply does it; mail.NotFound: there is none.
func (c Remove) Apply(tx kv.Tx) error {
	v, err := tx.Get(personKey(c.Name))
	if err == nil && v == nil {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("there is no user %.80q", c.Name))
	}
	if err == nil {
		err = Forget(tx, PersonOf(c.Name))
	}
	if err != nil {
		return err
	}
	return tx.Delete(personKey(c.Name))
}

// Forget removes what is kept of somebody who has gone: his sessions, his second factor and his passkeys.
func Forget(tx kv.Tx, w Who) error {
	if _, err := leave(tx, w, Digest{}); err != nil {
		return err
	}
	if _, err := (RemovePasskey{Who: w}).Apply(tx); err != nil && mail.KindOf(err) != mail.NotFound {
		return err
	}
	return tx.Delete(factorKey(w))
}
