package users

import (
	"fmt"
	"slices"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// How often a code may be tried.
const (
	MaxTries  = 5
	firstWait = 15 * time.Minute
	maxWaits  = 4 // doublings: whoever has the password guesses five codes in four hours
	MaxSpare  = 20
)

// use takes a code that was right, and refuses one that was used before.
func (f *Factor) use(step uint64, spare Digest) error {
	switch {
	case spare != Digest{}:
		i := slices.Index(f.Spare, spare)
		if i < 0 {
			return mail.Fail(mail.Denied, "this recovery code has already been used")
		}
		f.Spare = slices.Delete(f.Spare, i, i+1)
	case step == 0:
		return mail.Fail(mail.Denied, "a 2FA code is required")
	case step <= f.Step:
		return mail.Fail(mail.Denied, "this code has already been used; wait for the next one")
	default:
		f.Step = step
	}
	f.Tries, f.First, f.Waits = 0, 0, 0
	return nil
}

// Try is said before a code is looked at, so that all nodes together allow so many.
type Try struct {
	Who Who `cbor:"1,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Try) NoResult() {}

// Apply counts it; mail.Limit: it is one too many.
func (c Try) Apply(tx kv.Tx, now mail.Time) error {
	f, err := Reader{tx}.Factor(c.Who)
	if err != nil || f == nil {
		return err
	}
	wait := firstWait << f.Waits
	switch left := wait - now.Sub(f.First); {
	case left <= 0 && f.Tries >= MaxTries:
		f.Tries, f.First, f.Waits = 0, now, min(f.Waits+1, maxWaits)
	case left <= 0:
		f.Tries, f.First = 0, now
	case f.Tries >= MaxTries:
		return mail.Fail(mail.Limit, fmt.Sprintf("five codes were wrong; try again in %d minutes", (left+time.Minute-1)/time.Minute))
	}
	f.Tries++
	return factorTable.Put(tx, factorKey(c.Who), *f)
}

// PutFactor gives somebody a second factor, or takes it.
type PutFactor struct {
	Who    Who               `cbor:"1,keyasint"`
	Secret credentials.Clear `cbor:"2,keyasint,omitempty"` // empty: he has none any more
	Step   uint64            `cbor:"3,keyasint,omitempty"` // of the code by which he has shown that it works
	Spare  []Digest          `cbor:"4,keyasint,omitempty"`
	Of     mail.Time         `cbor:"5,keyasint,omitempty"`
	By     string            `cbor:"6,keyasint"`
	Reason string            `cbor:"7,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (PutFactor) NoResult() {}

// Apply does it; mail.NotFound: there is none to take. mail.Exists: he has one, whose spare codes somebody
// has written down.
func (c PutFactor) Apply(tx kv.Tx, now mail.Time) error {
	if err := c.Who.check(); err != nil {
		return err
	}
	if c.Secret == "" {
		v, err := tx.Get(factorKey(c.Who))
		if err == nil && v == nil {
			err = mail.Fail(mail.NotFound, string(c.Who)+" does not have 2FA enabled")
		}
		if err != nil {
			return err
		}
		return tx.Delete(factorKey(c.Who))
	}
	if len(c.Secret) < 16 || len(c.Secret) > 128 || len(c.Spare) > MaxSpare {
		return mail.Fail(mail.Invalid, "invalid 2FA secret or recovery codes")
	}
	f, err := Reader{tx}.Factor(c.Who)
	if err = unlessBroken(err); err != nil {
		return err
	}
	if f != nil && f.Of == c.Of {
		return mail.Fail(mail.Exists, string(c.Who)+" already has 2FA enabled")
	}
	return factorTable.Put(tx, factorKey(c.Who), Factor{Secret: c.Secret, Step: c.Step, Spare: c.Spare, Set: now, Of: c.Of})
}
