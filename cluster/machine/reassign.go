package machine

import (
	"errors"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// MirroredReassign is a spool.Reassign that also stores the new owner's mirror copies. The targets in Copies and in
// the rule matches are indexes into Reassign.IDs.
type MirroredReassign struct {
	Reassign spool.Reassign       `cbor:"1,keyasint"`
	Copies   []catalog.StagedCopy `cbor:"2,keyasint,omitempty"`
}

func screenedReassign(tx *txn, c MirroredReassign, rules *rulebook.Screening, _ []byte) (spool.ReassignResult, error) {
	out, queued, err := reassign(tx, c.Reassign)
	if err != nil || out.Busy { // the copies stay staged for the retry
		return out, err
	}
	targets := make([]spool.Target, len(queued))
	for i, it := range queued {
		if it.ID == 0 {
			continue
		}
		msg, err := tx.queuedMessage(it)
		if err != nil {
			return out, err
		}
		targets[i] = spool.Target{Queue: it.Queue, To: msg.Envelope().To}
		// A rule that has ended may be scanning for the message under its old ID.
		if err := rulebook.Reopen(&tx.Txn, msg.Hold); err != nil {
			return out, err
		}
	}
	if err := tx.applyStaged(catalog.WithMissing(c.Copies, targets), queued); err != nil {
		return out, err
	}
	return out, rules.ApplyHolds(&tx.Txn, queued)
}

// reassign moves queued mail for a domain to the domain's current owner. queued is parallel to c.IDs, with the zero
// Item for each message that was not moved.
func reassign(tx *txn, c spool.Reassign) (out spool.ReassignResult, queued []spool.Item, err error) {
	if len(c.IDs) > spool.MaxReassign || !c.From.Valid() || !c.From.IsAccount() || c.From.Login() == c.To {
		return out, nil, mail.Failf(mail.Invalid, "one command moves at most %d messages, from the queue of another account", spool.MaxReassign)
	}
	d, err := tx.domain(c.Domain)
	if err != nil {
		return out, nil, err
	}
	if d == nil || d.Login != c.To {
		return out, nil, mail.Failf(mail.NotFound, "account %s has no domain %s", c.To, c.Domain)
	}
	if out.Busy, err = tx.PreemptDelivery(c.From); err != nil || out.Busy {
		return out, nil, err
	}
	defer tx.resolveSubdomains(&err)()
	inMailbox, err := directory.Reader{R: tx.Tx}.HasOneMailbox(d) // otherwise delivery finds each recipient's destination
	if err != nil {
		return out, nil, err
	}
	to := spool.InboundQueue(d.Login, inMailbox)
	out.NewIDs, queued = make([]mail.ID, len(c.IDs)), make([]spool.Item, len(c.IDs))
	for i, id := range c.IDs {
		msg, err := tx.queuedMessage(spool.Item{Queue: c.From, ID: id})
		if err != nil {
			return out, nil, err
		}
		if len(msg.ReassignableRecipients(c.Domain, tx.HostedName)) == 0 || !msg.Tracked && !tx.Since(23) {
			continue
		}
		if out.NewIDs[i], err = reassignMessage(tx, &c, msg, to); err != nil {
			return out, nil, err
		}
		if out.NewIDs[i] == 0 {
			out.OverQuota++
			continue
		}
		out.Moved++
		queued[i] = spool.Item{Queue: to, ID: out.NewIDs[i]}
	}
	if out.Moved == 0 {
		return out, queued, nil
	}
	// Customers read their own audit records, so neither record names the other account.
	details := auditJSON(map[string]any{"domain": c.Domain, "messages": out.Moved})
	return out, queued, errors.Join(tx.audit(c.By, "domain mail out", "account/"+string(c.From.Login()), details, ""), tx.audit(c.By, "domain mail in", "account/"+string(c.To), details, ""))
}

// reassignMessage moves one message and records that in the history of both accounts.
// It returns the new ID, or 0 if the message does not fit into the new owner's quota.
func reassignMessage(tx *txn, c *spool.Reassign, msg spool.Message, to spool.QueueName) (mail.ID, error) {
	hold := msg.Hold
	if rulebook.IsUnheldOrSuspended(hold) { // a suspension applies to the former owner; the new owner's rules are matched afterwards
		hold = nil
	}
	a, out, err := tx.ReassignMessage(msg, c.Domain, to, hold)
	if err != nil || out.ID == 0 {
		return 0, err
	}
	arrival := intake.Message{Mail: a, History: history.ArrivalFor("moved with the domain from another account")}
	if arrival.History.Headers, err = tx.inheritedHeaders(c.From.Login(), msg.ID); err != nil {
		return 0, err
	}
	if _, err := tx.recordArrival(&arrival, nil, &out, []int{0}, out.ID, true); err != nil {
		return 0, err
	}
	if !msg.Tracked {
		return out.ID, nil
	}
	moved := history.Event{Kind: history.Forwarded, Text: "with the domain to another account, as message " + out.ID.String()}
	moved.Note = history.Note{Kind: history.NoteReassigned, Value: out.ID.String()}
	for _, r := range a.Enqueue.Targets[0].To {
		moved.To = append(moved.To, r.Address)
	}
	return out.ID, tx.history.RecordEvent(c.From.Login(), msg.ID, moved)
}
