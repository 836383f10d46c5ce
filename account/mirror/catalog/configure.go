package catalog

import (
	"fmt"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Configure switches a mirror on or off, or changes it.
type Configure struct {
	Login     mail.Login    `cbor:"1,keyasint"`
	Domain    mail.Domain   `cbor:"2,keyasint"`
	Retention time.Duration `cbor:"3,keyasint,omitempty"` // 0: as it is, and Free at first
	Key       *Key          `cbor:"4,keyasint,omitempty"` // of a new password; nil: as it is
	Disable   bool          `cbor:"5,keyasint,omitempty"`

	// Destroy: whoever asks knows that the copies go with the key.
	Destroy bool   `cbor:"6,keyasint,omitempty"`
	By      string `cbor:"7,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Configure) NoResult() {}

// maxKeyBytes bounds each half of a key.
const maxKeyBytes = 4 << 10

// Check says why c cannot be done now. was is the mirror as it is; nil: there is none.
func (c *Configure) Check(r Reader) (old *Mirror, err error) {
	old, err = r.Mirror(c.Login, c.Domain)
	revokesKey := c.Disable || c.Key != nil
	switch {
	case isUndecodable(err) && revokesKey: // that is how it is mended
		return nil, nil
	case err != nil:
		return nil, err
	case c.Retention != 0 && (c.Retention < MinRetention || c.Retention > MaxRetention || c.Retention%time.Hour != 0):
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("keep: invalid retention %s; use whole hours or days, at least 1h", c.Retention))
	case old == nil && c.Disable:
		return nil, NoMirrorError(c.Domain)
	case old == nil && c.Key == nil:
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("password: %s has no mirror yet, so a password is required", c.Domain))
	case old == nil || !revokesKey || c.Destroy:
		return old, nil
	}
	s, err := r.State(old.Ref())
	if err == nil && s.Copies > 0 {
		err = mail.Fail(mail.Conflict, fmt.Sprintf("this permanently deletes the mirrored copies of %s (%d); confirm with --destroy", c.Domain, s.Copies))
	}
	return old, err
}

// Apply does it, and gives the mirror as it was and as it is; nil: none.
func (c Configure) Apply(tx kv.Tx, now mail.Time) (old, updated *Mirror, err error) {
	if k := c.Key; k != nil && (c.Disable || k.ID == 0 || k.Public == "" || len(k.Wrapped) == 0 || len(k.Public) > maxKeyBytes || len(k.Wrapped) > maxKeyBytes) {
		return nil, nil, mail.Fail(mail.Invalid, "invalid mirror key")
	}
	if old, err = c.Check(Reader{tx}); err != nil {
		return nil, nil, err
	}
	if c.Disable {
		_, err := DeleteMirror(tx, now, c.Login, c.Domain)
		return old, nil, err
	}
	updated = &Mirror{Login: c.Login, Domain: c.Domain, Retention: FreeRetention}
	if old != nil {
		*updated = *old
	}
	if c.Retention != 0 {
		updated.Retention = c.Retention
	}
	if c.Key != nil && c.Key.ID != updated.Key.ID {
		if _, err := DeleteMirror(tx, now, c.Login, c.Domain); err != nil {
			return nil, nil, err
		}
		updated.Key, updated.Since = *c.Key, now
	}
	return old, updated, tx.Set(mirrorKey(c.Login, c.Domain), kv.Encode(updated))
}

// NoMirrorError is the error for a domain without a mirror.
func NoMirrorError(domain mail.Domain) error {
	return mail.Fail(mail.NotFound, fmt.Sprintf("%s has no mirror", domain))
}

// DeleteMirror ends the mirror of a domain, if it had one: its key is doomed.
func DeleteMirror(tx kv.Tx, now mail.Time, login mail.Login, domain mail.Domain) (existed bool, err error) {
	m, err := Reader{tx}.Mirror(login, domain)
	switch {
	case isUndecodable(err): // nodes destroy a key that no row names, and copies have their ends
		return true, tx.Delete(mirrorKey(login, domain))
	case err != nil || m == nil:
		return false, err
	}
	if err := tx.Set(m.Ref().recordKey(revokedPrefix), kv.Encode(RevokedKey{Domain: domain, At: now})); err != nil {
		return false, err
	}
	if err := tx.Delete(m.Ref().recordKey(statePrefix)); err != nil {
		return false, err
	}
	return true, tx.Delete(mirrorKey(login, domain))
}

// currentState is the state of a domain's mirror if that has this key; else an error of Kind NotFound.
func currentState(r Reader, ref KeyRef, domain mail.Domain) (State, error) {
	m, err := r.Mirror(ref.Login, domain)
	if err != nil {
		return State{}, err
	}
	if m == nil || m.Key.ID != ref.Key {
		return State{}, mail.Fail(mail.NotFound, fmt.Sprintf("the mirror of %s was disabled, or its password has changed", domain))
	}
	return r.State(ref)
}
