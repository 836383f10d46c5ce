package relay

import (
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// RestoredForward is a forward from a backup.
type RestoredForward struct {
	From    mail.Address `cbor:"1,keyasint,omitempty"` // as in Forward
	Forward Forward      `cbor:"2,keyasint"`
}

// RestoreForwards stores the forwards of a domain that has just been added to an account. If domain is empty, it
// stores the forward of a new account's mailbox.
func RestoreForwards(tx kv.Tx, login mail.Login, domain mail.Domain, forwards []RestoredForward) error {
	for _, f := range forwards {
		if f.From.Domain() != domain {
			return mail.Fail(mail.Invalid, "the forward of "+string(f.From)+" belongs to another domain")
		}
		if err := tx.Set(forwardKey(login, f.From), kv.Encode(f.Forward)); err != nil {
			return err
		}
	}
	return nil
}

// RestoreDKIM stores the keys of a domain that has just been added to an account.
func RestoreDKIM(tx kv.Tx, login mail.Login, domain mail.Domain, keys []DKIMKey) error {
	if len(keys) == 0 {
		return nil
	}
	return tx.Set(dkimKey(login, domain), kv.Encode(DKIM{Keys: keys}))
}
