package offload

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// A pack is rewritten if less than a share of it is live. The rest of an object is its table of contents and deleted
// mail. Two thirds keep the store within 1.5 times the live bytes.
const (
	autoLiveShare      = 2.0 / 3
	requestedLiveShare = 0.8

	// Small packs are merged once there are enough of them.
	smallPackDivisor = 8
	minSmallPacks    = 32

	maxRewritesPerStep = 256 // packs
	damageRetry        = time.Hour
)

// compactor rewrites packs to remove deleted mail. It is not safe for concurrent use.
type compactor struct {
	*packer
	owner        *owner
	triedDamaged time.Time // when damaged packs were last included
}

// isSparse reports whether deleted mail has reduced the live part of p below a share.
func isSparse(p body.Pack, share float64) bool {
	return p.FirstDeletion != 0 && float64(p.LiveBytes) < share*float64(p.Size)
}

// isSmall reports whether p is far below each limit of a pack.
func isSmall(p body.Pack) bool {
	return p.Size < packBytes/smallPackDivisor && p.DataBytes < maxPackData/smallPackDivisor && p.Chunks < body.MaxPackChunks/smallPackDivisor
}

// step rewrites some of the packs that are due.
func (c *compactor) step(ctx context.Context) (more bool, err error) {
	cfg, now := c.access.config(), c.cluster.Now()
	retry := time.Since(c.triedDamaged) >= damageRetry
	var overdue, sparse, small []body.Pack
	for p := range c.bodies().Packs(0, &err) {
		var list *[]body.Pack
		switch age := now.Sub(p.FirstDeletion); {
		case p.State != body.PackStored || p.Damage != "" && !retry:
			continue
		case p.FirstDeletion != 0 && age >= cfg.rewriteAfter():
			list = &overdue
		case isSparse(p, autoLiveShare) && age >= cfg.grace(): // until then, its queue may be draining
			list = &sparse
		case isSmall(p) && p.Damage == "":
			list = &small
		default:
			continue
		}
		if len(*list) < maxRewritesPerStep {
			*list = append(*list, p)
		}
	}
	if retry {
		c.triedDamaged = time.Now()
	}
	if len(small) < minSmallPacks {
		small = nil
	}
	due := slices.Concat(overdue, sparse, small)
	more = len(due) >= maxRewritesPerStep
	_, rewriteErr := c.rewrite(ctx, due[:min(len(due), maxRewritesPerStep)])
	return more, cmp.Or(rewriteErr, err)
}

// compactAll rewrites the packs that exist now and hold enough deleted mail.
func (c *compactor) compactAll(ctx context.Context) error {
	end := mail.NewID(c.cluster.AppliedIndex()+1, 0)
	unreadable := 0
	for after := body.PackNumber(0); ; {
		var due []body.Pack
		var err error
		for p := range c.bodies().Packs(after, &err) {
			if p.Number >= end || len(due) == maxRewritesPerStep {
				break
			}
			if after = p.Number; p.State == body.PackStored && isSparse(p, requestedLiveShare) {
				due = append(due, p)
			}
		}
		if err != nil || len(due) == 0 {
			if unreadable > 0 {
				c.log.Warn("compaction has skipped unreadable chunks", "chunks", unreadable)
			}
			return err
		}
		n, err := c.rewrite(ctx, due)
		if unreadable += n; err != nil {
			return err
		}
	}
}

// rewrite moves the live chunks of packs to new ones, in their present order. It returns how many were unreadable.
func (c *compactor) rewrite(ctx context.Context, packs []body.Pack) (unreadable int, err error) {
	for offset := uint32(0); len(packs) > 0; {
		l := c.owner.current()
		if l == nil {
			if l, err = c.owner.confirm(ctx); err != nil {
				return unreadable, err
			}
			if l.full != nil {
				return unreadable, l.full
			}
		}
		result, err := c.write(ctx, l.store, nil, func(ctx context.Context, b *packBuilder) error {
			for len(packs) > 0 {
				chunks, next, err := c.nextChunks(packs[0], offset, b)
				if err != nil {
					return err
				}
				n, err := c.readPack(ctx, l.store, packs[0], chunks, func(chunk body.RemoteChunk, data []byte) error {
					return b.add(chunk.ChunkID, chunk.Pack, data)
				})
				if unreadable, offset = unreadable+n, next; err != nil || next != 0 {
					return err
				}
				packs = packs[1:]
			}
			return nil
		})
		if err != nil {
			return unreadable, fmt.Errorf("compact: %w", err)
		}
		c.metrics.bytes.WithLabelValues("rewrite").Add(float64(result.size))
	}
	return unreadable, nil
}

// nextChunks returns the chunks of p from offset on that fit into b, and the offset of the next one, or 0 at the end.
func (c *compactor) nextChunks(p body.Pack, offset uint32, b *packBuilder) (chunks []body.RemoteChunk, next uint32, err error) {
	size, data := int64(b.writer.Len()), b.dataBytes
	for chunk := range c.bodies().PackChunks(p.Number, offset, &err) {
		if size >= packBytes || data >= maxPackData || b.writer.Count()+len(chunks) == body.MaxPackChunks {
			return chunks, chunk.Offset, nil
		}
		chunks, size, data = append(chunks, chunk), size+int64(chunk.Size), data+int64(chunk.Len)
	}
	return chunks, 0, err
}
