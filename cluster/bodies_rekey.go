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

// logBytesByKey gives the bytes of log and shelf by the number of their data key.
func (n *bodies) logBytesByKey() map[uint32]int64 {
	bytes := n.logs.BytesByKey() // first: a file is on the shelf before it leaves the log
	for _, f := range n.retained.All() {
		bytes[f.DataKey] += f.Bytes
	}
	return bytes
}

// rekeyLog takes one step towards log and shelf having the current key only, and returns when that is done. There may
// be none to take now: without a leader, or during a backup. Where room is short the error says so.
func (n *bodies) rekeyLog() error {
	done := make(chan error, 1)
	select {
	case n.rekeyRequests <- done:
		return errors.Join(<-done, n.Failed())
	case <-n.stop:
		return errStopping
	}
}

// rekeyStep is that step, by whoever cuts the log.
func (n *Node) rekeyStep() (spaceErr error) {
	if spaceErr = n.ResourceShortage(); spaceErr != nil || n.streams.pinsLog() {
		return spaceErr
	}
	current := n.dataKeys.Current()
	hasOldKey := func(s types.SegmentInfo) bool {
		key, ok := n.logs.SegmentKey(s)
		return ok && key != current
	}
	if tail, ok := n.logs.Tail(); ok && hasOldKey(tail) {
		n.appendNoop() // with which it ends
	}
	epoch := n.streams.currentEpoch()
	sealed, _ := n.logs.SealedSegments()
	for len(sealed) > 0 && (!hasOldKey(sealed[len(sealed)-1]) || n.link != nil && age(sealed[len(sealed)-1].SealTime) < rekeyGrace) {
		sealed = sealed[:len(sealed)-1]
	}
	if len(sealed) > 0 {
		mustWait := func(next types.SegmentInfo) bool {
			spaceErr = n.checkFreeSpace("a Raft log segment", int64(next.IndexStart))
			return spaceErr != nil || n.streams.pinsLog()
		}
		if mustWait(sealed[0]) {
			return spaceErr
		}
		if last, err := n.logs.LastIndex(); err == nil && last <= sealed[len(sealed)-1].MaxIndex {
			n.appendNoop() // the log is never empty
		}
		n.truncateEarly(sealed, epoch, mustWait)
		return spaceErr
	}
	retained := n.retained.All()
	retained = slices.DeleteFunc(retained, func(f bodystore.Segment) bool { return f.DataKey == current })
	for _, f := range retained { // until one has gone: one that cannot be read holds up no other
		if err := n.checkFreeSpace(f.Name(), f.Bytes); err != nil {
			spaceErr = err
		} else if !n.handlePruneResult(f, epoch, n.releaseSegment(f)) || !n.retained.Has(f.MinIndex) {
			return nil
		}
	}
	return spaceErr
}

// checkFreeSpace says why the rows cannot take the mail of a file now. A step that found out by writing would wait for room,
// and hold up the cutting of the log, which makes it.
func (n *bodies) checkFreeSpace(name string, bytes int64) error {
	if err := n.ResourceShortage(); err != nil {
		return err
	}
	return atrest.CheckFreeSpace(n.host.FS, path.Join(n.opts.Dir, datadir.StateDir), name, bytes)
}
