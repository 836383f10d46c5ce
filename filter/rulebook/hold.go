package rulebook

import (
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Match says that a node has found a rule to match a message that comes.
type Match struct {
	ID      ID    `cbor:"1,keyasint"`
	Targets []int `cbor:"2,keyasint"` // of the message
}

// Decision is what the marks of a message come to, by the rules as they are at its place in the log.
type Decision struct {
	ExceededLimit *Rule // the limit that has no room for it; nil: it may be kept

	matched []Rule // for which it counts if it is
}

// Evaluate gives the copies of a message their holds. A rule that holds comes before one that suspends, and the older
// before the newer. A limit without room counts that.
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

// RecordMatches is for a message that was kept.
func (d *Decision) RecordMatches(tx kv.Tx, now mail.Time) error {
	for _, r := range d.matched {
		if err := updateStats(tx, r.ID, func(stats *Stats) { stats.RecordAccepted(&r.Spec, now) }); err != nil {
			return err
		}
	}
	return nil
}

// HoldQueued lets a rule in force keep queued messages. Those that somebody else holds stay his.
type HoldQueued struct {
	ID    ID           `cbor:"1,keyasint"`
	Items []spool.Item `cbor:"2,keyasint"`
}

// Result implements command.WithResult.
func (HoldQueued) Result() (_ spool.ActResult) { return }

// Apply does it, as spool.Act.Apply does.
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

// ReleaseSuspended lets messages go that a rule has suspended, which has Ended.
type ReleaseSuspended struct {
	ID    ID           `cbor:"1,keyasint"`
	Items []spool.Item `cbor:"2,keyasint"`
}

// Result implements command.WithResult.
func (ReleaseSuspended) Result() (_ spool.ActResult) { return }

// Apply does it, as spool.Release.Apply does.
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

// filterByHold are the messages that are still there, with such a hold.
func filterByHold(tx kv.Tx, items []spool.Item, match func(*spool.Hold) bool) (out []spool.Item, err error) {
	for _, it := range items {
		msg, ok, err := spool.Reader{R: tx}.Message(it.Queue, it.ID)
		if err != nil && !IsUndecodable(err) {
			return nil, err
		}
		if err == nil && ok && match(msg.Hold) {
			out = append(out, it)
		}
	}
	return out, nil
}
