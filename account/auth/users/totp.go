package users

import (
	"slices"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Limits on TOTP attempts and recovery codes.
const (
	MaxTOTPAttempts     = 5
	initialLockout      = 15 * time.Minute
	maxLockoutDoublings = 4 // limits an attacker who has the password to five guesses in four hours
	MaxRecoveryCodes    = 20
)

// consumeCode marks a verified TOTP or recovery code as used and resets the lockout. It rejects a missing or reused
// code.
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

// CountTOTPAttempt is the command that counts an attempt before its code is checked, so that the limit applies
// across all nodes.
type CountTOTPAttempt struct {
	Principal Principal `cbor:"1,keyasint"`
}

// NoResult implements command.WithoutResult.
func (CountTOTPAttempt) NoResult() {}

// Apply counts the attempt. It returns mail.Limit if the principal is locked out.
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
		return mail.Failf(mail.Limit, "five codes were wrong; try again in %d minutes", (remaining+time.Minute-1)/time.Minute).
			WithCode(mail.CodeTooManyWrongCodes)
	}
	t.Attempts++
	return totpTable.Put(tx, totpKey(c.Principal), *t)
}

// PutTOTP is the command that enables or disables two-factor authentication for a principal.
type PutTOTP struct {
	Principal     Principal             `cbor:"1,keyasint"`
	Secret        credentials.Cleartext `cbor:"2,keyasint,omitempty"` // empty to disable
	Step          uint64                `cbor:"3,keyasint,omitempty"` // time step of the code that confirmed the setup
	RecoveryCodes []Digest              `cbor:"4,keyasint,omitempty"`
	OwnerCreated  mail.Time             `cbor:"5,keyasint,omitempty"`
	By            string                `cbor:"6,keyasint"`
	Reason        string                `cbor:"7,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (PutTOTP) NoResult() {}

// Apply stores or deletes the TOTP record. It returns mail.NotFound if there is none to delete. It returns
// mail.Exists instead of overwriting a record, because that would invalidate the recovery codes that the user has
// saved.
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
	if err = mail.IgnoreUndecodable(err); err != nil {
		return err
	}
	if t != nil && t.OwnerCreated == c.OwnerCreated {
		return mail.Fail(mail.Exists, string(c.Principal)+" already has 2FA enabled")
	}
	return totpTable.Put(tx, totpKey(c.Principal), TOTP{Secret: c.Secret, LastStep: c.Step, RecoveryCodes: c.RecoveryCodes, EnabledAt: now, OwnerCreated: c.OwnerCreated})
}
