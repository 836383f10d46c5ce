package machine

import (
	"errors"
	"fmt"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// MirroredReassign is a Reassign that stores the new owner's mirror copies. Copies and rule marks index Reassign.IDs.
type MirroredReassign struct {
	Reassign spool.Reassign       `cbor:"1,keyasint"`
	Copies   []catalog.StagedCopy `cbor:"2,keyasint,omitempty"`
}

func screenedReassign(m *moves, c MirroredReassign, rules *rulebook.Screening, _ []byte) (spool.ReassignResult, error) {
	out, entered, err := reassign(m, c.Reassign)
	if err != nil || out.Busy { // the copies stay staged for the retry
		return out, err
	}
	targets := make([]spool.Target, len(entered))
	for i, it := range entered {
		if it.ID == 0 {
			continue
		}
		msg, err := m.queued(it)
		if err != nil {
			return out, err
		}
		targets[i] = spool.Target{Queue: it.Queue, To: msg.Envelope().To}
		// A rule that has ended may be scanning for the message under its old ID.
		if err := rulebook.Reopen(&m.Txn, msg.Hold); err != nil {
			return out, err
		}
	}
	for _, made := range catalog.WithMissing(c.Copies, targets) {
		var of mail.ID
		if made.Target >= 0 && made.Target < len(entered) {
			of = entered[made.Target].ID
		}
		if err := made.Apply(&m.Txn, of); err != nil {
			return out, err
		}
	}
	return out, rules.Hold(&m.Txn, entered)
}

// reassign moves queued mail for a domain to the domain's current owner. entered is parallel to c.IDs,
// with the zero Item for each message that was not moved.
func reassign(m *moves, c spool.Reassign) (out spool.ReassignResult, entered []spool.Item, err error) {
	if len(c.IDs) > spool.MaxReassign || !c.From.Valid() || !c.From.IsAccount() || c.From.Login() == c.To {
		return out, nil, mail.Fail(mail.Invalid, fmt.Sprintf("one command moves at most %d messages, from the queue of another account", spool.MaxReassign))
	}
	d, err := m.domain(c.Domain)
	if err != nil {
		return out, nil, err
	}
	if d == nil || d.Login != c.To {
		return out, nil, mail.Fail(mail.NotFound, fmt.Sprintf("account %s has no domain %s", c.To, c.Domain))
	}
	if out.Busy, err = m.PreemptDelivery(c.From); err != nil || out.Busy {
		return out, nil, err
	}
	to := spool.InboundQueue(d.Login, !d.IsPushed())
	out.NewIDs, entered = make([]mail.ID, len(c.IDs)), make([]spool.Item, len(c.IDs))
	for i, id := range c.IDs {
		msg, err := m.queued(spool.Item{Queue: c.From, ID: id})
		if err != nil {
			return out, nil, err
		}
		if len(msg.ReassignableRecipients(c.Domain)) == 0 {
			continue
		}
		if out.NewIDs[i], err = reassignMessage(m, &c, msg, to); err != nil {
			return out, nil, err
		}
		if out.NewIDs[i] == 0 {
			out.OverQuota++
			continue
		}
		out.Moved++
		entered[i] = spool.Item{Queue: to, ID: out.NewIDs[i]}
	}
	if out.Moved == 0 {
		return out, entered, nil
	}
	// Customers read their own audit records, so neither record names the other account.
	what := noted(map[string]any{"domain": c.Domain, "messages": out.Moved})
	return out, entered, errors.Join(m.audit(c.By, "domain mail out", "account/"+string(c.From.Login()), what, ""), m.audit(c.By, "domain mail in", "account/"+string(c.To), what, ""))
}

// reassignMessage moves one message and records that in the history of both accounts.
// It returns the new ID, or 0 if the message does not fit into the new owner's quota.
func reassignMessage(m *moves, c *spool.Reassign, msg spool.Message, to spool.QueueName) (mail.ID, error) {
	hold := msg.Hold
	if rulebook.Passing(hold) { // a suspension applies to the former owner; the new owner's rules are matched afterwards
		hold = nil
	}
	a, out, err := m.ReassignMessage(msg, c.Domain, to, hold)
	if err != nil || out.ID == 0 {
		return 0, err
	}
	arrival := Arrive{Message: a, History: history.Arrival{Decisions: []history.Decision{{Reason: "moved with the domain from another account"}}}}
	if err := m.arrived(&arrival, &out, 0, out.ID); err != nil {
		return 0, err
	}
	moved := history.Event{Kind: history.Forwarded, Text: "with the domain to another account, as message " + out.ID.String()}
	for _, r := range a.Enqueue.Targets[0].To {
		moved.To = append(moved.To, r.Address)
	}
	return out.ID, m.history.RecordEvent(c.From.Login(), msg.ID, moved)
}
