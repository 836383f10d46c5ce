package repository

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"bsmtpd/cluster/bodies/lostmail"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// A backup copies the data in two passes. The first may take hours. It packs the new bodies, and reads each page of
// them from a short-lived snapshot. The second takes the one snapshot that the backup represents. It packs the few
// bodies that have arrived since, and writes the index and the records.

// The values of Progress.Phase.
const (
	phaseOwner      = "checking that no copy of this cluster uses the repository"
	phaseRepository = "reading the repository"
	phaseBodies     = "copying messages"
	phaseState      = "copying the state"
	phaseVerify     = "verifying"
	phaseRestore    = "restoring"
)

const (
	pageChunks = 32 << 10 // chunks that the first pass lists from one snapshot

	// The first pass continues in rounds with the mail that has arrived meanwhile, as long as that fills a pack and
	// each round is at most half as large as the one before.
	maxRounds = 8

	// A checkpoint is written after minCheckpointPacks, and less often as its list of packs grows.
	minCheckpointPacks = 4
	checkpointDivisor  = 32

	maxSnapshots  = 3   // attempts of the second pass
	maxRecoveries = 100 // calls of Source.Recover for one snapshot
	copyBytes     = 64 << 10
)

// snapshot returns a snapshot of the node's state.
func (c *creation) snapshot(pinLog bool) (dump.Source, error) {
	s, err := c.src.Snapshot(pinLog)
	if err != nil {
		return s, err
	}
	if c.checkValid == nil {
		c.checkValid = s.CheckValid
	}
	s.CheckValid = c.checkValid
	return s, nil
}

// withSnapshot calls read with a snapshot that does not pin the log.
func (c *creation) withSnapshot(read func(dump.Source) error) error {
	s, err := c.snapshot(false)
	if err != nil {
		return err
	}
	err = read(s)
	if invalid := s.CheckValid(); invalid != nil {
		err = invalid
	}
	s.OnClose(false)
	return errors.Join(err, s.Snapshot.Close())
}

// recordPosition records the log position of a snapshot in the manifest.
func (c *creation) recordPosition(s dump.Source) error {
	m, err := machine.Load(s.Snapshot)
	if err != nil {
		return err
	}
	terms, err := readTerms(s.Snapshot)
	c.manifest.Time, c.manifest.Applied, c.manifest.Terms = mail.At(time.Now()), m.Applied(), terms[max(0, len(terms)-manifestTerms):]
	return err
}

// bodyPass is the position of the first pass.
type bodyPass struct {
	index *indexWriter // of the chunks that the pass has packed
	from  []byte       // key of the next chunk
	last  body.ID      // end of the current round; 0 before it begins

	packs, checkpointPacks int // finished so far, and at the last checkpoint
}

// copyBodies is the first pass. It adds the index of what it has packed to the bases.
func (c *creation) copyBodies(ctx context.Context) error {
	c.progress.begin(phaseBodies, 0)
	c.rewind(ctx)
	p := bodyPass{index: newIndexWriter(ctx, c.out)}
	for round, again := 0, true; again && round < maxRounds; round++ {
		before := p.index.bytes
		err := c.copyRound(ctx, &p)
		if limit := (p.index.bytes - before) / 2; err == nil {
			again, err = c.backlogIsBetween(p.from, int64(c.out.packBytes), limit)
		}
		if err != nil {
			return err
		}
	}
	index, err := c.flushIndex(ctx, p.index)
	c.addOwnBase(index)
	return err
}

// backlogIsBetween reports whether the total length of the chunks from a key on is within the given bounds.
func (c *creation) backlogIsBetween(from []byte, low, high int64) (bool, error) {
	if low > high {
		return false, nil
	}
	var backlog int64
	err := c.withSnapshot(func(s dump.Source) (err error) {
		for ref := range dump.AllChunks(s.Snapshot, from, &err) {
			if backlog += int64(ref.Len); backlog > high {
				break
			}
		}
		return err
	})
	return low <= backlog && backlog <= high, err
}

// copyRound packs the bodies from the position of p up to the newest that exists when the round begins.
func (c *creation) copyRound(ctx context.Context, p *bodyPass) error {
	p.last = 0
	for more := true; more; {
		err := c.withSnapshot(func(s dump.Source) (err error) {
			more, err = c.copyPage(ctx, s, p)
			return err
		})
		if err != nil {
			return err
		}
		if !c.out.isFull() {
			continue
		}
		if err := c.finishPack(ctx); err != nil {
			return err
		}
		if p.packs++; p.packs-p.checkpointPacks >= max(minCheckpointPacks, p.packs/checkpointDivisor) {
			if err := c.writeCheckpoint(ctx, p); err != nil {
				return err
			}
		}
	}
	return nil
}

// copyPage packs new chunks until the pack or the page is full, and reports whether the round has more.
func (c *creation) copyPage(ctx context.Context, s dump.Source, p *bodyPass) (more bool, err error) {
	if err := c.recordPosition(s); err != nil {
		return false, err
	}
	if p.last == 0 {
		p.last = lastBodyOf(c.manifest.Applied)
	}
	listed := 0
	for ref := range dump.AllChunks(s.Snapshot, p.from, &err) {
		if listed++; ref.Body > p.last || listed > pageChunks || c.out.isFull() {
			p.from = ref.Key()
			return ref.Body <= p.last, nil
		}
		e, added, err := c.storeChunk(ctx, s, ref, &c.rewrite)
		if err == nil && added {
			err = p.index.add(e)
		}
		if err != nil {
			return false, err
		}
		c.progress.add(ref.Len)
	}
	p.from = body.ChunkKey(p.last+1, 0)
	return false, err
}

// finishPack starts the upload of the open pack. On a busy node it also waits, so that the pacer counts the upload.
func (c *creation) finishPack(ctx context.Context) error {
	if c.pacer.busy {
		return c.out.flush(ctx)
	}
	return c.out.finishPack(ctx)
}

// flushIndex stores all packs, and then the index that refers to them.
func (c *creation) flushIndex(ctx context.Context, w *indexWriter) (chunkIndex, error) {
	if err := c.out.flush(ctx); err != nil {
		return chunkIndex{}, err
	}
	return w.flush()
}

// addOwnBase makes an index of this backup available to later passes.
func (c *creation) addOwnBase(index chunkIndex) {
	c.bases.addOwn(index)
	c.addTemporary(indexDir, index.Parts)
}

// addTemporary schedules the parts of a stream for deletion once the backup is complete.
func (c *creation) addTemporary(dir string, parts []part) {
	for _, p := range parts {
		c.temporary = append(c.temporary, packObject(dir, p.Pack.ID))
	}
}

// writeCheckpoint records the packs so far, for the next backup if this one is interrupted.
func (c *creation) writeCheckpoint(ctx context.Context, p *bodyPass) (err error) {
	checkpoint, name := c.manifest, backupObject(checkpointDir, c.manifest.ID)
	if checkpoint.Index, err = c.flushIndex(ctx, p.index); err != nil {
		return err
	}
	if p.checkpointPacks == 0 {
		c.temporary = append(c.temporary, name)
	}
	p.checkpointPacks = p.packs
	return c.publish(ctx, name, &checkpoint)
}

// errRecordsDropped means that the node has dropped damaged records from an open snapshot (kv.Store.Drop).
var errRecordsDropped = errors.New("the node dropped damaged records while they were being copied; check its disk and try again")

// copySnapshot is the second pass. It completes the manifest.
//
// The node truncates its log despite the pin if the disk is nearly full, and with it the bodies that were delivered
// after the snapshot. The pass then starts again, without pauses. It also does so after errRecordsDropped.
func (c *creation) copySnapshot(ctx context.Context) error {
	for attempt := 1; ; attempt++ {
		s, stream, err := c.openState()
		if err != nil {
			return err
		}
		c.progress.begin(phaseState, stream.Size())
		vanished, err := c.writeIndex(ctx, s)
		retry := vanished && attempt < maxSnapshots
		if err == nil && !retry {
			if err = c.writeState(ctx, stream); errors.Is(err, errRecordsDropped) && attempt < maxSnapshots {
				err, retry = nil, true
			}
		}
		if invalid := s.CheckValid(); invalid != nil {
			err = invalid
		}
		if err = errors.Join(err, stream.Close()); err != nil || !retry {
			return err
		}
		c.addOwnBase(c.manifest.Index)
		c.pacer = newPacer(nil)
	}
}

// openState takes the snapshot, and returns the stream of all its records except the body chunks. Closing the stream
// closes the snapshot.
func (c *creation) openState() (dump.Source, *dump.Stream, error) {
	chunkPrefix, _ := body.ChunkKeyRange()
	for recoveries := 0; ; recoveries++ {
		s, err := c.snapshot(true)
		if err != nil {
			return s, nil, err
		}
		s.Omit = func(dump.ChunkRef) bool { return true }
		stream, err := dump.NewStream(s, append(slices.Clone(c.src.Exclude), string(chunkPrefix))...)
		if err == nil || recoveries == maxRecoveries || c.src.Recover == nil || !c.src.Recover(err) {
			return s, stream, err
		}
	}
}

// writeIndex stores the index of a snapshot. vanished reports that a body was deleted before it could be read.
func (c *creation) writeIndex(ctx context.Context, s dump.Source) (vanished bool, err error) {
	if err := c.recordPosition(s); err != nil {
		return false, err
	}
	c.rewind(ctx)
	w := newIndexWriter(ctx, c.out)
	var noRewrite rewritePlan
	var lost []body.ID
	for ref := range dump.AllChunks(s.Snapshot, nil, &err) {
		e, _, err := c.storeChunk(ctx, s, ref, &noRewrite)
		if err == nil {
			err = w.add(e)
		}
		if err == nil && c.out.isFull() {
			err = c.finishPack(ctx)
		}
		if err != nil {
			return false, err
		}
		if e.pack == nil {
			vanished, lost = vanished || !s.Exists(ref.ChunkRef), append(lost, ref.Body)
		}
	}
	if err != nil {
		return false, err
	}
	c.manifest.Bodies, c.manifest.BodyBytes, c.manifest.LostChunks = w.bodies, w.bytes, w.lost
	if isNeeded, err := lostmail.AnyLive(s.Snapshot, lost); len(lost) > 0 && !isNeeded && err == nil {
		c.manifest.LostChunks = 0
		c.warn("the backup lacks unreadable mail that has already been removed or delivered")
	}
	c.manifest.Index, err = c.flushIndex(ctx, w)
	return vanished, err
}

// writeState stores the records.
func (c *creation) writeState(ctx context.Context, stream *dump.Stream) error {
	w, buf := blockWriter{ctx: ctx, out: c.out, dir: stateDir}, make([]byte, copyBytes)
	for {
		n, err := stream.Read(buf)
		if err == io.EOF {
			break
		}
		if err == nil {
			_, err = w.Write(buf[:n])
		}
		if err == nil {
			err = c.pacer.step(ctx)
		}
		if err != nil {
			return err
		}
		c.progress.add(n)
	}
	if stream.Info().Bytes != stream.Size() { // a restore would reject the stream
		c.addTemporary(stateDir, w.parts)
		return errRecordsDropped
	}
	err := w.flush()
	c.manifest.State, c.manifest.StateBytes = w.parts, stream.Size()
	return err
}
