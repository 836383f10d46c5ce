package rulebook

import (
	"errors"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Screening is the result of matching mail against the rules on one node. It travels in the command that
// puts the mail into its queues. See doc/design/queue.md.
type Screening struct {
	Newest ID     `cbor:"1,keyasint,omitempty"` // the newest rule that the node knew
	Marks  []Mark `cbor:"2,keyasint,omitempty"` // the matching rules, oldest first
}

// ErrStale rejects a command whose Screening predates a rule. The proposer matches the mail again and retries.
var ErrStale error = mail.Fail(mail.Limit, "the provider's rules are being changed; try again later")

// Check returns ErrStale if a rule has been added since the mail was matched.
func (s *Screening) Check(r kv.Reader) error {
	newest, err := Reader{R: r}.Newest()
	if err == nil && newest > s.Newest {
		return ErrStale
	}
	return err
}

// Hold gives messages the holds of the marked rules that are still in force. entered is indexed by Mark.Targets.
// It names the messages that the current command has queued, and has a zero Item for each that it has not.
func (s *Screening) Hold(m *spool.Txn, entered []spool.Item) error {
	for _, mark := range s.Marks {
		r, ok, err := there(m.Tx, mark.ID)
		if err != nil {
			return err
		}
		if !ok || !r.InForce(m.Now) || !r.Terms.Action.Keeps() {
			continue
		}
		for _, i := range mark.Targets {
			if i >= 0 && i < len(entered) && r.Reaches(entered[i].Queue) {
				if err := r.holdEntered(m, entered[i]); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func (r *Rule) holdEntered(m *spool.Txn, it spool.Item) error {
	msg, ok, err := spool.Reader{R: m.Tx}.Message(it.Queue, it.ID)
	if err != nil || !ok || !r.Takes(msg.Hold) {
		return err
	}
	return errors.Join(m.HoldEnqueued(&msg, r.Hold(m)), tally(m.Tx, r.ID, func(t *Tally) { t.Matched, t.Last = t.Matched+1, m.Now }))
}

// RecreatedReason is the Reason of a rule that Reopen has recreated.
const RecreatedReason = "its mail was queued again after the rule had ended; the audit log has the original conditions"

// Reopen records that a message has entered a queue with a hold that it had before. If that is the hold of a rule
// that has ended, the leader must scan the queues again: to release the message if the rule suspended it, or else to
// keep the rule listed. A deleted rule is recreated as an ended rule without conditions.
func Reopen(m *spool.Txn, h *spool.Hold) error {
	id, rules := Holder(h), Reader{R: m.Tx}
	if id == 0 {
		return nil
	}
	if newest, err := rules.Newest(); err != nil || id > newest {
		return err
	}
	r, err := rules.Rule(id)
	switch {
	case mail.KindOf(err) == mail.NotFound:
		r = Rule{ID: id, Terms: Terms{Action: Hold}, By: "bsmtpd", At: m.Now, Until: m.Now, Stage: Ended, Reason: RecreatedReason}
		if Passing(h) {
			r.Terms.Action = Suspend
		}
	case Undecodable(err): // the status already reports it
		return nil
	case err != nil || r.Stage != Ended || r.Reopened:
		return err
	}
	r.Reopened = true
	m.Effects = append(m.Effects, spool.Effect{Kind: spool.EffectRules})
	return put(m.Tx, &r)
}
