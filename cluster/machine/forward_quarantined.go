package machine

import (
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// ForwardQuarantined releases mail from a quarantine to where it is forwarded.
type ForwardQuarantined struct {
	Release spool.ForwardQuarantined `cbor:"1,keyasint"`
	History history.Arrival          `cbor:"2,keyasint"`
}

// forwardQuarantined does it as a whole or not at all: whoever has released the message is there to hear why not,
// and its sender, who may be forged, need not.
func (tx *txn) forwardQuarantined(c ForwardQuarantined) (spool.EnqueueResult, error) {
	msg, err := c.Release.Prepare(&tx.Txn)
	if err != nil {
		return spool.EnqueueResult{}, err
	}
	out, err := tx.enqueueRelayed(EnqueueRelayed{Message: msg, History: c.History}, nil)
	if err != nil {
		return out, err
	}
	for i, r := range out.Targets {
		sameAccount := msg.Enqueue.Targets[i].Queue.Login() == c.Release.Item.Queue.Login()
		switch {
		case r.Refusal == spool.Accepted:
		case r.Refusal == spool.NoAccount:
			return out, mail.Fail(mail.Conflict, "the account of a forwarding destination no longer exists")
		case sameAccount:
			return out, mail.Fail(mail.OverQuota, "cannot keep the local copy: "+tx.overQuotaText(r))
		default: // a customer reads this, and another one's use is not his business
			return out, mail.Fail(mail.OverQuota, "a forwarding destination is over its quota")
		}
	}
	if err := c.Release.Complete(&tx.Txn, out.ID); err != nil {
		return out, err
	}
	// What becomes of it now is told by the message that others have in its place: this one waits nowhere.
	event := history.Event{Kind: history.Forwarded, To: append([]mail.Address{c.Release.Recipient}, c.Release.OtherRecipients...), Text: "as message " + out.ID.String()}
	if err := tx.history.RecordEvent(c.Release.Item.Queue.Login(), c.Release.Item.ID, event); err != nil {
		return out, err
	}
	object := string(c.Release.Item.Queue) + " " + c.Release.Item.ID.String()
	attrs := map[string]any{"recipient": c.Release.Recipient, "forwarded_as": out.ID.String()}
	if len(c.Release.OtherRecipients) > 0 {
		attrs["also"] = c.Release.OtherRecipients
	}
	return out, tx.audit(c.Release.By, "quarantine release", object, auditJSON(attrs), c.Release.Reason)
}
