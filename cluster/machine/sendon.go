package machine

import (
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// SendOn releases mail from a quarantine to where it is forwarded.
type SendOn struct {
	Release spool.ForwardQuarantined `cbor:"1,keyasint"`
	History history.Arrival          `cbor:"2,keyasint"`
}

// sendOn does it as a whole or not at all: whoever has released the message is there to hear why not,
// and its sender, who may be forged, need not.
func (m *moves) sendOn(c SendOn) (spool.EnqueueResult, error) {
	a, err := c.Release.Prepare(&m.Txn)
	if err != nil {
		return spool.EnqueueResult{}, err
	}
	out, err := m.carry(Carry{Message: a, History: c.History}, nil)
	if err != nil {
		return out, err
	}
	for i, r := range out.Targets {
		own := a.Enqueue.Targets[i].Queue.Login() == c.Release.Item.Queue.Login()
		switch {
		case r.Refusal == spool.Accepted:
		case r.Refusal == spool.NoAccount:
			return out, mail.Fail(mail.Conflict, "the account of a forwarding destination no longer exists")
		case own:
			return out, mail.Fail(mail.OverQuota, "cannot keep the local copy: "+m.overQuota(r))
		default: // a customer reads this, and another one's use is not his business
			return out, mail.Fail(mail.OverQuota, "a forwarding destination is over its quota")
		}
	}
	if err := c.Release.Complete(&m.Txn, out.ID); err != nil {
		return out, err
	}
	// What becomes of it now is told by the message that others have in its place: this one waits nowhere.
	gone := history.Event{Kind: history.Forwarded, To: append([]mail.Address{c.Release.Recipient}, c.Release.OtherRecipients...), Text: "as message " + out.ID.String()}
	if err := m.history.RecordEvent(c.Release.Item.Queue.Login(), c.Release.Item.ID, gone); err != nil {
		return out, err
	}
	object := string(c.Release.Item.Queue) + " " + c.Release.Item.ID.String()
	what := map[string]any{"recipient": c.Release.Recipient, "forwarded_as": out.ID.String()}
	if len(c.Release.OtherRecipients) > 0 {
		what["also"] = c.Release.OtherRecipients
	}
	return out, m.audit(c.Release.By, "quarantine release", object, noted(what), c.Release.Reason)
}
