package cluster

import (
	"errors"
	"path"
	"slices"
	"time"

	"bsmtpd/cluster/atrest"
	"bsmtpd/cluster/bodystore"
	"bsmtpd/cluster/datadir"

	"github.com/hashicorp/raft-wal/types"
)

// Files of the log are never written a second time. When another data key has become the current one, those with
// older keys go the way of all: they are cut and leave the shelf, and the mail that waits in them is brought home.

// rekeyGrace is how long such a file stays in the log of a cluster: a node that lacks an entry of it after that is sent
// all rows.
const rekeyGrace = time.Minute

// keysInLog gives the bytes of log and shelf by the number of their data key.
func (n *bodies) keysInLog() map[uint32]int64 {
	bytes := n.logs.BytesByKey() // first: a file is on the shelf before it leaves the log
	for _, f := range n.shelf.All() {
		bytes[f.DataKey] += f.Bytes
	}
	return bytes
}

// rekeyLog takes one step towards log and shelf having the current key only, and returns when that is done. There may
// be none to take now: without a leader, or during a backup. Where room is short the error says so.
func (n *bodies) rekeyLog() error {
	done := make(chan error, 1)
	select {
	case n.rekey <- done:
		return errors.Join(<-done, n.Failed())
	case <-n.stop:
		return errStopping
	}
}

// rekeyStep is that step, by whoever cuts the log.
func (n *Node) rekeyStep() (short error) {
	if short = n.Short(); short != nil || n.streams.hold() {
		return short
	}
	current := n.dataKeys.Current()
	old := func(s types.SegmentInfo) bool {
		key, ok := n.logs.SegmentKey(s)
		return ok && key != current
	}
	if tail, ok := n.logs.Tail(); ok && old(tail) {
		n.writeNothing() // with which it ends
	}
	epoch := n.streams.current()
	full, _ := n.logs.SealedSegments()
	for len(full) > 0 && (!old(full[len(full)-1]) || n.link != nil && ago(full[len(full)-1].SealTime) < rekeyGrace) {
		full = full[:len(full)-1]
	}
	if len(full) > 0 {
		wait := func(next types.SegmentInfo) bool {
			short = n.roomFor("a Raft log segment", int64(next.IndexStart))
			return short != nil || n.streams.hold()
		}
		if wait(full[0]) {
			return short
		}
		if last, err := n.logs.LastIndex(); err == nil && last <= full[len(full)-1].MaxIndex {
			n.writeNothing() // the log is never empty
		}
		n.cutEarly(full, epoch, wait)
		return short
	}
	kept := n.shelf.All()
	kept = slices.DeleteFunc(kept, func(f bodystore.Segment) bool { return f.DataKey == current })
	for _, f := range kept { // until one has gone: one that cannot be read holds up no other
		if err := n.roomFor(f.Name(), f.Bytes); err != nil {
			short = err
		} else if !n.tidied(f, epoch, n.unshelve(f)) || !n.shelf.Has(f.MinIndex) {
			return nil
		}
	}
	return short
}

// roomFor says why the rows cannot take the mail of a file now. A step that found out by writing would wait for room,
// and hold up the cutting of the log, which makes it.
func (n *bodies) roomFor(what string, bytes int64) error {
	if err := n.Short(); err != nil {
		return err
	}
	return atrest.CheckFreeSpace(n.host.FS, path.Join(n.opts.Dir, datadir.StateDir), what, bytes)
}
