package machine

import (
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// putDKIM adds a DKIM key to a domain and returns its selector. c.Login must own the domain, or be empty for a
// provider domain, which belongs to no account.
func putDKIM(tx *txn, c relay.PutDKIM) (string, error) {
	d, err := tx.domain(c.Domain)
	if err != nil {
		return "", err
	}
	owner := mail.Login("")
	if d != nil {
		owner = d.Login
	}
	switch {
	case owner != c.Login && c.Login == "":
		return "", mail.Failf(mail.Conflict, "domain %s belongs to account %s", c.Domain, owner)
	case owner != c.Login:
		return "", mail.Failf(mail.NotFound, "account %s has no domain %s", c.Login, c.Domain)
	}
	selector, err := c.Apply(tx.Tx, tx.Now)
	if err != nil {
		return "", err
	}
	action := "dkim add"
	if c.Selector != "" {
		action = "dkim import"
	}
	return selector, tx.audit(c.By, action, "domain/"+string(c.Domain), auditJSON(map[string]any{"selector": selector, "ed25519": len(c.Ed25519) > 0}), "")
}

func changeDKIM(tx *txn, c relay.ChangeDKIM) error {
	changed, err := c.Apply(tx.Tx, tx.Now, tx.settings.Spool.OutboundLifetime)
	if err != nil || !changed {
		return err
	}
	action, attrs := "dkim sign", map[string]any{"selector": c.Selector}
	switch {
	case c.Remove:
		action = "dkim remove"
	case c.Forced:
		attrs["forced"] = true
	}
	return tx.audit(c.By, action, "domain/"+string(c.Domain), auditJSON(attrs), "")
}
