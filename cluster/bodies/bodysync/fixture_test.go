package bodysync

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"bsmtpd/cluster/bodies/prefetch"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/consensus/logadapter"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
	"bsmtpd/test/crashfs"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// network routes RPCs to members in memory. Its tests run in simulated time.
type network struct {
	t       *testing.T
	members map[string]*member
	wrap    func(r *http.Request, response io.Reader) io.Reader // may be nil
}

func newNetwork(t *testing.T) *network { return &network{t: t, members: map[string]*member{}} }

func (n *network) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	n.members[r.URL.Host].mux.ServeHTTP(w, r)
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	resp := w.Result()
	if n.wrap != nil {
		resp.Body = io.NopCloser(n.wrap(r, resp.Body))
	}
	return resp, nil
}

func (n *network) client() Client { return Client{&http.Client{Transport: n}} }

// prepare runs an Attempt of the leader n1.
func (n *network) prepare(follower string, number uint64) (*Coverage, error) {
	return n.client().AwaitPrepared(n.t.Context(), follower, Attempt{"n1", 9, number}, func(err error) { n.t.Error(err) })
}

// member is a node with a real state store and a log in memory. It implements Replica.
type member struct {
	net      *network
	disk     *crashfs.FS
	db       *kv.Store
	mux      *http.ServeMux
	follower *Follower
	stop     func()

	entries  map[uint64][]byte // the log; each entry is one chunk
	applied  Position
	recalls  Recalls
	free     atomic.Uint64
	diverged bool
	lock     chan struct{}
}

func (n *network) add(name string) *member {
	m := &member{net: n, disk: crashfs.New(), entries: map[uint64][]byte{}, lock: make(chan struct{}, 1)}
	m.free.Store(1 << 30)
	n.members[name] = m
	m.start()
	n.t.Cleanup(func() { m.stop() })
	return m
}

func (m *member) must(err error) {
	m.net.t.Helper()
	if err != nil {
		m.net.t.Fatal(err)
	}
}

func (m *member) start() {
	var err error
	logger := logadapter.Pebble{Log: slog.New(slog.DiscardHandler), Fail: m.must}
	m.db, err = kv.Open("/", kv.Options{FS: m.disk, CacheBytes: 1 << 20, Logger: logger})
	m.must(err)
	server := &Server{State: m.db, Recalls: &m.recalls, NewLog: func() body.Log { return m }, IsLeader: func(uint64) bool { return true }}
	m.follower = NewFollower(m, server, m.net.client(), slog.New(slog.DiscardHandler))
	m.mux = http.NewServeMux()
	m.mux.HandleFunc(PathList, server.ServeList)
	m.mux.HandleFunc(PathFetch, server.ServeFetch)
	m.mux.HandleFunc(PathPrepare, m.follower.ServePrepare)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { m.follower.Run(ctx) })
	m.stop = func() {
		cancel()
		wg.Wait()
		m.must(m.db.Close())
	}
}

// crash restarts the member after a power failure.
func (m *member) crash() {
	disk := m.disk.CrashClone(vfs.CrashCloneCfg{})
	m.stop()
	m.disk = disk
	m.start()
}

// apply applies the entries up to index, which are all of one term.
func (m *member) apply(index, term uint64, change func(w body.Writer) error) {
	m.must(m.Write(func(tx kv.Tx) error {
		key := binary.BigEndian.AppendUint64([]byte("0/term/"), term)
		value, err := tx.Get(key)
		record, found := machine.DecodeTerm(key, value)
		if record.Last = index; !found {
			record.First = m.applied.Index + 2
		}
		state, loadErr := machine.Load(tx)
		return errors.Join(err, loadErr, tx.Set(key, kv.Encode(record)), state.Skip(tx, index), change(body.Writer{Tx: tx, Now: 1}))
	}))
	m.applied = Position{index, term}
}

// receive stores one message of the given size in each of the entries from first to last. Those at even indexes stay
// in the log. The messages of different branches differ, but have equal lengths.
func (m *member) receive(branch string, first, last, term uint64, size int) {
	m.apply(last, term, func(w body.Writer) (err error) {
		for index := first; index <= last; index++ {
			if w.Locate = nil; index%2 == 0 {
				w.Locate = func(chunk []byte) body.LogPos {
					m.entries[index] = chunk
					return body.NewLogPos(index, 0, chunk)
				}
			}
			err = errors.Join(err, w.Put(mail.NewID(index, 0), message(branch, index, size), 1))
		}
		return err
	})
}

func message(branch string, index uint64, size int) []byte {
	return fmt.Appendf(nil, "%s%09d%s", branch, index, strings.Repeat(".", size-9-len(branch)))
}

// chunks returns the data of all readable chunks, including prefetched ones.
func (m *member) chunks() map[chunkID]string {
	state := m.db.Snapshot()
	defer state.Close()
	var err error
	all := map[chunkID]string{}
	for ref := range dump.StoredChunks(state, nil, &err) {
		data, err := dump.Source{Snapshot: state, Live: m.db, Log: m}.ReadChunk(ref)
		if m.must(err); data != nil {
			all[idOf(ref)] = string(data)
		}
	}
	m.must(err)
	return all
}

func (m *member) wantChunksOf(other *member) {
	m.net.t.Helper()
	if got, want := m.chunks(), other.chunks(); !maps.Equal(got, want) {
		m.net.t.Errorf("the follower's %d chunks differ from the source's %d", len(got), len(want))
	}
}

func (m *member) Chunk(p body.LogPos) ([]byte, error) {
	if data := m.entries[p.Index]; data != nil {
		return data, nil
	}
	return nil, mail.Fail(mail.NotFound, "not in the log")
}

var errDiverged = errors.New("diverged")

func (m *member) Diverge(uint64, Attempt, Position) error {
	m.diverged = true
	return errDiverged
}

func (m *member) Write(change func(kv.Tx) error) error {
	m.lock <- struct{}{}
	defer func() { <-m.lock }()
	tx := m.db.Begin()
	if err := change(tx); err != nil {
		return errors.Join(err, tx.Discard())
	}
	return tx.Commit()
}

func (m *member) DiskUsage() (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: 1 << 30, AvailBytes: m.free.Load()}, nil
}

func (m *member) PeerNames() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.net.members)), func(name string) bool { return m.net.members[name] == m })
}

func (m *member) AcceptsLeader(uint64) bool                { return true }
func (m *member) Replay(context.Context, Attempt) Position { return m.applied }
func (m *member) DiscardPrefetched() error                 { return prefetch.Discard(m.db) }
func (m *member) HasEntry(index uint64) bool               { return m.entries[index] != nil }
func (m *member) ReclaimSpace()                            {}

// readerFunc is an io.Reader.
type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }
