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
	LastID  ID      `cbor:"1,keyasint,omitempty"` // the newest rule at the time of matching
	Matches []Match `cbor:"2,keyasint,omitempty"` // the matching rules, oldest first
}

// ErrStale rejects a command whose Screening predates a rule. The proposer matches the mail again and retries.
var ErrStale error = mail.Fail(mail.Limit, "the provider's rules are being changed; try again later")

// Check returns ErrStale if a rule has been added since the mail was matched.
func (s *Screening) Check(r kv.Reader) error {
	lastID, err := Reader{R: r}.LastID()
	if err == nil && lastID > s.LastID {
		return ErrStale
	}
	return err
}

// ApplyHolds places the holds of the matched rules that are still active. enqueued is indexed by Match.Targets. It
// lists the messages that the current command has queued, with a zero Item for each target that was not queued.
func (s *Screening) ApplyHolds(tx *spool.Txn, enqueued []spool.Item) error {
	for _, match := range s.Matches {
		r, ok, err := lookupRule(tx.Tx, match.ID)
		if err != nil {
			return err
		}
		if !ok || !r.IsActive(tx.Now) || !r.Spec.Action.HoldsMail() {
			continue
		}
		for _, i := range match.Targets {
			if i >= 0 && i < len(enqueued) && r.AppliesToQueue(enqueued[i].Queue) {
				if err := r.holdEnqueued(tx, enqueued[i]); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func (r *Rule) holdEnqueued(tx *spool.Txn, it spool.Item) error {
	msg, ok, err := spool.Reader{R: tx.Tx}.Message(it.Queue, it.ID)
	if err != nil || !ok || !r.CanReplaceHold(msg.Hold) {
		return err
	}
	return errors.Join(tx.HoldEnqueued(&msg, r.NewHold(tx)), updateStats(tx.Tx, r.ID, func(stats *Stats) { stats.Matched, stats.Last = stats.Matched+1, tx.Now }))
}

// RecreatedReason is the Reason of a rule that Reopen has recreated.
const RecreatedReason = "its mail was queued again after the rule had ended; the audit log has the original conditions"

// Reopen records that a message has entered a queue with a hold that it had before. If that is the hold of a rule
// that has ended, the leader must scan the queues again: to release the message if the rule suspended it, or else to
// keep the rule listed. A deleted rule is recreated as an ended rule without conditions.
func Reopen(tx *spool.Txn, h *spool.Hold) error {
	id, rules := HoldingRule(h), Reader{R: tx.Tx}
	if id == 0 {
		return nil
	}
	if lastID, err := rules.LastID(); err != nil || id > lastID {
		return err
	}
	r, err := rules.Rule(id)
	switch {
	case mail.KindOf(err) == mail.NotFound:
		r = Rule{ID: id, Spec: Spec{Action: Hold}, By: "bsmtpd", At: tx.Now, Until: tx.Now, Stage: StageEnded, Reason: RecreatedReason}
		if IsUnheldOrSuspended(h) {
			r.Spec.Action = Suspend
		}
	case mail.IsUndecodable(err): // the status already reports it
		return nil
	case err != nil || r.Stage != StageEnded || r.Reopened:
		return err
	}
	r.Reopened = true
	tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectRules})
	return putRule(tx.Tx, &r)
}
