package machine

import (
	"fmt"
	"math/rand/v2"

	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
	"bsmtpd/spool"
)

// replica is a state machine with its store.
type replica struct {
	name string
	store
	m    *machine.Machine
	bugs *plantedBugs
}

func newReplica(name string, s store, bugs *plantedBugs) *replica {
	r := &replica{name: name, store: s, bugs: bugs}
	r.load()
	return r
}

func (r *replica) load() {
	if r.bugs != nil && r.bugs.applyTwice {
		must(r.update(rewindApplied))
	}
	m, err := machine.Load(r.store)
	must(err)
	r.m = m
}

// apply applies a log entry. An entry that was already applied yields no replies.
func (r *replica) apply(index uint64, entry []byte) (replies []machine.Reply, effects []spool.Effect) {
	must(r.update(func(tx kv.Tx) error {
		result, err := r.m.Apply(r.bugs.wrap(tx, index, r.name), machine.Position{Index: index}, entry)
		replies, effects = result.Replies, result.Effects
		return err
	}))
	return replies, effects
}

// skip advances the applied index past an internal Raft entry.
func (r *replica) skip(index uint64) {
	must(r.update(func(tx kv.Tx) error { return r.m.Skip(tx, index) }))
}

// crash simulates a power failure and restart. The caller must then replay the log.
func (r *replica) crash(rng *rand.Rand) {
	after := r.crashClone(rng)
	r.close()
	r.store = after
	r.load()
}

// restore replaces r's state with that of src at its last flush.
func (r *replica) restore(src *replica) {
	r.close()
	r.store = src.snapshot()
	must(r.update(func(tx kv.Tx) error { return r.bugs.corruptSnapshot(tx, r.store) }))
	r.load()
}

func (r *replica) hash() string {
	h, err := machine.Hash(r.spool())
	must(err)
	return fmt.Sprintf("%x", h[:8])
}

// checkShared checks that the replica comparison covers every record that commands write. A replica that stores its
// bodies inline has no local records, so any record that machine.Hash skips is excluded by mistake.
func (r *replica) checkShared() {
	var err error
	for k, v := range r.Scan([]byte{0}, []byte{0xff}, &err) {
		if _, shared, err := r.spool().Canonical(k, v); err != nil || !shared {
			fail(7, "a command has written row %q, which backups, new nodes and machine.Hash leave out: give it another prefix (%v)", k, err)
		}
	}
	must(err)
}

func (r *replica) spool() spool.Reader { return spool.Reader{R: r.store} }
