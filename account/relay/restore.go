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

// RequiredProtocol returns the protocol version that can decode the forward, or 0 if any will do.
func (f *Forward) RequiredProtocol() int {
	switch {
	case len(f.Bindings) > 0:
		return BindingVersion
	case len(f.To) > MaxForwardTargets:
		return LargeGroupVersion
	case f.Group:
		return OwnerGroupVersion
	}
	return 0
}

// RestoreProtocol returns the protocol version that the forwards require, or 0 if any will do.
func RestoreProtocol(forwards []RestoredForward) (protocol int) {
	for _, f := range forwards {
		protocol = max(protocol, f.Forward.RequiredProtocol())
	}
	return protocol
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
