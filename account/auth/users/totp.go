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
	MaxTOTPAttempts     = 5
	initialLockout      = 15 * time.Minute
	maxLockoutDoublings = 4 // doublings: whoever has the password guesses five codes in four hours
	MaxRecoveryCodes    = 20
)

// consumeCode takes a code that was right, and refuses one that was used before.
func (t *TOTP) consumeCode(step uint64, recoveryCode Digest) error {
	switch {
	case recoveryCode != Digest{}:
		i := slices.Index(t.RecoveryCodes, recoveryCode)
		if i < 0 {
			return mail.Fail(mail.Denied, "this recovery code has already been used")
		}
		t.RecoveryCodes = slices.Delete(t.RecoveryCodes, i, i+1)
	case step == 0:
		return mail.Fail(mail.Denied, "a 2FA code is required")
	case step <= t.LastStep:
		return mail.Fail(mail.Denied, "this code has already been used; wait for the next one")
	default:
		t.LastStep = step
	}
	t.Attempts, t.FirstAttempt, t.Lockouts = 0, 0, 0
	return nil
}

// CountTOTPAttempt is said before a code is looked at, so that all nodes together allow so many.
type CountTOTPAttempt struct {
	Principal Principal `cbor:"1,keyasint"`
}

// NoResult implements command.WithoutResult.
func (CountTOTPAttempt) NoResult() {}

// Apply counts it; mail.Limit: it is one too many.
func (c CountTOTPAttempt) Apply(tx kv.Tx, now mail.Time) error {
	t, err := Reader{tx}.TOTP(c.Principal)
	if err != nil || t == nil {
		return err
	}
	lockout := initialLockout << t.Lockouts
	switch remaining := lockout - now.Sub(t.FirstAttempt); {
	case remaining <= 0 && t.Attempts >= MaxTOTPAttempts:
		t.Attempts, t.FirstAttempt, t.Lockouts = 0, now, min(t.Lockouts+1, maxLockoutDoublings)
	case remaining <= 0:
		t.Attempts, t.FirstAttempt = 0, now
	case t.Attempts >= MaxTOTPAttempts:
		return mail.Fail(mail.Limit, fmt.Sprintf("five codes were wrong; try again in %d minutes", (remaining+time.Minute-1)/time.Minute))
	}
	t.Attempts++
	return totpTable.Put(tx, totpKey(c.Principal), *t)
}

// PutTOTP gives somebody a second factor, or takes it.
type PutTOTP struct {
	Principal     Principal             `cbor:"1,keyasint"`
	Secret        credentials.Cleartext `cbor:"2,keyasint,omitempty"` // empty: he has none any more
	Step          uint64                `cbor:"3,keyasint,omitempty"` // of the code by which he has shown that it works
	RecoveryCodes []Digest              `cbor:"4,keyasint,omitempty"`
	OwnerCreated  mail.Time             `cbor:"5,keyasint,omitempty"`
	By            string                `cbor:"6,keyasint"`
	Reason        string                `cbor:"7,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (PutTOTP) NoResult() {}

// Apply does it; mail.NotFound: there is none to take. mail.Exists: he has one, whose spare codes somebody
// has written down.
func (c PutTOTP) Apply(tx kv.Tx, now mail.Time) error {
	if err := c.Principal.validate(); err != nil {
		return err
	}
	if c.Secret == "" {
		v, err := tx.Get(totpKey(c.Principal))
		if err == nil && v == nil {
			err = mail.Fail(mail.NotFound, string(c.Principal)+" does not have 2FA enabled")
		}
		if err != nil {
			return err
		}
		return tx.Delete(totpKey(c.Principal))
	}
	if len(c.Secret) < 16 || len(c.Secret) > 128 || len(c.RecoveryCodes) > MaxRecoveryCodes {
		return mail.Fail(mail.Invalid, "invalid 2FA secret or recovery codes")
	}
	t, err := Reader{tx}.TOTP(c.Principal)
	if err = ignoreUndecodable(err); err != nil {
		return err
	}
	if t != nil && t.OwnerCreated == c.OwnerCreated {
		return mail.Fail(mail.Exists, string(c.Principal)+" already has 2FA enabled")
	}
	return totpTable.Put(tx, totpKey(c.Principal), TOTP{Secret: c.Secret, LastStep: c.Step, RecoveryCodes: c.RecoveryCodes, EnabledAt: now, OwnerCreated: c.OwnerCreated})
}
