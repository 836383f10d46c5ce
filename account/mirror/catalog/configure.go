package catalog

import (
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Configure is the command that enables, changes or disables a mirror.
type Configure struct {
	Login     mail.Login    `cbor:"1,keyasint"`
	Domain    mail.Domain   `cbor:"2,keyasint"`
	Retention time.Duration `cbor:"3,keyasint,omitempty"` // 0 to leave unchanged; a new mirror defaults to FreeRetention
	Key       *Key          `cbor:"4,keyasint,omitempty"` // key for a new password; nil to leave unchanged
	Disable   bool          `cbor:"5,keyasint,omitempty"`

	// Destroy confirms that revoking the key may delete the existing copies.
	Destroy bool   `cbor:"6,keyasint,omitempty"`
	By      string `cbor:"7,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Configure) NoResult() {}

// maxKeyBytes limits each of Key.Public and Key.Wrapped.
const maxKeyBytes = 4 << 10

// Check returns an error if c cannot be applied now. old is the current mirror, or nil if there is none.
func (c *Configure) Check(r Reader) (old *Mirror, err error) {
	old, err = r.Mirror(c.Login, c.Domain)
	revokesKey := c.Disable || c.Key != nil
	switch {
	case mail.IsUndecodable(err) && revokesKey: // disabling or rekeying repairs a corrupt record
		return nil, nil
	case err != nil:
		return nil, err
	case c.Retention != 0 && (c.Retention < MinRetention || c.Retention > MaxRetention || c.Retention%time.Hour != 0):
		return nil, mail.InvalidField("keep", "invalid retention %s; use whole hours or days, at least 1h", c.Retention)
	case old == nil && c.Disable:
		return nil, NoMirrorError(c.Domain)
	case old == nil && c.Key == nil:
		return nil, mail.InvalidField("password", "%s has no mirror yet, so a password is required", c.Domain)
	case old == nil || !revokesKey || c.Destroy:
		return old, nil
	}
	s, err := r.State(old.Ref())
	if err == nil && s.Copies > 0 {
		err = mail.Failf(mail.Conflict, "this permanently deletes the mirrored copies of %s (%d); confirm with --destroy", c.Domain, s.Copies).
			WithCode(mail.CodeConfirmationRequired)
	}
	return old, err
}

// Apply changes the mirror and returns its old and new records. Each is nil if there is no mirror at that point.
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

// NoMirrorError returns the mail.NotFound error for a domain without a mirror.
func NoMirrorError(domain mail.Domain) error {
	return mail.Failf(mail.NotFound, "%s has no mirror", domain)
}

// DeleteMirror deletes a domain's mirror, if it has one, and revokes its key.
func DeleteMirror(tx kv.Tx, now mail.Time, login mail.Login, domain mail.Domain) (existed bool, err error) {
	m, err := Reader{tx}.Mirror(login, domain)
	switch {
	case mail.IsUndecodable(err): // nodes destroy the orphaned key, and the copies expire normally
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

// currentState returns the state of a domain's mirror, or mail.NotFound if ref is not its current key.
func currentState(r Reader, ref KeyRef, domain mail.Domain) (State, error) {
	m, err := r.Mirror(ref.Login, domain)
	if err != nil {
		return State{}, err
	}
	if m == nil || m.Key.ID != ref.Key {
		return State{}, mail.Failf(mail.NotFound, "the mirror of %s was disabled, or its password has changed", domain)
	}
	return r.State(ref)
}
