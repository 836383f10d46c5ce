package offload

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"

	"bsmtpd/cluster/objects/pack"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/command"
	"bsmtpd/spool/body"
)

const (
	maxCleanInterval = 5 * time.Minute
	deleteBatch      = 128  // objects that are deleted after one check of the marker
	maxOrphans       = 4096 // found by one listing
	listTimeout      = time.Hour
)

// collector deletes the objects that are no longer needed. It is not safe for concurrent use.
type collector struct {
	*packer
	confirm func(context.Context) (*lease, error) // checks the ownership; nil to leave the objects alone
	last    time.Time                             // of the last complete pass, including compaction
	listed  time.Time                             // of the last search for orphans
}

func (c *collector) isDue() bool {
	return time.Since(c.last) >= min(c.access.config().grace()/4, maxCleanInterval)
}

// collect aborts abandoned packs, and deletes dead packs and orphans. If now is set, there is no grace period. If
// backupRuns is set, it is as long as possible.
func (c *collector) collect(ctx context.Context, now, backupRuns bool) error {
	cfg := c.access.config()
	grace, orphanGrace := cfg.grace(), cfg.orphanGrace()
	if backupRuns {
		grace = cfg.maxGrace()
	}
	if now {
		grace, orphanGrace = 0, 0
	}
	if err := c.deleteDead(ctx, grace); err != nil {
		return fmt.Errorf("delete unused packs: %w", err)
	}
	if c.confirm == nil || time.Since(c.listed) < orphanGrace {
		return nil
	}
	if err := c.deleteOrphans(ctx, orphanGrace); err != nil {
		return fmt.Errorf("delete orphaned objects: %w", err)
	}
	c.listed = time.Now()
	return nil
}

// deleteDead aborts the pending packs that this leader is not writing, and deletes the packs that have been dead for
// the given time.
func (c *collector) deleteDead(ctx context.Context, grace time.Duration) error {
	for after := body.PackNumber(0); ; {
		var due []body.Pack
		var err error
		now := c.cluster.Now()
		for p := range c.bodies().Packs(after, &err) {
			_, active := c.active.Load(pack.ID(p.ID))
			if after = p.Number; p.State == body.PackPending && !active || p.State == body.PackDead && (grace == 0 || now.Sub(p.Since) >= grace) {
				if due = append(due, p); len(due) == deleteBatch {
					break
				}
			}
		}
		if err := cmp.Or(c.deleteBatch(ctx, due, grace == 0), err); err != nil || len(due) < deleteBatch {
			return err
		}
	}
}

// deleteBatch aborts the pending packs and deletes the dead ones. With all set, it also deletes those that it aborts.
func (c *collector) deleteBatch(ctx context.Context, packs []body.Pack, all bool) error {
	var forget body.ForgetPacks
	var l *lease
	for _, p := range packs {
		if p.State == body.PackPending {
			if err := command.Do(ctx, c.cluster, body.AbortPack{Pack: p.Number}); err != nil {
				return err
			}
			// The pack may have been committed since the scan.
			if current, err := c.bodies().Pack(p.Number); err != nil {
				return err
			} else if !all || current == nil || current.State != body.PackDead {
				continue
			}
		}
		if c.confirm != nil {
			var err error
			if l == nil {
				l, err = c.confirm(ctx)
			}
			if err == nil {
				err = deleteObject(ctx, l.store, objectName(p.ID))
			}
			if err != nil {
				return cmp.Or(err, c.forget(ctx, forget))
			}
			c.metrics.bytes.WithLabelValues("delete").Add(float64(p.Size))
		}
		forget.Packs = append(forget.Packs, p.Number)
	}
	return c.forget(ctx, forget)
}

func (c *collector) forget(ctx context.Context, cmd body.ForgetPacks) error {
	if len(cmd.Packs) == 0 {
		return nil
	}
	return command.Do(ctx, c.cluster, cmd)
}

// deleteOrphans deletes the packs without a record that are older than grace. They come from uploads that finished
// after their pack was forgotten. A pack is recorded before its upload, so an object that is listed first and then
// has no record will never get one.
func (c *collector) deleteOrphans(ctx context.Context, grace time.Duration) error {
	l, err := c.confirm(ctx)
	if err != nil {
		return err
	}
	// After an adoption, the objects without a record are the previous owner's mail. Leave time to notice a mistake.
	// In a full store, an adoption may not have reached the marker.
	if l.full != nil || time.Since(l.marker.Adopted) < c.access.config().rewriteAfter() {
		return nil
	}
	known, err := c.knownPacks()
	if err != nil {
		return err
	}
	var orphans []pack.ID
	err = withTimeout(ctx, l.store, listTimeout, func(ctx context.Context) error {
		return l.store.List(ctx, packDir, func(o objstore.Object) error {
			id, err := pack.ParseID(strings.TrimPrefix(o.Name, packDir+"/"))
			if err == nil && !known.mayHave(id) && (grace == 0 || time.Since(o.Modified) >= grace) && len(orphans) < maxOrphans {
				orphans = append(orphans, id)
			}
			return nil
		})
	})
	if err != nil || len(orphans) == 0 {
		return err
	}
	if err := c.cluster.CatchUp(ctx); err != nil {
		return err
	}
	if known, err = c.knownPacks(); err != nil {
		return err
	}
	for batch := range slices.Chunk(slices.DeleteFunc(orphans, known.mayHave), deleteBatch) {
		if l, err = c.confirm(ctx); err != nil {
			return err
		}
		for _, id := range batch {
			if err := deleteObject(ctx, l.store, objectName(id)); err != nil {
				return err
			}
			c.log.Info("deleted an object that no record refers to", "object", objectName(id))
		}
	}
	return nil
}

// packSet holds the first 8 bytes of pack IDs, sorted.
type packSet []uint64

func (s packSet) mayHave(id pack.ID) bool {
	_, found := slices.BinarySearch(s, binary.BigEndian.Uint64(id[:]))
	return found
}

// knownPacks returns all recorded packs. It fails if any record is unreadable.
func (c *collector) knownPacks() (set packSet, err error) {
	for p := range c.bodies().Packs(0, &err) {
		set = append(set, binary.BigEndian.Uint64(p.ID[:]))
	}
	slices.Sort(set)
	return set, err
}
