package objcache

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/cluster/consensus/logadapter"
	"bsmtpd/cluster/objects/pack"
	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

const latency = 20 * time.Millisecond

// fixture is a Cache of MinSize with a real state store, on a fake clock.
type fixture struct {
	t       *testing.T
	db      *kv.Store
	store   *memStore
	cache   *Cache
	rng     *rand.ChaCha8
	lastID  mail.ID
	bodies  map[body.ID][]byte
	catchUp func() error
	marks   int // MarkPackDamaged commands
}

func withFixture(t *testing.T, fn func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		log := slog.New(slog.DiscardHandler)
		db, err := kv.Open("/db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 4 << 20, Logger: logadapter.Pebble{Log: log}})
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		f := &fixture{t: t, db: db, store: &memStore{objects: map[string][]byte{}}, rng: rand.NewChaCha8([32]byte{}),
			bodies: map[body.ID][]byte{}, catchUp: func() error { return nil }}
		f.cache = New(Deps{Store: func() (objstore.Store, error) { return f.store, nil }, Size: func() int64 { return MinSize }, State: f.state,
			CatchUp: func(context.Context) error { return f.catchUp() }, Proposer: f, Log: log, Metrics: NewMetrics(metric.New())})
		defer f.cache.Close()
		f.apply(body.SetObjectStore{New: body.ObjectStore{Mode: body.StoreOn, ID: "store"}}.Apply)
		fn(f)
	})
}

func (f *fixture) state() body.Reader { return body.Reader{R: f.db, Remote: f.cache} }

func (f *fixture) apply(fn func(body.Writer) error) {
	f.t.Helper()
	tx := f.db.Begin()
	w := body.Writer{Tx: tx, Now: mail.At(time.Now()), StageTTL: time.Hour, NewID: func() mail.ID { f.lastID++; return f.lastID }}
	if err := errors.Join(fn(w), tx.Commit()); err != nil {
		f.t.Fatal(err)
	}
}

// ProposeCommand implements command.Proposer.
func (f *fixture) ProposeCommand(_ context.Context, req command.Request) (any, error) {
	f.marks++
	f.apply(req.Command().(body.MarkPackDamaged).Apply)
	return nil, nil
}

// put stores a local body of random bytes.
func (f *fixture) put(size int) (id body.ID) {
	data := make([]byte, size)
	f.rng.Read(data)
	f.apply(func(w body.Writer) (err error) {
		for n, chunk := range slices.Collect(slices.Chunk(data, body.ChunkBytes)) {
			if id, err = w.Stage(id, n, chunk); err != nil {
				return err
			}
		}
		return w.CommitStaged(id, 1)
	})
	f.bodies[id] = data
	return id
}

// upload stores bodies of the given sizes in one pack.
func (f *fixture) upload(sizes ...int) (ids []body.ID) {
	for _, size := range sizes {
		ids = append(ids, f.put(size))
	}
	f.pack(0, ids...)
	return ids
}

// uploadScattered stores n small bodies, each in its own pack.
func (f *fixture) uploadScattered(n int) (ids []body.ID) {
	for range n {
		ids = append(ids, f.upload(200)...)
	}
	return ids
}

// pack moves bodies to a new pack. from is their current pack, or 0 if they are local.
func (f *fixture) pack(from body.PackNumber, ids ...body.ID) {
	begin, commit := body.BeginPack{ID: pack.NewID(f.rng)}, body.CommitPack{}
	f.rng.Read(begin.Key[:])
	pw := pack.NewWriter(begin.ID, (*pack.Key)(&begin.Key))
	for _, id := range ids {
		for n, data := range slices.Collect(slices.Chunk(f.bodies[id], body.ChunkBytes)) {
			c := body.ChunkID{Body: id, N: n}
			loc, err := pw.Add(c.Name(), data)
			if err != nil {
				f.t.Fatal(err)
			}
			begin.Chunks = append(begin.Chunks, c)
			commit.Chunks = append(commit.Chunks, body.RemoteChunk{ChunkID: c, Pack: from, Offset: loc.Offset, Size: loc.Size, Len: uint32(len(data)), Checksum: body.Checksum(data)})
		}
	}
	f.store.set(pack.ID(begin.ID).Object(), pw.Finish())
	commit.Size = int64(pw.Len())
	f.apply(func(w body.Writer) (err error) {
		if commit.Pack, err = begin.Apply(w); err == nil {
			_, err = commit.Apply(w)
		}
		return err
	})
}

func (f *fixture) packOf(id body.ID) *body.Pack {
	c, err := f.state().RemoteChunk(body.ChunkID{Body: id})
	if c == nil {
		f.t.Fatal("the body is not remote", err)
	}
	p, _ := f.state().Pack(c.Pack)
	return p
}

// read reads a body and compares it with what was stored.
func (f *fixture) read(id body.ID) error {
	r, err := f.state().Open(id)
	if err != nil {
		return err
	}
	data, err := io.ReadAll(r)
	if err == nil && !bytes.Equal(data, f.bodies[id]) {
		f.t.Errorf("body %s has the wrong content", id)
	}
	return err
}

func (f *fixture) mustRead(ids ...body.ID) {
	f.t.Helper()
	for _, id := range ids {
		if err := f.read(id); err != nil {
			f.t.Error(err)
		}
	}
}

func (f *fixture) wantRequests(want int64) {
	f.t.Helper()
	if got := f.store.requests.Load(); got != want {
		f.t.Errorf("%d requests, want %d", got, want)
	}
}

func repeat(count, size int) []int { return slices.Repeat([]int{size}, count) }

// memStore is a read-only store that answers after latency.
type memStore struct {
	objstore.Store
	requests, corruptReplies atomic.Int64

	mu           sync.Mutex // guards the fields below
	objects      map[string][]byte
	fault        func(ctx context.Context, name string) error
	active, peak int
}

// set replaces an object, or deletes it if data is nil, and returns its previous content.
func (s *memStore) set(name string, data []byte) (old []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old, s.objects[name] = s.objects[name], data
	return old
}

func (s *memStore) setFault(fault func(context.Context, string) error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fault = fault
}

func hang(ctx context.Context, _ string) error {
	<-ctx.Done()
	return ctx.Err()
}

func (s *memStore) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	s.requests.Add(1)
	s.mu.Lock()
	data, fault := s.objects[name], s.fault
	s.active++
	s.peak = max(s.peak, s.active)
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.active--
	}()
	if fault != nil {
		if err := fault(ctx, name); err != nil {
			return nil, err
		}
	}
	if err := host.Sleep(ctx, latency); err != nil {
		return nil, err
	}
	if data == nil {
		return nil, objstore.ErrNotFound
	}
	size := int64(len(data))
	data = bytes.Clone(data[min(offset, size):min(offset+length, size)])
	if s.corruptReplies.Add(-1) >= 0 {
		data[len(data)/2]++
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}
