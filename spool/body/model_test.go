package body

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"slices"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"

	"github.com/cockroachdb/pebble/v2/vfs"
	"pgregory.net/rapid"
)

// model drives a body store and tracks its expected contents, without queues, messages or accounts.
type model struct {
	*rapid.T
	db        *kv.Store
	log       fakeLog
	index     uint64 // index of the last log entry
	compacted uint64 // log entries up to this index have been deleted
	now       mail.Time

	committed map[ID]*modelBody // bodies with references
	staged    map[ID]*modelBody // bodies without references yet
}

type modelBody struct {
	data   []byte
	refs   int
	expiry mail.Time
	chunks int
}

// fakeLog is an in-memory Log, keyed by entry index.
type fakeLog map[uint64][]byte

func (l fakeLog) Chunk(p LogPos) ([]byte, error) {
	e, ok := l[p.Index]
	if !ok {
		return nil, mail.Fail(mail.NotFound, "the log was cut")
	}
	b := e[p.Offset : p.Offset+p.Len]
	if crc32.ChecksumIEEE(b) != p.Checksum {
		return nil, fmt.Errorf("%+v is not what was written", p)
	}
	return b, nil
}

const stageTTL = time.Hour

// apply runs change as one command in its own log entry.
func (m *model) apply(change func(Writer) error) {
	m.Helper()
	m.index++
	ids := 0
	tx := m.db.Begin()
	err := change(Writer{Tx: tx, Now: m.now, StageTTL: stageTTL,
		NewID: func() mail.ID { ids++; return mail.NewID(m.index, ids-1) },
		Locate: func(chunk []byte) LogPos {
			offset := len(m.log[m.index])
			m.log[m.index] = append(m.log[m.index], chunk...)
			return LogPos{Index: m.index, Offset: uint32(offset), Len: uint32(len(chunk)), Checksum: crc32.ChecksumIEEE(chunk)}
		}})
	if err != nil {
		m.Fatal(err)
	}
	if err := tx.Commit(); err != nil {
		m.Fatal(err)
	}
}

func (m *model) reader() Reader { return Reader{R: m.db, Log: m.log} }

// drawChunk draws a chunk with a size on either side of MinLogChunkBytes.
func (m *model) drawChunk() []byte {
	n := rapid.SampledFrom([]int{1, MinLogChunkBytes - 1, MinLogChunkBytes, 5000}).Draw(m.T, "bytes")
	return bytes.Repeat([]byte{byte('a' + m.index%26)}, n)
}

func (m *model) drawID(byID map[ID]*modelBody) ID {
	if len(byID) == 0 {
		m.Skip("there is none")
	}
	return rapid.SampledFrom(slices.Sorted(maps.Keys(byID))).Draw(m.T, "body")
}

func (m *model) Put(*rapid.T) {
	t := &modelBody{data: m.drawChunk(), refs: rapid.IntRange(1, 3).Draw(m.T, "users")}
	m.apply(func(w Writer) error {
		id := w.NewID()
		m.committed[id] = t
		return w.Put(id, t.data, t.refs)
	})
}

func (m *model) AddRef(*rapid.T) {
	id := m.drawID(m.committed)
	m.committed[id].refs++
	m.apply(func(w Writer) error { return w.AddRef(id) })
}

func (m *model) Release(*rapid.T) {
	id := m.drawID(m.committed)
	if m.committed[id].refs--; m.committed[id].refs == 0 {
		delete(m.committed, id)
	}
	m.apply(func(w Writer) error { return w.Release(id) })
}

func (m *model) Stage(*rapid.T) {
	chunk := m.drawChunk()
	m.apply(func(w Writer) error {
		id, err := w.Stage(0, 0, chunk)
		m.staged[id] = &modelBody{data: chunk, expiry: m.now.Add(stageTTL), chunks: 1}
		return err
	})
}

func (m *model) StageMore(*rapid.T) {
	id, chunk := m.drawID(m.staged), m.drawChunk()
	t := m.staged[id]
	t.data = append(bytes.Clone(t.data), chunk...)
	t.chunks++
	for range 2 { // the second call is a duplicate
		m.apply(func(w Writer) error {
			got, err := w.Stage(id, t.chunks-1, chunk)
			if got != id {
				m.Errorf("a chunk of body %s went to %s", id, got)
			}
			return err
		})
	}
}

func (m *model) CommitStaged(*rapid.T) {
	id := m.drawID(m.staged)
	t := m.staged[id]
	delete(m.staged, id)
	m.committed[id] = t
	t.refs = rapid.IntRange(1, 2).Draw(m.T, "users")
	m.apply(func(w Writer) error {
		if size, err := w.StagedSize(id); err != nil || size != int64(len(t.data)) {
			m.Errorf("staged body %s has %d bytes, %v; want %d", id, size, err, len(t.data))
		}
		return w.CommitStaged(id, t.refs)
	})
}

func (m *model) ReleaseStaged(*rapid.T) {
	id := m.drawID(m.staged)
	delete(m.staged, id)
	m.apply(func(w Writer) error { return w.Release(id) })
}

func (m *model) AdvanceClock(*rapid.T) {
	m.now = m.now.Add(40 * time.Minute)
	expired := 0
	for id, t := range m.staged {
		if t.expiry <= m.now {
			expired++
			delete(m.staged, id)
		}
	}
	if found, err := m.reader().HasExpired(m.now); found != (expired > 0) || err != nil {
		m.Errorf("%d bodies are past their time; said: %v, %v", expired, found, err)
	}
	m.apply(func(w Writer) error {
		out, err := w.Expire(1000)
		if out.Dropped != expired || out.Scanned != expired || len(out.Damaged) != 0 {
			m.Errorf("%d bodies are past their time; %+v", expired, out)
		}
		return err
	})
}

func (m *model) CompactLog(*rapid.T) {
	m.compactTo(uint64(rapid.IntRange(int(m.compacted), int(m.index)).Draw(m.T, "through")))
}

// compactTo copies out the live chunks of the log entries up to through, and then deletes those entries.
func (m *model) compactTo(through uint64) {
	for done, more := uint64(0), true; more; {
		s, err := m.reader().LogChunks(m.compacted, through, done, 6000)
		if err != nil {
			m.Fatal(err)
		}
		for i, c := range s.Chunks {
			if !c.Stale {
				s.Chunks[i].Bytes, _ = m.log.Chunk(c.Pos)
			}
		}
		tx := m.db.Begin()
		if CopyOut(tx, s) != nil || tx.Commit() != nil {
			m.Fatal("the chunks cannot be written")
		}
		done, more = s.LastIndex, s.More
	}
	for ; m.compacted < through; m.compacted++ {
		delete(m.log, m.compacted+1)
	}
}

// Check reads every body and verifies the records against the model's references.
func (m *model) Check(*rapid.T) {
	for _, byID := range []map[ID]*modelBody{m.committed, m.staged} {
		for id, t := range byID {
			r, err := m.reader().Open(id)
			if err != nil {
				m.Fatal(err)
			}
			if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, t.data) {
				m.Errorf("body %s has %d bytes, %v; want %d", id, len(got), err, len(t.data))
			}
		}
	}
	fault := func(format string, args ...any) { m.Errorf(format, args...) }
	bodies, size, err := m.reader().Verify(VerifyOptions{BatchSize: 2, ReportLoss: fault, ReportLeak: fault, OnRecord: func() {},
		EachRef: func(addRef func(ID, int64, string, bool), _ bool) error {
			for id, t := range m.committed {
				for range t.refs {
					addRef(id, int64(len(t.data)), "somebody", false)
				}
			}
			return nil
		}})
	for _, byID := range []map[ID]*modelBody{m.committed, m.staged} {
		for _, t := range byID {
			bodies--
			size -= int64(len(t.data))
		}
	}
	if bodies != 0 || size != 0 || err != nil {
		m.Errorf("there are %d bodies and %d bytes too many, %v", bodies, size, err)
	}
}

// The package can store, share and read bodies without package spool. No record remains once all references are
// released.
func TestBodyStoreMatchesModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := newModel(t)
		defer m.db.Close()
		t.Repeat(map[string]func(*rapid.T){"": m.Check, "keep": m.Put, "share": m.AddRef, "drop": m.Release, "drop more": m.Release,
			"stage": m.Stage, "stage more": m.StageMore, "keep staged": m.CommitStaged, "drop staged": m.ReleaseStaged, "wait": m.AdvanceClock, "cut the log": m.CompactLog})
		for len(m.committed) > 0 {
			m.Release(t)
		}
		m.now = m.now.Add(stageTTL)
		m.AdvanceClock(t)
		m.compactTo(m.index)
		var err error
		for key := range m.db.Scan([]byte{0}, []byte{0xff}, &err) {
			t.Errorf("row %q is left", key)
		}
		if err != nil {
			t.Fatal(err)
		}
	})
}

// A committed body with an undecodable reference count is kept, and a staged one still expires.
func TestDamagedRefCountsAreReported(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := newModel(t)
		defer m.db.Close()
		var committed, staged ID
		m.apply(func(w Writer) (err error) {
			committed = w.NewID()
			staged, err = w.Stage(0, 0, m.drawChunk())
			return errors.Join(err, w.Put(committed, []byte("a text"), 2), w.Tx.Set(refCountKey(committed), []byte{0xff}), w.Tx.Set(refCountKey(staged), []byte{0xff}))
		})
		m.apply(func(w Writer) error {
			for _, err := range []error{w.AddRef(committed), w.Release(committed), w.CommitStaged(staged, 1)} {
				if mail.KindOf(err) != mail.Broken {
					t.Errorf("a count that does not decode: %v", err)
				}
			}
			return nil
		})
		if got, err := m.reader().ReadSmall(committed, 6); string(got) != "a text" || err != nil {
			t.Errorf("%q, %v", got, err)
		}
		m.now = m.now.Add(stageTTL)
		m.apply(func(w Writer) error {
			out, err := w.Expire(10)
			if out.Scanned != 1 || out.Dropped != 0 || len(out.Damaged) != 1 {
				t.Errorf("%+v", out)
			}
			return err
		})
		if got, err := m.db.Get(chunkKey(staged, 0)); got != nil || err != nil {
			t.Errorf("the staged text is still there, %v", err)
		}
	})
}

func newModel(t *rapid.T) *model {
	db, err := kv.Open("archive", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20, Logger: quietLogger{}})
	if err != nil {
		t.Fatal(err)
	}
	return &model{T: t, db: db, log: fakeLog{}, now: 1, committed: map[ID]*modelBody{}, staged: map[ID]*modelBody{}}
}

type quietLogger struct{}

func (quietLogger) Infof(string, ...any)              {}
func (quietLogger) Errorf(string, ...any)             {}
func (quietLogger) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }
