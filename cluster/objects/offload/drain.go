package offload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

const (
	recallBatchBytes  = 1 << 20
	recallBatchChunks = 1024

	// drainMargin is the space above its reserve that a drain leaves on each disk. It covers what is written between
	// two queries of the members.
	drainMargin = 512 << 20
)

// spare returns how many bytes a drain may add to d.
func (d Disk) spare() int64 { return d.Free - d.Reserve - min(drainMargin, d.Total/8) }

// lacksSpace describes the first member that has no space for more bytes, or returns "".
func lacksSpace(members []MemberStatus, bytes int64) string {
	for _, m := range members {
		if m.Disk.Total > 0 && m.Disk.spare() < bytes {
			return fmt.Sprintf("node %s has only %s of disk space to spare", m.Node, mail.Size(max(m.Disk.spare(), 0)))
		}
	}
	return ""
}

// drainer makes remote chunks local again, one pack at a time. Only its atomic fields are safe for concurrent use.
type drainer struct {
	*base
	members func() []MemberStatus
	after   body.PackNumber // the last pack of this pass
	skipped int64           // unreadable chunks in this pass
	ended   time.Time       // of the last pass

	drainedBytes atomic.Int64
	unreadable   atomic.Int64
	paused       atomic.Pointer[string]
}

func (d *drainer) reset() {
	d.after, d.skipped, d.ended = 0, 0, time.Time{}
	d.drainedBytes.Store(0)
	d.unreadable.Store(0)
	d.paused.Store(nil)
}

// step recalls the next pack.
func (d *drainer) step(ctx context.Context, record body.ObjectStore) (more bool, err error) {
	if time.Since(d.ended) < maxRetryDelay {
		return false, nil
	}
	p, err := d.nextPack()
	if p == nil {
		d.unreadable.Store(d.skipped)
		d.paused.Store(nil)
		d.after, d.skipped, d.ended = 0, 0, time.Now()
		return false, err
	}
	if reason := lacksSpace(d.members(), p.DataBytes); reason != "" {
		d.paused.Store(new("the drain is paused, because " + reason + "; free some space, or run \"bsmtpd objects enable\" to end the drain"))
		return false, nil
	}
	d.paused.Store(nil)
	if d.after == 0 { // in the wrong store, every object would seem to be lost
		if store, _, err := d.access.check(ctx, record); err != nil && (mail.KindOf(err) != mail.Conflict || store.String() != record.Location) {
			return false, err
		}
	}
	unreadable, err := d.recall(ctx, *p, body.StoreDraining)
	if errors.Is(err, errModeChanged) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("drain: %w", err)
	}
	d.after, d.skipped = p.Number, d.skipped+int64(unreadable)
	d.unreadable.Store(max(d.skipped, d.unreadable.Load()))
	return true, nil
}

func (d *drainer) nextPack() (next *body.Pack, err error) {
	for p := range d.bodies().Packs(d.after, &err) {
		if p.State == body.PackStored {
			return &p, nil
		}
	}
	return nil, err
}

var errModeChanged = errors.New("a drain has begun or ended")

// recall makes the chunks of a pack local, and returns how many of them are unreadable. It stops if the store
// leaves the given mode. It is safe for concurrent use.
func (d *drainer) recall(ctx context.Context, p body.Pack, mode body.StoreMode) (unreadable int, err error) {
	store, err := d.access.forReading()
	if err != nil {
		return 0, err
	}
	var scanErr error
	chunks := slices.Collect(d.bodies().PackChunks(p.Number, 0, &scanErr))
	var batch body.RecallChunks
	size := 0
	flush := func() error {
		if record, err := d.record(); err != nil || record.Mode != mode {
			return cmp.Or(err, errModeChanged)
		}
		if len(batch.Chunks) == 0 {
			return nil
		}
		if _, err := command.Propose(ctx, d.cluster, batch); err != nil {
			return err
		}
		d.drainedBytes.Add(int64(size))
		d.metrics.bytes.WithLabelValues("recall").Add(float64(size))
		batch, size = body.RecallChunks{}, 0
		return nil
	}
	unreadable, err = d.readPack(ctx, store, p, chunks, func(c body.RemoteChunk, data []byte) error {
		batch.Chunks = append(batch.Chunks, body.ChunkData{ChunkID: c.ChunkID, Data: data})
		if size += len(data); size < recallBatchBytes && len(batch.Chunks) < recallBatchChunks {
			return nil
		}
		return flush()
	})
	if err == nil {
		err = flush()
	}
	if scanErr != nil { // it must not hold up the other packs
		d.log.Error("cannot read the records of a pack; run \"bsmtpd spool verify\"", "object", objectName(p.ID), "error", scanErr)
		unreadable++
	}
	return unreadable, err
}
