package machine

import (
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

func putForward(tx *txn, c relay.PutForward) error {
	if len(c.To) > relay.MaxForwardTargets && !tx.Since(relay.LargeGroupVersion) {
		return mail.Fail(mail.Invalid, "the forward has too many destinations")
	}
	c.KeepAuthor = !tx.Since(24)
	old, updated, err := c.Apply(tx.Tx, tx.Now)
	if err != nil {
		return err
	}
	if len(c.Resumed) > 0 {
		attrs := map[string]any{"from": c.From, "to": updated.To, "keep": updated.KeepCopy, "resumed": c.Resumed}
		return tx.audit(c.By, "forward add", "account/"+string(c.Login), auditJSON(attrs), "")
	}
	if updated.SameSettings(old) && len(c.Bindings) == 0 {
		return nil
	}
	return tx.audit(c.By, "forward add", "account/"+string(c.Login), forwardJSON(c.From, updated), "")
}

func removeForward(tx *txn, c relay.RemoveForward) error {
	old, err := c.Apply(tx.Tx)
	if err != nil {
		return err
	}
	return tx.audit(c.By, "forward remove", "account/"+string(c.Login), forwardJSON(c.From, old), "")
}

func forwardJSON(from mail.Address, f *relay.Forward) string {
	return auditJSON(map[string]any{"from": from, "to": f.To, "keep": f.KeepCopy})
}
