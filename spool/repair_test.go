package spool

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/test/tier"

	"pgregory.net/rapid"
)

// Whichever record is damaged, each command still works on the others, and fails only for what needs that record.
// In the end all undamaged mail is delivered and no undecodable record remains.
func TestDamagedRecordIsIsolated(t *testing.T) {
	tier.NoRace(t)
	rapid.Check(t, func(t *rapid.T) {
		m := newModel(t)
		defer m.close()
		m.limits["a"], m.limits["b"] = 1<<20, 1<<20
		ops := []func(*rapid.T){m.enqueue, m.enqueue, m.enqueue, m.stage, m.claim, m.settle, m.act, m.holdQueue, m.suspend, m.advance}
		for range rapid.IntRange(3, 25).Draw(t, "moves") {
			ops[rapid.IntRange(0, len(ops)-1).Draw(t, "move")](t)
		}
		d := &damagedSpool{model: m, key: m.corruptRecord(t)}
		t.Logf("row %q is damaged", d.key)
		order := []func(){d.runActions, d.push, d.enqueueAll, d.runMaintenance}
		for _, i := range rapid.Permutation([]int{0, 1, 2, 3}).Draw(t, "order") {
			order[i]()
		}
		m.now = m.now.Add(rebuiltClaimTTL + time.Second)
		d.checkDrains(t)
	})
}

// corruptRecord damages a random record, or adds one with a malformed key, and returns the key.
func (m *model) corruptRecord(t *rapid.T) []byte {
	m.ensureQueue()
	var keys [][]byte
	var err error
	for k := range m.db.Scan([]byte{0}, []byte{0xff}, &err) {
		switch kind, _, _ := bytes.Cut(k, []byte("/")); string(kind) {
		case "q", "s", "m", "B", "o", "tr", "x", "w":
			keys = append(keys, bytes.Clone(k))
		}
	}
	for _, short := range []string{"e/\x00", "te/\x00\x01", "g/\x00", "o/12345678", "m/account/a\x00123"} {
		keys = append(keys, []byte(short))
	}
	key := keys[rapid.IntRange(0, len(keys)-1).Draw(t, "row")]
	tx := m.db.Begin()
	if err := tx.Set(key, draw(t, "what it says", []byte{0xff}, []byte{}, []byte{1, 2})); err != nil {
		t.Fatal(err)
	}
	if err := tx.Commit(); err != nil {
		t.Fatal(err)
	}
	return key
}

func (m *model) ensureQueue() {
	if len(m.readState().queues) == 0 {
		m.mustApply(func(txn *Txn) error { return HoldQueue{Queue: "account/a", By: "op"}.Apply(txn) })
	}
}

// damagedSpool is a spool with one damaged record.
type damagedSpool struct {
	*model
	key []byte
}

// indexedItems returns the items in the <id><queue> keys under prefix, without decoding any value.
func (d *damagedSpool) indexedItems(prefix string) (out []Item) {
	var err error
	for k := range d.db.Scan([]byte(prefix), kv.PrefixEnd([]byte(prefix)), &err) {
		if id, rest, kerr := cutU64(k[len(prefix):]); kerr == nil {
			out = append(out, Item{QueueName(rest), mail.ID(id)})
		}
	}
	return out
}

func (d *damagedSpool) runActions() {
	for _, a := range []Action{ActHold, ActRelease, ActRetry, ActRemove, ActRequeue, ActRemove, ActPurge} {
		items := d.indexedItems(idIndexPrefix)
		if a.AppliesToTrash() {
			items = d.indexedItems(legacyTrashPrefix)
		}
		out := mustResult(d.fixture, func(txn *Txn) (ActResult, error) { return Act{Action: a, Items: items, By: "op"}.Apply(txn) })
		if out.Done+out.Missing+len(out.Refused)+len(out.Busy) != len(items) || len(out.Refused) > 1 || out.Missing > 1 {
			d.Fatalf("%s of %d messages: %+v", a, len(items), out)
		}
	}
	if items := d.indexedItems(idIndexPrefix); len(items) > 0 {
		d.mustApply(func(txn *Txn) error {
			_, err := Act{Action: ActBounce, Items: items[:1], By: "op"}.Apply(txn)
			return err
		})
	}
	for _, q := range queueNames {
		d.mustApply(func(txn *Txn) error { return HoldQueue{Queue: q, By: "op"}.Apply(txn) })
		d.mustApply(func(txn *Txn) error { return HoldQueue{Queue: q, By: "op", Release: true}.Apply(txn) })
		d.mustApply(func(txn *Txn) error { return Suspend{Scope: SuspensionScope(q), By: "op"}.Apply(txn) })
		d.mustApply(func(txn *Txn) error { return Suspend{Scope: SuspensionScope(q), By: "op", Resume: true}.Apply(txn) })
	}
	var err error
	var dsns []DSNKey
	for k := range d.db.Scan([]byte(dsnPrefix), kv.PrefixEnd([]byte(dsnPrefix)), &err) {
		if o, _ := decodeDSN(k, nil); o.Key.Queue != "" {
			dsns = append(dsns, o.Key)
		}
	}
	for _, k := range dsns {
		d.mustApply(func(txn *Txn) error { return DiscardDSN{Key: k, Reason: "r"}.Apply(txn) })
	}
}

// push runs a delivery session on every queue. Whether or not the claim is granted, no command may fail.
func (d *damagedSpool) push() {
	for _, q := range queueNames {
		d.mustApply(func(txn *Txn) error { _, err := Trigger{Queue: q, Cause: CauseOperator}.Apply(txn); return err })
		if q.IsAccount() {
			d.mustApply(func(txn *Txn) error { _, _, err := txn.LoginTrigger(q); return err })
		}
		got := mustResult(d.fixture, func(txn *Txn) (ClaimResult, error) {
			return Claim{Queue: q, Node: "n1", TTL: time.Minute, Cause: CauseNew}.Apply(txn)
		})
		statuses := []DeliveryStatus{Sent, Deferred, Failed}
		var results []Result
		for i, it := range d.indexedItems(idIndexPrefix) {
			if msg, _, err := d.reader().Message(it.Queue, it.ID); it.Queue == q && err == nil {
				results = append(results, Result{ID: it.ID, To: []RecipientResult{{Address: msg.To[0].Address, Status: statuses[i%3]}}})
			} else if it.Queue == q {
				results = append(results, Result{ID: it.ID, To: []RecipientResult{{Address: "r1@example.com", Status: Sent}}})
			}
		}
		d.mustApply(func(txn *Txn) error {
			_, err := Settle{Queue: q, Session: got.Session, Results: results}.Apply(txn)
			return err
		})
		d.mustApply(func(txn *Txn) error {
			_, err := Finish{Queue: q, Session: got.Session, Outcome: OutcomeDone, Began: d.now, LastSeenID: 1, Damaged: true}.Apply(txn)
			return err
		})
	}
}

// enqueueAll adds mail to every queue, and enqueues the staged bodies.
func (d *damagedSpool) enqueueAll() {
	to := func(qs ...QueueName) (out []Target) {
		for _, q := range qs {
			out = append(out, Target{Queue: q, To: []mail.Recipient{{Address: "new@example.com"}}})
		}
		return out
	}
	d.mustApply(func(txn *Txn) error {
		_, err := txn.Enqueue(Enqueue{Size: 1, Targets: to(queueNames...)}, []byte("x"))
		return err
	})
	d.mustApply(func(txn *Txn) error { _, err := Stage{}.Apply(txn, []byte("x")); return err })
	for id, body := range d.staged {
		err := d.apply(func(txn *Txn) error {
			_, err := txn.Enqueue(Enqueue{Size: int64(len(body)), Staged: id, Targets: to("account/a")}, nil)
			return err
		})
		if err != nil && !(mail.KindOf(err) == mail.Broken && bytes.Equal(d.key, appendU64([]byte("B/"), uint64(id)))) && mail.KindOf(err) != mail.Invalid {
			d.Fatalf("a staged body: %v", err)
		}
	}
}

// runMaintenance runs sweeps and expiry over several days.
func (d *damagedSpool) runMaintenance() {
	for range 3 {
		d.mustApply(func(txn *Txn) error { _, err := Sweep{Limit: MaxItems}.Apply(txn); return err })
		for more, n := true, 0; more; n++ {
			more = mustResult(d.fixture, func(txn *Txn) (ExpireResult, error) { return Expire{Limit: 2}.Apply(txn) }).More
			if n > 1000 {
				d.Fatalf("what is past its life comes to no end")
			}
		}
		d.now = d.now.Add(30 * time.Hour)
	}
}

// checkDrains lifts all queue holds and suspensions, and checks that all mail can then be delivered.
func (d *damagedSpool) checkDrains(t *rapid.T) {
	d.mustApply(func(txn *Txn) error { _, err := Sweep{Limit: MaxItems}.Apply(txn); return err })
	for _, s := range append([]SuspensionScope{ScopeAll}, "account/a", "out/x.example") {
		if err := d.apply(func(txn *Txn) error { return Suspend{Scope: s, Resume: true, By: "op"}.Apply(txn) }); err != nil && mail.KindOf(err) != mail.NotFound {
			t.Fatal(err)
		}
	}
	d.now = d.now.Add(rebuiltClaimTTL + time.Hour) // let the claims of earlier commands expire too
	for _, q := range queueNames {
		d.mustApply(func(txn *Txn) error { return HoldQueue{Queue: q, By: "op", Release: true}.Apply(txn) })
		if !q.IsPushed() {
			continue
		}
		got := mustResult(d.fixture, func(txn *Txn) (ClaimResult, error) {
			return Claim{Queue: q, Node: "n1", TTL: time.Minute, Cause: CauseOperator}.Apply(txn)
		})
		if record := d.queue(q); got.Denial != Granted && record.Messages > 0 {
			t.Fatalf("queue %s cannot be pushed: denial %d, %+v", q, got.Denial, record)
		}
		var results []Result
		var err error
		for msg := range d.reader().Messages(q, 0, &err) {
			res := Result{ID: msg.ID}
			for _, to := range msg.To {
				res.To = append(res.To, RecipientResult{Address: to.Address, Status: Sent})
			}
			results = append(results, res)
		}
		d.mustApply(func(txn *Txn) error {
			_, err := Settle{Queue: q, Session: got.Session, Results: results}.Apply(txn)
			return err
		})
		d.mustApply(func(txn *Txn) error {
			_, err := Finish{Queue: q, Session: got.Session, Outcome: OutcomeDone, Began: d.now, Damaged: true}.Apply(txn)
			return err
		})
		if record := d.queue(q); record.Messages != 0 || record.Bytes != 0 {
			t.Fatalf("queue %s holds %d messages of %d bytes after all was sent", q, record.Messages, record.Bytes)
		}
	}
	d.runMaintenance()
	var err error
	for k, v := range d.db.Scan([]byte{0}, []byte{0xff}, &err) {
		if bytes.Equal(k, d.key) && !slices.Contains([]string{"B", "w", "s"}, string(k[:1])) && len(v) < 3 && string(k[:2]) != "x/" {
			t.Errorf("the damaged row %q is still there", k)
		}
	}
	if string(d.key[:2]) == "B/" { // a damaged reference count is left in place
		tx := d.db.Begin()
		if tx.Delete(d.key) != nil || tx.Commit() != nil {
			t.Fatal("the body's row cannot be deleted")
		}
	}
	r := d.readState()
	d.checkQueues(r)
	d.checkSchedule(r)
	d.checkIndexes(r)
}
