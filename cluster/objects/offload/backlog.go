package offload

import (
	"errors"
	"slices"
	"sync"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

const (
	// The backlog is sorted by account before it is split into packs, so a larger one gives longer runs, but frees
	// disk space later.
	maxBacklogBytes  = 192 << 20
	maxBacklogChunks = 4 * body.MaxPackChunks

	maxStagedBodies = 4096             // that are checked again before the next rescan
	rescanInterval  = 10 * time.Minute // finds the chunks that were skipped or recalled

	// How many later messages are examined to find the message of a body. A large body is staged first, so other
	// messages may arrive before its own.
	smallBodyLookahead = 4
	largeBodyLookahead = 128

	// minUploadAge is the age at which bodies move when a disk fills up. Younger mail is probably being delivered.
	minUploadAge = 3 * time.Second

	samplesPerAge = 32
)

// ages tells how old a log entry is, which gives the age of a body that has no message. It is safe for concurrent use.
type ages struct {
	mu      sync.Mutex  // guards the fields below
	samples []ageSample // oldest first
	recent  []ageSample // the same, but only for minUploadAge
}

// ageSample is the index that had been applied at some time.
type ageSample struct {
	at    time.Time
	index uint64
}

// sample records the applied index, with enough history for the given age.
func (a *ages) sample(index uint64, age time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.samples, a.recent = addSample(a.samples, index, age), addSample(a.recent, index, minUploadAge)
}

func addSample(samples []ageSample, index uint64, age time.Duration) []ageSample {
	if len(samples) == 0 || time.Since(samples[len(samples)-1].at) >= age/samplesPerAge {
		samples = append(samples, ageSample{time.Now(), index})
	}
	for len(samples) > 1 && time.Since(samples[1].at) >= age {
		samples = samples[1:]
	}
	return samples
}

// olderThan returns the last index that is known to have at least the given age.
func (a *ages) olderThan(age time.Duration) (index uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range slices.Concat(a.samples, a.recent) {
		if time.Since(s.at) >= age {
			index = max(index, s.index)
		}
	}
	return index
}

// candidate is a local chunk that is due for upload.
type candidate struct {
	body.LocalChunkInfo
	item  spool.Item // a message with the body; zero if none is known
	found time.Time
}

// cutoff says which bodies are due.
type cutoff struct {
	index   uint64    // bodies created up to this log entry
	arrived mail.Time // and bodies of the messages that arrived up to this time
}

// backlog finds the chunks that are due, oldest first. Bodies are numbered in the order of their creation, so each
// scan continues where the last one has stopped.
type backlog struct {
	chunks  []candidate
	bytes   int64
	next    body.ChunkID // where the next scan starts
	staged  []body.ID    // passed while they were incomplete
	started time.Time    // of the pass from the first body
}

func (b *backlog) isFull() bool {
	return b.bytes >= maxBacklogBytes || len(b.chunks) >= maxBacklogChunks
}

func (b *backlog) add(c ...candidate) {
	for _, c := range c {
		b.chunks, b.bytes = append(b.chunks, c), b.bytes+int64(c.Len)
	}
}

// take removes and returns the first n chunks.
func (b *backlog) take(n int) []candidate {
	taken := slices.Clone(b.chunks[:n])
	b.chunks = slices.Delete(b.chunks, 0, n)
	for _, c := range taken {
		b.bytes -= int64(c.Len)
	}
	return taken
}

// rewind makes the next scan start from the first body again.
func (b *backlog) rewind() {
	b.next, b.staged, b.started = body.ChunkID{}, nil, time.Now()
}

// fill adds the chunks that have become due. applied is an index that r has applied.
func (b *backlog) fill(r spool.Reader, due cutoff, applied uint64) error {
	if err := b.recheckStaged(r); err != nil {
		return err
	}
	var err error
	var known map[body.ChunkID]bool
	if slices.ContainsFunc(b.chunks, func(c candidate) bool { return c.Body >= b.next.Body }) { // after rewind
		known = make(map[body.ChunkID]bool, len(b.chunks))
		for _, c := range b.chunks {
			known[c.ChunkID] = true
		}
	}
	var last candidate
	for info := range r.Bodies().LocalChunks(b.next, &err) {
		if b.next = info.ChunkID; b.isFull() {
			return nil
		}
		if info.Body != last.Body {
			c, arrived := describe(r, info)
			if info.Body.Index() > due.index && (arrived == 0 || arrived > due.arrived) {
				return nil
			}
			if last = c; info.Staged && len(b.staged) < maxStagedBodies && !slices.Contains(b.staged, info.Body) {
				b.staged = append(b.staged, info.Body)
			}
		}
		if !last.Staged && !known[info.ChunkID] {
			last.LocalChunkInfo = info
			b.add(last)
		}
		b.next.N++
	}
	if damage, ok := errors.AsType[*kv.DamageError](err); ok {
		if id, n, ok := body.ParseChunkKey(damage.Key); ok { // the next scan skips it
			b.next = body.ChunkID{Body: id, N: n + 1}
		}
	}
	if end := mail.NewID(applied+1, 0); err == nil && end > b.next.Body { // skips the tombstones of delivered mail next time
		b.next = body.ChunkID{Body: end}
	}
	return err
}

// recheckStaged adds the chunks of the staged bodies that have been committed since the scan passed them.
func (b *backlog) recheckStaged(r spool.Reader) (err error) {
	b.staged = slices.DeleteFunc(b.staged, func(id body.ID) bool {
		var c candidate
		if err != nil || b.isFull() {
			return false
		}
		for info := range r.Bodies().LocalChunksOf(id, &err) {
			if info.Staged {
				return false
			}
			if c.Body == 0 {
				c, _ = describe(r, info)
			}
			c.LocalChunkInfo = info
			b.add(c)
		}
		return true
	})
	return err
}

// describe returns the candidate for a chunk, and a time at which its body existed, or 0 if none is known.
func describe(r spool.Reader, info body.LocalChunkInfo) (c candidate, arrived mail.Time) {
	c = candidate{LocalChunkInfo: info, found: time.Now()}
	lookahead := smallBodyLookahead
	if info.Chunks > 1 && !info.Staged {
		lookahead = largeBodyLookahead
	}
	var err error // an unreadable message only costs its place in the order
	for m := range r.MessagesByID(info.Body, &err) {
		if m.Body == info.Body {
			c.item = spool.Item{Queue: m.Queue, ID: m.ID}
			return c, m.Arrived
		}
		if arrived == 0 {
			arrived = m.Arrived
		}
		if lookahead--; lookahead == 0 {
			break
		}
	}
	return c, arrived
}
