package rulebook

import (
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Match records that a node matched a rule against an incoming message.
type Match struct {
	ID      ID    `cbor:"1,keyasint"`
	Targets []int `cbor:"2,keyasint"` // indexes of the message's targets that match
}

// Decision is the result of evaluating a message's matches against the rules as they are when its command is
// applied.
type Decision struct {
	ExceededLimit *Rule // the limit rule that defers the message; nil if it may be stored

	matched []Rule // rules that count the message if it is stored
}

// Evaluate applies the matched rules that are still active, by setting holds in cmd.Copies. A hold rule takes
// precedence over a suspend rule, and an older rule over a newer one. If a rate limit is exhausted, Evaluate counts
// a deferral and sets ExceededLimit instead.
func Evaluate(txn *spool.Txn, matches []Match, cmd *spool.EnqueueFiltered) (Decision, error) {
	tx, now := txn.Tx, txn.Now
	var out Decision
	targets := cmd.Enqueue.Targets
	copies, holders := slices.Clone(cmd.Copies), make([]ID, len(targets))
	if len(copies) == 0 {
		copies = make([]spool.Copy, len(targets))
	}
	for _, match := range matches {
		r, ok, err := lookupRule(tx, match.ID)
		if err != nil {
			return out, err
		}
		if !ok || !r.IsActive(now) || r.Spec.Action == Refuse {
			continue
		}
		out.matched = append(out.matched, r)
		if r.Spec.Action == Limit {
			stats, err := Reader{R: tx}.Stats(r.ID)
			if err != nil {
				return out, err
			}
			if stats.AtLimit(&r.Spec, now) {
				return Decision{ExceededLimit: &r}, r.addRejections(tx, now, 1)
			}
			continue
		}
		for _, i := range match.Targets {
			if i >= 0 && i < min(len(targets), len(copies)) && r.AppliesToQueue(targets[i].Queue) && r.CanReplaceHold(copies[i].Hold) {
				copies[i].Hold, holders[i] = r.NewHold(txn), r.ID
			}
		}
	}
	out.matched = slices.DeleteFunc(out.matched, func(r Rule) bool { return r.Spec.Action.HoldsMail() && !slices.Contains(holders, r.ID) })
	cmd.Copies = copies
	return out, nil
}

// RecordMatches counts the message in the statistics of the matched rules. Call it only if the message was stored.
func (d *Decision) RecordMatches(tx kv.Tx, now mail.Time) error {
	for _, r := range d.matched {
		if err := updateStats(tx, r.ID, func(stats *Stats) { stats.RecordAccepted(&r.Spec, now) }); err != nil {
			return err
		}
	}
	return nil
}

// HoldQueued is the command that applies an active rule's hold to queued messages. It skips messages whose hold the
// rule cannot replace (see Rule.CanReplaceHold).
type HoldQueued struct {
	ID    ID           `cbor:"1,keyasint"`
	Items []spool.Item `cbor:"2,keyasint"`
}

// Result implements command.WithResult.
func (HoldQueued) Result() (_ spool.ActResult) { return }

// Apply puts the messages on hold. Its result is that of spool.Act.Apply.
func (c HoldQueued) Apply(txn *spool.Txn) (spool.ActResult, error) {
	r, ok, err := lookupRule(txn.Tx, c.ID)
	if !ok || !r.IsActive(txn.Now) || !r.Spec.Action.HoldsMail() {
		return spool.ActResult{}, err
	}
	items, err := filterByHold(txn.Tx, c.Items, r.CanReplaceHold)
	if err != nil {
		return spool.ActResult{}, err
	}
	h := r.NewHold(txn)
	res, err := spool.Act{Action: spool.ActHold, Items: items, By: h.By, Reason: h.Reason}.Apply(txn)
	if err != nil || res.Done == 0 {
		return res, err
	}
	return res, updateStats(txn.Tx, r.ID, func(stats *Stats) { stats.Matched, stats.Last = stats.Matched+int64(res.Done), txn.Now })
}

// ReleaseSuspended is the command that releases the messages of a suspend rule in StageEnded.
type ReleaseSuspended struct {
	ID    ID           `cbor:"1,keyasint"`
	Items []spool.Item `cbor:"2,keyasint"`
}

// Result implements command.WithResult.
func (ReleaseSuspended) Result() (_ spool.ActResult) { return }

// Apply releases the messages that the rule still suspends. Its result is that of spool.Release.Apply.
func (c ReleaseSuspended) Apply(txn *spool.Txn) (spool.ActResult, error) {
	r, ok, err := lookupRule(txn.Tx, c.ID)
	if !ok || r.Stage != StageEnded || r.Spec.Action != Suspend {
		return spool.ActResult{}, err
	}
	items, err := filterByHold(txn.Tx, c.Items, func(h *spool.Hold) bool { return HoldingRule(h) == c.ID })
	if err != nil {
		return spool.ActResult{}, err
	}
	return spool.Release{Action: spool.ActRelease, Items: items, By: c.ID.String()}.Apply(txn)
}

// filterByHold returns the items that are still queued and whose hold, which may be nil, satisfies match.
func filterByHold(tx kv.Tx, items []spool.Item, match func(*spool.Hold) bool) (out []spool.Item, err error) {
	for _, it := range items {
		msg, ok, err := spool.Reader{R: tx}.Message(it.Queue, it.ID)
		if err != nil && !mail.IsUndecodable(err) {
			return nil, err
		}
		if err == nil && ok && match(msg.Hold) {
			out = append(out, it)
		}
	}
	return out, nil
}
