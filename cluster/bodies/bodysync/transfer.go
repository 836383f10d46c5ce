package bodysync

import (
	"context"
	"errors"
	"sync"
	"time"

	"bsmtpd/cluster/bodies/prefetch"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"

	"golang.org/x/sync/errgroup"
)

const (
	// parallelFetches lets the source read while the follower writes. It leaves half of the connection's HTTP/2
	// flow-control window for other RPCs.
	parallelFetches = 2

	maxFetchBytes = 16 << 20 // data per request
	maxWriteBytes = 1 << 20  // data per transaction, plus at most one chunk

	// The state store is flushed up to this many times in a transfer. A crash loses one of those parts, and what has
	// arrived during the last flushes.
	flushesPerTransfer = 64
)

// transfer fetches and stores the missing chunks of a round.
type transfer struct {
	*round
	flushBytes int64         // bytes between flushes
	flushDue   chan struct{} // capacity 1; requests a flush

	mu        sync.Mutex // guards the fields below and gaps
	remaining int64
	unflushed int64
}

// job is the chunks of one request, and the position of the page that listed them.
type job struct {
	at   Position
	refs []dump.ChunkRef
}

func newTransfer(r *round) *transfer {
	return &transfer{round: r, flushBytes: max(r.missingBytes/flushesPerTransfer, maxWriteBytes/4), flushDue: make(chan struct{}, 1), remaining: r.missingBytes}
}

// run fetches the chunks, and flushes them in the background. Fetching does not wait for the flushes, whose latency
// would otherwise make even a small round so slow that the rounds never get shorter.
func (t *transfer) run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		defer close(t.flushDue)
		return t.fetchAll(ctx)
	})
	group.Go(func() error {
		for range t.flushDue {
			if err := t.f.local.State.Flush(); err != nil {
				return err
			}
		}
		return nil
	})
	return group.Wait()
}

func (t *transfer) fetchAll(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	jobs := make(chan job)
	for range parallelFetches {
		group.Go(func() error {
			w := &chunkWriter{transfer: t}
			for j := range jobs {
				if err := t.fetch(ctx, j, w); err != nil {
					return err
				}
			}
			return nil
		})
	}
	group.Go(func() error {
		defer close(jobs)
		return t.eachPage(ctx, t.firstMissing, func(p page) error { return t.queue(ctx, p, jobs) })
	})
	return group.Wait()
}

// queue divides the missing chunks of a page into jobs.
func (t *transfer) queue(ctx context.Context, p page, jobs chan<- job) error {
	missing, _, err := t.split(p.refs)
	if err != nil {
		return err
	}
	if t.stateIndex > p.At.Index { // the node is ahead of the leader's state, so it may have deleted these chunks
		t.addGaps(missing)
		return nil
	}
	for len(missing) > 0 {
		count := 0
		for bytes := 0; count < min(len(missing), MaxFetchChunks) && bytes < maxFetchBytes; count++ {
			bytes += missing[count].Len
		}
		select {
		case jobs <- job{p.At, missing[:count]}:
		case <-ctx.Done():
			return ctx.Err()
		}
		missing = missing[count:]
	}
	return nil
}

func (t *transfer) addGaps(refs []dump.ChunkRef) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, ref := range refs {
		t.gaps.add(idOf(ref))
	}
}

// fetch gets the chunks of a job from the leader, and those that the leader cannot read from the other members.
func (t *transfer) fetch(ctx context.Context, j job, w *chunkWriter) error {
	w.at = j.at
	lacking, err := t.fetchFrom(ctx, t.Leader, j, w)
	if err != nil {
		return err
	}
	for _, node := range t.f.replica.PeerNames() {
		if len(lacking) == 0 || node == t.Leader {
			continue
		}
		if lacking, err = t.fetchFrom(ctx, node, job{j.at, lacking}, w); err != nil && !errors.As(err, new(sourceError)) {
			return err
		}
	}
	t.addGaps(lacking)
	return ctx.Err()
}

// fetchFrom stores the chunks that a member supplies, even if the request then fails, and returns the others.
func (t *transfer) fetchFrom(ctx context.Context, node string, j job, w *chunkWriter) (lacking []dump.ChunkRef, err error) {
	settled := make([]bool, len(j.refs))
	var writeErr error
	err = t.f.client.Fetch(ctx, node, j.at, j.refs, func(i int, data []byte, err error) error {
		// A chunk that the leader has deleted or uploaded is in no later snapshot, unless it is among its Recalls.
		if settled[i] = err == nil || err == ErrAbsent && node == t.Leader; settled[i] {
			t.f.received.Add(int64(len(data)))
			t.progress.update(func(m *meter) { m.add(time.Now(), int64(j.refs[i].Len)) })
		}
		if err == nil {
			writeErr = w.add(j.refs[i], data)
		}
		return writeErr
	})
	if writeErr == nil {
		writeErr = w.write()
	}
	if writeErr != nil {
		return nil, writeErr
	}
	for i, ref := range j.refs {
		if !settled[i] {
			lacking = append(lacking, ref)
		}
	}
	if err != nil {
		err = sourceError{err}
	}
	return lacking, err
}

// stored counts written bytes, and requests a flush if one is due.
func (t *transfer) stored(bytes int64) {
	t.mu.Lock()
	t.remaining -= bytes
	t.unflushed += bytes
	due := t.unflushed >= t.flushBytes
	if due {
		t.unflushed = 0
	}
	t.mu.Unlock()
	if due {
		select {
		case t.flushDue <- struct{}{}:
		default:
		}
	}
}

// chunkWriter collects the chunks of one job, and writes them in transactions.
type chunkWriter struct {
	transfer *transfer
	at       Position // of the job
	refs     []dump.ChunkRef
	values   []byte // the records of refs, each one byte longer than its data
}

func (w *chunkWriter) add(ref dump.ChunkRef, data []byte) error {
	w.refs, w.values = append(w.refs, ref), body.AppendInline(w.values, data)
	if int64(len(w.values)) < min(maxWriteBytes, w.transfer.flushBytes) {
		return nil
	}
	return w.write()
}

func (w *chunkWriter) write() error {
	if len(w.refs) == 0 {
		return nil
	}
	t, bytes := w.transfer, sizeOf(w.refs)
	t.mu.Lock()
	remaining := max(t.remaining, bytes)
	t.mu.Unlock()
	err := t.checkSpace(remaining)
	if err == nil {
		err = t.f.replica.Write(w.put)
	}
	if w.refs, w.values = w.refs[:0], w.values[:0]; err == nil {
		t.stored(bytes)
	}
	return err
}

func (w *chunkWriter) put(tx kv.Tx) error {
	t := w.transfer
	if err := checkUnchanged(tx, t.stateIndex); err != nil {
		return err
	}
	values := w.values
	for _, ref := range w.refs {
		key, value := ref.Key(), values[:1+ref.Len]
		values = values[len(value):]
		if ref.Body < mail.NewID(t.stateIndex+1, 0) { // never overwrite a chunk of the applied state
			if held, err := t.holds(t.f.local.State, key); err != nil {
				return err
			} else if held {
				continue
			}
		}
		if err := tx.Set(key, value); err != nil {
			return err
		}
	}
	return prefetch.Marker(w.at).Write(tx)
}
