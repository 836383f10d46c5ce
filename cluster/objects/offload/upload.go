package offload

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/objects/pack"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

const (
	// packBytes is the size of object to aim for. It is below pack.TargetSize, at which a pack takes no more chunks.
	packBytes = pack.TargetSize / 16 * 15

	// maxPackData limits the mail in a pack, however well it compresses.
	maxPackData = 64 << 20

	parallelUploads   = 3
	summaryBatchBytes = 256 << 10

	// Bodies move early when a disk has less free space above its reserve than a tenth of its size. That threshold is
	// at least this much, but at most half the size.
	earlyUploadBytes = 4 << 30
)

// isFilling reports whether bodies should move early to keep space on d.
func (d Disk) isFilling() bool {
	return d.Total > 0 && d.Free-d.Reserve < min(d.Total/2, max(d.Total/10, earlyUploadBytes))
}

// uploader moves the bodies that are due to the store. Only its atomic fields are safe for concurrent use.
type uploader struct {
	*packer
	owner   *owner
	ages    *ages
	backlog backlog
	budget  int64 // how much mail is expected to fill a pack; 0 before the first

	waitingBytes atomic.Int64
	unreadable   atomic.Int64 // chunks skipped since the last rescan
}

func (u *uploader) reset() {
	u.backlog = backlog{}
	u.waitingBytes.Store(0)
	u.unreadable.Store(0)
}

// step uploads the full packs that are due, or a smaller one if its mail has waited long enough.
func (u *uploader) step(ctx context.Context, members []MemberStatus) (more bool, err error) {
	age := u.access.config().MoveAfter
	urgent := slices.ContainsFunc(members, func(m MemberStatus) bool { return m.Disk.isFilling() })
	if urgent {
		age = min(age, minUploadAge)
	}
	if time.Since(u.backlog.started) >= rescanInterval {
		u.backlog.rewind()
		u.unreadable.Store(0)
	}
	err = u.backlog.fill(u.cluster.Spool(), cutoff{u.ages.olderThan(age), u.cluster.Now().Add(-age)}, u.cluster.AppliedIndex())
	u.waitingBytes.Store(u.backlog.bytes)
	l := u.owner.current()
	if l == nil { // the renewal reports why
		return false, err
	}
	if i := slices.IndexFunc(members, func(m MemberStatus) bool { return m.Misconfigured && m.Node != u.deps.Node }); i >= 0 && !urgent {
		return false, conflict("no bodies are moved while node %s cannot read them: %s", members[i].Node, members[i].Error)
	}
	groups := u.split(age)
	if len(groups) == 0 {
		return false, err
	}
	err = cmp.Or(u.uploadAll(ctx, l, groups), err)
	u.waitingBytes.Store(u.backlog.bytes)
	return true, err
}

// split takes the chunks for some packs from the backlog, in the order of accounts and queues.
func (u *uploader) split(age time.Duration) (groups [][]candidate) {
	u.budget = cmp.Or(u.budget, packBytes)
	all, n := u.backlog.chunks, 0
	for size, full := fillPack(all, u.budget); full; size, full = fillPack(all[n:], u.budget) {
		n += size
	}
	if n == 0 && hasWaited(all, age) {
		n = len(all)
	}
	chunks := u.backlog.take(n)
	slices.SortFunc(chunks, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.item.Queue, b.item.Queue), cmp.Compare(a.item.ID, b.item.ID), cmp.Compare(a.Body, b.Body), cmp.Compare(a.N, b.N))
	})
	for len(chunks) > 0 {
		size, full := fillPack(chunks, u.budget)
		if _, half := fillPack(chunks, u.budget/2); !full && !half && len(groups) > 0 { // the new order has left a remainder
			u.putBack(chunks)
			break
		}
		groups, chunks = append(groups, chunks[:size]), chunks[size:]
	}
	return groups
}

// fillPack returns how many of the first chunks go into one pack, and whether they fill it.
func fillPack(chunks []candidate, budget int64) (n int, full bool) {
	for i, c := range chunks {
		if budget -= int64(c.Len); budget <= 0 || i+1 == body.MaxPackChunks {
			return i + 1, true
		}
	}
	return len(chunks), false
}

// hasWaited reports whether chunks that do not fill a pack should be uploaded: when no more have become due for a
// while, or when the first has waited as long again as its age.
func hasWaited(chunks []candidate, age time.Duration) bool {
	if len(chunks) == 0 {
		return false
	}
	byTime := func(a, b candidate) int { return a.found.Compare(b.found) }
	return time.Since(slices.MaxFunc(chunks, byTime).found) >= min(max(age/4, 3*time.Second), 15*time.Minute) ||
		time.Since(slices.MinFunc(chunks, byTime).found) >= min(max(age, time.Minute), time.Hour)
}

// putBack returns chunks to the front of the backlog.
func (u *uploader) putBack(chunks []candidate) {
	rest := u.backlog.take(len(u.backlog.chunks))
	u.backlog.add(chunks...)
	u.backlog.add(rest...)
}

// uploadAll uploads a pack for each group. After an error, the remaining chunks return to the backlog.
func (u *uploader) uploadAll(ctx context.Context, l *lease, groups [][]candidate) (firstErr error) {
	var mu sync.Mutex // guards groups, firstErr and u
	var wg sync.WaitGroup
	for range min(parallelUploads, len(groups)) {
		wg.Go(func() {
			mu.Lock()
			defer mu.Unlock()
			for len(groups) > 0 && firstErr == nil {
				group := groups[0]
				groups = groups[1:]
				mu.Unlock()
				done, result, err := u.upload(ctx, l, group)
				mu.Lock()
				u.putBack(group[done:])
				u.waitingBytes.Add(-result.dataBytes)
				if firstErr = cmp.Or(firstErr, err); err == nil && result.dataBytes >= packBytes/2 {
					u.budget = min(max(packBytes*result.dataBytes/result.size, packBytes/2), maxPackData)
				}
			}
		})
	}
	wg.Wait()
	u.putBack(slices.Concat(groups...))
	return firstErr
}

// upload writes one pack, and returns how many of the chunks need no further attempt.
func (u *uploader) upload(ctx context.Context, l *lease, chunks []candidate) (done int, result packResult, err error) {
	ids := make([]body.ChunkID, len(chunks))
	for i, c := range chunks {
		ids[i] = c.ChunkID
	}
	result, err = u.write(ctx, l.store, ids, func(ctx context.Context, b *packBuilder) error {
		var summaries summaryBatch
		for ; done < len(chunks) && !b.writer.Full() && ctx.Err() == nil; done++ {
			c := chunks[done]
			data, summary, err := u.read(c)
			if err != nil {
				u.unreadable.Add(1)
				u.log.Warn("cannot read a body for upload; it stays on the local disks for now", "body", c.Body, "chunk", c.N, "error", err)
			}
			if err != nil || data == nil {
				continue
			}
			if err := cmp.Or(b.add(c.ChunkID, 0, data), summaries.add(ctx, u.cluster, c.Body, summary)); err != nil {
				return err
			}
		}
		return cmp.Or(ctx.Err(), summaries.flush(ctx, u.cluster))
	})
	if err != nil {
		return 0, result, fmt.Errorf("upload: %w", err)
	}
	u.metrics.bytes.WithLabelValues("upload").Add(float64(result.size))
	return done, result, nil
}

// read returns a chunk, or nil if it is no longer local. For a first chunk it also returns the body's summary.
func (u *uploader) read(c candidate) (data, summary []byte, err error) {
	if data, err = u.bodies().LocalChunk(c.ChunkID); err != nil || data == nil || c.N > 0 || u.deps.Summarize == nil {
		return data, nil, err
	}
	var r io.Reader = bytes.NewReader(data)
	if c.Chunks > 1 {
		whole, err := u.bodies().Open(c.Body)
		if err != nil {
			return nil, nil, err
		}
		defer whole.Close()
		r = whole
	}
	summary, err = u.summarize(c, r)
	if mail.KindOf(err) == mail.Broken {
		if first, readErr := u.bodies().LocalChunk(c.ChunkID); first == nil && readErr == nil { // deleted meanwhile
			return nil, nil, nil
		}
	}
	return data, summary, err
}

// summarize returns the summary of a body, or nil if a parser panics. Malicious mail would otherwise crash each
// successive leader.
func (u *uploader) summarize(c candidate, r io.Reader) (summary []byte, err error) {
	defer func() {
		if p := recover(); p != nil {
			u.log.Error("panic while parsing a message for upload; please report this bug", "body", c.Body, "panic", p, "stack", string(debug.Stack()))
		}
	}()
	return u.deps.Summarize(r, c.item.Queue.IsQuarantine())
}

// summaryBatch collects summaries for body.PutSummaries.
type summaryBatch struct {
	command body.PutSummaries
	bytes   int
}

func (b *summaryBatch) add(ctx context.Context, p command.Proposer, id body.ID, summary []byte) error {
	if len(summary) == 0 || len(summary) > body.MaxSummaryBytes { // listings then read the body
		return nil
	}
	b.command.Summaries = append(b.command.Summaries, body.Summary{Body: id, Data: summary})
	if b.bytes += len(summary); b.bytes < summaryBatchBytes {
		return nil
	}
	return b.flush(ctx, p)
}

func (b *summaryBatch) flush(ctx context.Context, p command.Proposer) error {
	if b.bytes == 0 {
		return nil
	}
	c := b.command
	*b = summaryBatch{}
	return command.Do(ctx, p, c)
}
