package cluster

import (
	"context"
	"errors"
	"fmt"
	"path"
	"time"

	"bsmtpd/cluster/bodystore"
	"bsmtpd/cluster/datadir"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/spool/body"

	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// What comes onto the shelf, and what leaves it; and how the room of mail that is gone is
// given back.

const (
	shelfEvery = time.Minute // some files on the shelf are looked at
	shelfParts = 16          // one in so many of them, and
	shelfLeast = 8           // these
)

// shelve keeps a segment that is about to be cut off the log, if that is worth it or must
// be. The row that says so is durable after the next flush.
func (n *bodies) shelve(s types.SegmentInfo, tight, must bool) (kept bool, err error) {
	if n.shelf.Has(s.MinIndex) { // a crash came before the log was cut
		return true, nil
	}
	if !must && n.HasMirrors() { // see bodies_aged.go
		return false, nil
	}
	epoch := n.streams.current()
	dir := path.Join(n.opts.Dir, datadir.LogDir)
	info, err := n.host.FS.Stat(path.Join(dir, segment.FileName(s)))
	if err != nil {
		return false, err
	}
	key, _ := n.logs.SegmentKey(s)
	f := bodystore.NewSegment(s, info.Size(), key)
	if waits, err := n.Spool().Bodies().BytesInLog(f.MinIndex-1, f.MaxIndex); err != nil || waits < f.MinLiveBytes(tight) && !must {
		return false, err
	}
	if err := n.shelf.Link(dir, f); err != nil { // no room for a name, or no links on this file system
		n.log.Warn("cannot retain a Raft log segment; copying its mail to the state store instead", "error", err)
		return false, nil
	}
	if err := n.patience.Retry("a retained segment", func() error { return host.SyncDir(n.host.FS, n.shelf.Dir) }); err != nil {
		return false, err
	}
	err = n.writeOwn(func(tx kv.Tx) error {
		if err := n.streams.lasts(epoch); err != nil { // its row would name a file that is gone, and the next start fail
			return errors.Join(err, n.shelf.Remove(f))
		}
		n.shelf.Add(f)
		return tx.Set(f.Key(), kv.Encode(f))
	})
	n.tellShelf()
	return err == nil, err
}

func (n *bodies) tellShelf() {
	_, bytes := n.shelf.Size()
	n.metrics.shelf.Set(float64(bytes))
}

// tidy looks at some files on the shelf, or at all where room is short, and removes those
// that are not worth their room any more. While rows are copied they stay, as the log does:
// a backup has the texts of mail that leaves while it is made.
func (n *bodies) tidy(tight bool) {
	if !tight && n.streams.hold() {
		return
	}
	epoch := n.streams.current()
	files, _ := n.shelf.Size()
	look := files/shelfParts + shelfLeast
	if tight {
		look = files
	}
	var later []bodystore.Segment // to bring mail home takes room, and the others give some
	for _, f := range n.shelf.NextBatch(look) {
		waits, err := n.Spool().Bodies().BytesInLog(f.MinIndex-1, f.MaxIndex)
		switch {
		case err != nil:
		case waits >= f.MinLiveBytes(tight) && (tight || !n.HasMirrors()):
			continue
		case waits > 0 && tight:
			later = append(later, f)
			continue
		default:
			err = n.unshelve(f)
		}
		if !n.tidied(f, epoch, err) {
			return
		}
	}
	for _, f := range later {
		if !n.tidied(f, epoch, n.unshelve(f)) {
			return
		}
	}
}

// tidied tells what became of a file, and whether to go on with others. One whose mail or
// rows cannot be read stays as it is.
func (n *bodies) tidied(f bodystore.Segment, epoch uint64, err error) (goOn bool) {
	unread := (*unreadError)(nil)
	switch {
	case n.streams.lasts(epoch) != nil: // all rows were exchanged, and none names a file any more
		return false
	case errors.As(err, &unread), kv.IsDamage(err):
		n.log.Error("cannot read a retained segment; keeping it and retrying later", "file", f.Name(), "error", err)
	case errors.Is(err, wal.ErrClosed):
		return false
	case err != nil:
		n.fail(fmt.Errorf("copy the mail in %s to the state store: %w", path.Join(n.shelf.Dir, f.Name()), err))
	}
	return n.Failed() == nil && n.ctx.Err() == nil
}

// unshelve brings home what still waits in a file, and removes it.
func (n *bodies) unshelve(f bodystore.Segment) error {
	if err := n.bringHome(f.MinIndex-1, f.MaxIndex, false); err != nil {
		return err
	}
	if err := n.writeOwn(func(tx kv.Tx) error { return tx.Delete(f.Key()) }); err != nil {
		return err
	}
	if err := n.db.Flush(); err != nil { // what was brought home goes with it, for it came before
		return err
	}
	err := n.shelf.Remove(f)
	n.tellShelf()
	return err
}

// reclaimEvery is the time between two calls of reclaim, as long as room is short.
const reclaimEvery = time.Minute

// Reclaim asks for the room of mail that is gone and whose text had been brought home. The
// database writes its files anew when much has changed in it; on a node that takes no mail
// in for want of room, nothing would. It does not wait for that.
func (n *bodies) Reclaim() {
	select {
	case n.waste <- struct{}{}:
	default:
	}
}

func (n *bodies) reclaimLoop() {
	for {
		select {
		case <-n.stop:
			return
		case <-n.waste:
		}
		// The texts themselves stand beside the tables and are not copied.
		from, to := body.ChunkKeyRange()
		if err := n.db.Compact(n.ctx, from, to); err != nil && n.ctx.Err() == nil {
			n.log.Warn("cannot reclaim the disk space of deleted mail; retrying later", "error", err)
		}
		wait, cancel := context.WithTimeout(n.ctx, reclaimEvery)
		<-wait.Done()
		cancel()
	}
}
