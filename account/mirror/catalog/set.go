package catalog

import (
	"fmt"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Set switches a mirror on or off, or changes it.
type Set struct {
	Login  mail.Login    `cbor:"1,keyasint"`
	Domain mail.Domain   `cbor:"2,keyasint"`
	Keep   time.Duration `cbor:"3,keyasint,omitempty"` // 0: as it is, and Free at first
	Key    *Key          `cbor:"4,keyasint,omitempty"` // of a new password; nil: as it is
	Off    bool          `cbor:"5,keyasint,omitempty"`

	// Destroy: whoever asks knows that the copies go with the key.
	Destroy bool   `cbor:"6,keyasint,omitempty"`
	By      string `cbor:"7,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Set) NoResult() {}

// maxKeyBytes bounds each half of a key.
const maxKeyBytes = 4 << 10

// Check says why c cannot be done now. was is the mirror as it is; nil: there is none.
func (c *Set) Check(r Reader) (was *Mirror, err error) {
	was, err = r.Mirror(c.Login, c.Domain)
	ends := c.Off || c.Key != nil
	switch {
	case undecodable(err) && ends: // that is how it is mended
		return nil, nil
	case err != nil:
		return nil, err
	case c.Keep != 0 && (c.Keep < MinKeep || c.Keep > MaxKeep || c.Keep%time.Hour != 0):
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("keep: invalid retention %s; use whole hours or days, at least 1h", c.Keep))
	case was == nil && c.Off:
		return nil, None(c.Domain)
	case was == nil && c.Key == nil:
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("password: %s has no mirror yet, so a password is required", c.Domain))
	case was == nil || !ends || c.Destroy:
		return was, nil
	}
	s, err := r.State(was.Ref())
	if err == nil && s.Copies > 0 {
		err = mail.Fail(mail.Conflict, fmt.Sprintf("this permanently deletes the mirrored copies of %s (%d); confirm with --destroy", c.Domain, s.Copies))
	}
	return was, err
}

// Apply does it, and gives the mirror as it was and as it is; nil: none.
func (c Set) Apply(tx kv.Tx, now mail.Time) (was, is *Mirror, err error) {
	if k := c.Key; k != nil && (c.Off || k.ID == 0 || k.Public == "" || len(k.Wrapped) == 0 || len(k.Public) > maxKeyBytes || len(k.Wrapped) > maxKeyBytes) {
		return nil, nil, mail.Fail(mail.Invalid, "invalid mirror key")
	}
	if was, err = c.Check(Reader{tx}); err != nil {
		return nil, nil, err
	}
	if c.Off {
		_, err := LeaveDomain(tx, now, c.Login, c.Domain)
		return was, nil, err
	}
	is = &Mirror{Login: c.Login, Domain: c.Domain, Keep: Free}
	if was != nil {
		*is = *was
	}
	if c.Keep != 0 {
		is.Keep = c.Keep
	}
	if c.Key != nil && c.Key.ID != is.Key.ID {
		if _, err := LeaveDomain(tx, now, c.Login, c.Domain); err != nil {
			return nil, nil, err
		}
		is.Key, is.Since = *c.Key, now
	}
	return was, is, tx.Set(mirrorKey(c.Login, c.Domain), kv.Encode(is))
}

// None is the error for a domain without a mirror.
func None(domain mail.Domain) error {
	return mail.Fail(mail.NotFound, fmt.Sprintf("%s has no mirror", domain))
}

// LeaveDomain ends the mirror of a domain, if it had one: its key is doomed.
func LeaveDomain(tx kv.Tx, now mail.Time, login mail.Login, domain mail.Domain) (had bool, err error) {
	m, err := Reader{tx}.Mirror(login, domain)
	switch {
	case undecodable(err): // nodes destroy a key that no row names, and copies have their ends
		return true, tx.Delete(mirrorKey(login, domain))
	case err != nil || m == nil:
		return false, err
	}
	if err := tx.Set(m.Ref().row(doomedRows), kv.Encode(Doomed{Domain: domain, At: now})); err != nil {
		return false, err
	}
	if err := tx.Delete(m.Ref().row(stateRows)); err != nil {
		return false, err
	}
	return true, tx.Delete(mirrorKey(login, domain))
}

// current is the state of a domain's mirror if that has this key; else an error of Kind NotFound.
func current(r Reader, of Ref, domain mail.Domain) (State, error) {
	m, err := r.Mirror(of.Login, domain)
	if err != nil {
		return State{}, err
	}
	if m == nil || m.Key.ID != of.Key {
		return State{}, mail.Fail(mail.NotFound, fmt.Sprintf("the mirror of %s was disabled, or its password has changed", domain))
	}
	return r.State(of)
}
