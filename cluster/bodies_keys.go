package cluster

import (
	"slices"
	"time"

	"bsmtpd/cluster/texts"

	"github.com/hashicorp/raft-wal/types"
)

// Files of the log are never written a second time. When another data key has become the current one, those with
// older keys go the way of all: they are cut and leave the shelf, and the mail that waits in them is brought home.

// rekeyGrace is how long such a file stays in the log of a cluster: a node that lacks an entry of it after that is sent
// all rows.
const rekeyGrace = time.Minute

// keysInLog gives the bytes of log and shelf by the number of their data key.
func (n *bodies) keysInLog() map[uint32]int64 {
	bytes := n.logs.Keys() // first: a file is on the shelf before it leaves the log
	for _, f := range n.shelf.All() {
		bytes[f.DataKey] += f.Bytes
	}
	return bytes
}

// rekeyLog takes one step towards log and shelf having the current key only, and returns when that is done. There may
// be none to take now: without a leader, during a backup, or where room is short.
func (n *bodies) rekeyLog() error {
	done := make(chan struct{})
	select {
	case n.rekey <- done:
		<-done
		return n.Failed()
	case <-n.stop:
		return errStopping
	}
}

// rekeyStep is that step, by whoever cuts the log.
func (n *Node) rekeyStep() {
	wait := func() bool { return n.streams.hold() || n.Short() != nil }
	if wait() {
		return
	}
	current := n.dataKeys.Current()
	old := func(s types.SegmentInfo) bool {
		key, ok := n.logs.Key(s)
		return ok && key != current
	}
	if tail, ok := n.logs.Tail(); ok && old(tail) {
		n.writeNothing() // with which it ends
	}
	epoch := n.streams.current()
	full, _ := n.logs.Full()
	for len(full) > 0 && (!old(full[len(full)-1]) || n.link != nil && ago(full[len(full)-1].SealTime) < rekeyGrace) {
		full = full[:len(full)-1]
	}
	if len(full) > 0 {
		if last, err := n.logs.LastIndex(); err == nil && last <= full[len(full)-1].MaxIndex {
			n.writeNothing() // the log is never empty
		}
		n.cutEarly(full, epoch, wait)
		return
	}
	kept := n.shelf.All()
	kept = slices.DeleteFunc(kept, func(f texts.File) bool { return f.DataKey == current })
	for _, f := range kept { // until one has gone: one that cannot be read holds up no other
		if !n.tidied(f, epoch, n.unshelve(f)) || !n.shelf.Has(f.Min) {
			return
		}
	}
}
