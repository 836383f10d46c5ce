package rulebook

import (
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Mark says that a node has found a rule to match a message that comes.
type Mark struct {
	ID      ID    `cbor:"1,keyasint"`
	Targets []int `cbor:"2,keyasint"` // of the message
}

// Ruling is what the marks of a message come to, by the rules as they are at its place in the log.
type Ruling struct {
	Over *Rule // the limit that has no room for it; nil: it may be kept

	counts []Rule // for which it counts if it is
}

// Judge gives the copies of a message their holds. A rule that holds comes before one that suspends, and the older
// before the newer. A limit without room counts that.
func Judge(m *spool.Txn, marks []Mark, a *spool.EnqueueFiltered) (Ruling, error) {
	tx, now := m.Tx, m.Now
	var out Ruling
	targets := a.Enqueue.Targets
	copies, keepers := slices.Clone(a.Copies), make([]ID, len(targets))
	if len(copies) == 0 {
		copies = make([]spool.Copy, len(targets))
	}
	for _, mark := range marks {
		r, ok, err := there(tx, mark.ID)
		if err != nil {
			return out, err
		}
		if !ok || !r.InForce(now) || r.Terms.Action == Refuse {
			continue
		}
		out.counts = append(out.counts, r)
		if r.Terms.Action == Limit {
			t, err := Reader{R: tx}.Tally(r.ID)
			if err != nil {
				return out, err
			}
			if t.Full(&r.Terms, now) {
				return Ruling{Over: &r}, r.refused(tx, now, 1)
			}
			continue
		}
		for _, i := range mark.Targets {
			if i >= 0 && i < min(len(targets), len(copies)) && r.Reaches(targets[i].Queue) && r.Takes(copies[i].Hold) {
				copies[i].Hold, keepers[i] = r.Hold(m), r.ID
			}
		}
	}
	out.counts = slices.DeleteFunc(out.counts, func(r Rule) bool { return r.Terms.Action.Keeps() && !slices.Contains(keepers, r.ID) })
	a.Copies = copies
	return out, nil
}

// Count is for a message that was kept.
func (g *Ruling) Count(tx kv.Tx, now mail.Time) error {
	for _, r := range g.counts {
		if err := tally(tx, r.ID, func(t *Tally) { t.Pass(&r.Terms, now) }); err != nil {
			return err
		}
	}
	return nil
}

// Catch lets a rule in force keep queued messages. Those that somebody else holds stay his.
type Catch struct {
	ID    ID           `cbor:"1,keyasint"`
	Items []spool.Item `cbor:"2,keyasint"`
}

// Result implements command.WithResult.
func (Catch) Result() (_ spool.ActResult) { return }

// Apply does it, as spool.Act.Apply does.
func (c Catch) Apply(m *spool.Txn) (spool.ActResult, error) {
	r, ok, err := there(m.Tx, c.ID)
	if !ok || !r.InForce(m.Now) || !r.Terms.Action.Keeps() {
		return spool.ActResult{}, err
	}
	items, err := those(m.Tx, c.Items, r.Takes)
	if err != nil {
		return spool.ActResult{}, err
	}
	h := r.Hold(m)
	done, err := spool.Act{Action: spool.ActHold, Items: items, By: h.By, Reason: h.Reason}.Apply(m)
	if err != nil || done.Done == 0 {
		return done, err
	}
	return done, tally(m.Tx, r.ID, func(t *Tally) { t.Matched, t.Last = t.Matched+int64(done.Done), m.Now })
}

// Free lets messages go that a rule has suspended, which has Ended.
type Free struct {
	ID    ID           `cbor:"1,keyasint"`
	Items []spool.Item `cbor:"2,keyasint"`
}

// Result implements command.WithResult.
func (Free) Result() (_ spool.ActResult) { return }

// Apply does it, as spool.Release.Apply does.
func (c Free) Apply(m *spool.Txn) (spool.ActResult, error) {
	r, ok, err := there(m.Tx, c.ID)
	if !ok || r.Stage != Ended || r.Terms.Action != Suspend {
		return spool.ActResult{}, err
	}
	items, err := those(m.Tx, c.Items, func(h *spool.Hold) bool { return Holder(h) == c.ID })
	if err != nil {
		return spool.ActResult{}, err
	}
	return spool.Release{Action: spool.ActRelease, Items: items, By: c.ID.String()}.Apply(m)
}

// those are the messages that are still there, with such a hold.
func those(tx kv.Tx, items []spool.Item, such func(*spool.Hold) bool) (out []spool.Item, err error) {
	for _, it := range items {
		msg, ok, err := spool.Reader{R: tx}.Message(it.Queue, it.ID)
		if err != nil && !Undecodable(err) {
			return nil, err
		}
		if err == nil && ok && such(msg.Hold) {
			out = append(out, it)
		}
	}
	return out, nil
}
