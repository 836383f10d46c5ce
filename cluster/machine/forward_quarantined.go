package machine

import (
	"slices"

	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// ForwardQuarantined is the command that releases a quarantined message to its recipient's forwarding destinations.
type ForwardQuarantined struct {
	Release spool.ForwardQuarantined `cbor:"1,keyasint"`
	History history.Arrival          `cbor:"2,keyasint"`
}

// forwardQuarantined applies c, and bounces the copies that destinations refuse. It fails instead if all refuse, or if a
// released recipient cannot keep their own copy. Before relay.LargeGroupVersion, it fails on any refusal.
func (tx *txn) forwardQuarantined(c ForwardQuarantined) (spool.EnqueueResult, error) {
	msg, err := c.Release.Prepare(&tx.Txn)
	if err != nil {
		return spool.EnqueueResult{}, err
	}
	if c.History.Headers, err = tx.inheritedHeaders(c.Release.Item.Queue.Login(), c.Release.Item.ID); err != nil {
		return spool.EnqueueResult{}, err
	}
	for i := range c.History.Decisions { // their reasons name who released the message
		c.History.Decisions[i].Cause = policy.CauseOther.Record()
	}
	out, err := tx.storeMessage(&intake.Message{Mail: msg, History: c.History}, recordHistory|countUsage|mayDefer, nil)
	if err != nil {
		return out, err
	}
	for i, r := range out.Targets {
		sameAccount := msg.Enqueue.Targets[i].Queue.Login() == c.Release.Item.Queue.Login()
		isKeptCopy := slices.ContainsFunc(msg.Enqueue.Targets[i].To, func(to mail.Recipient) bool { return c.Release.Releases(to.Address) })
		switch {
		case !r.HasFailed():
		case r.Refusal == spool.OtherTargetRefused && r.Defers: // another target has the cause
		case out.ID != 0 && !isKeptCopy && tx.Since(relay.LargeGroupVersion):
		case r.Refusal == spool.NoAccount:
			return out, mail.Fail(mail.Conflict, "the account of a forwarding destination no longer exists")
		case sameAccount:
			return out, mail.Fail(mail.OverQuota, "cannot keep the local copy: "+tx.overQuotaText(r))
		default: // a customer sees this error, so do not reveal another account's usage
			return out, mail.Fail(mail.OverQuota, "a forwarding destination is over its quota")
		}
	}
	if err := c.Release.Complete(&tx.Txn, out.ID); err != nil {
		return out, err
	}
	// The original message is no longer queued. Its history refers to the forwarded message, which records what
	// happens next.
	event := history.Event{Kind: history.Forwarded, To: append([]mail.Address{c.Release.Recipient}, c.Release.OtherRecipients...), Text: "as message " + out.ID.String()}
	event.Note = history.Note{Kind: history.NoteAs, Value: out.ID.String()}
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
