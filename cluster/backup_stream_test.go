package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"math/rand/v2"
	"testing"

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// readStream opens a stream of the node's state and reads all of it.
func (fx *fixture) readStream() (*dump.Stream, []byte) {
	fx.t.Helper()
	s, err := fx.node.openStream()
	if err != nil {
		fx.t.Fatal(err)
	}
	defer s.Close()
	b, err := io.ReadAll(s)
	if err != nil {
		fx.t.Fatal(err)
	}
	if int64(len(b)) != s.Size() {
		fx.t.Errorf("the stream has %d bytes, and %d were announced", len(b), s.Size())
	}
	return s, b
}

// loadStream imports a stream into a new in-memory state store.
func loadStream(t *testing.T, stream []byte) (*kv.Store, *dump.Reader, error) {
	t.Helper()
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20, Logger: datadir.DiscardLogger{}})
	if err != nil {
		t.Fatal(err)
	}
	in, err := dump.Open(bytes.NewReader(stream))
	if err == nil {
		err = db.Replace("tables", func(put func(k, v []byte) error) error {
			return in.Import(datadir.LocalRecords(datadir.Origin{ID: "1-1", Index: 1, Term: 1, Applied: in.Header.Applied}), put)
		})
	}
	return db, in, err
}

var hashSeed = maphash.MakeSeed()

// hashRecords hashes the replicated records as machine.Hash does, but with a much faster function. It omits the keys
// for which skip, which may be nil, returns true.
func hashRecords(r spool.Reader, skip func(key string) bool) (uint64, error) {
	var h maphash.Hash
	h.SetSeed(hashSeed)
	var scanErr error
	for k, v := range r.R.Scan([]byte{0}, []byte{0xff}, &scanErr) {
		v, shared, err := r.Canonical(k, v)
		if err != nil {
			return 0, err
		}
		skipped := skip != nil && skip(string(k))
		if shared && !skipped {
			maphash.WriteComparable(&h, [2]int{len(k), len(v)})
			h.Write(k)
			h.Write(v)
		}
	}
	return h.Sum64(), scanErr
}

func hashOf(t *testing.T, r spool.Reader) uint64 {
	t.Helper()
	h, err := hashRecords(r, nil)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// addRandomMail enqueues n small and large messages, truncates the log at random so that some bodies are copied
// out, and removes about a third of the messages. It returns the remaining bodies.
func (fx *fixture) addRandomMail(rng *rand.Rand, n int) map[mail.ID]string {
	fx.t.Helper()
	bodies := map[mail.ID]string{}
	for range n {
		length := rng.IntN(3000)
		switch rng.IntN(20) {
		case 0:
			length = spool.ChunkBytes + rng.IntN(2*spool.ChunkBytes)
		case 1:
			length = rng.IntN(300)
		case 2:
			fx.truncateLog()
		}
		body := testBody(rng.IntN(1000), length)
		got, err := fx.sendMail(body, "jansen", "devries")
		if err != nil {
			fx.t.Fatal(err)
		}
		bodies[got.ID] = body
	}
	for id := range bodies {
		if rng.IntN(3) == 0 {
			delete(bodies, id)
			for _, q := range []spool.QueueName{"account/jansen", "account/devries"} {
				if _, err := fx.node.Act(fx.t.Context(), spool.Act{Action: spool.ActRemove, Items: []spool.Item{{Queue: q, ID: id}}, By: "test"}); err != nil {
					fx.t.Fatal(err)
				}
			}
		}
	}
	return bodies
}

func TestStreamReproducesState(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	for seed := range uint64(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			fx := newFixture(t)
			defer func() { fx.node.Close() }()
			fx.addAccount("jansen", 1<<30)
			fx.addAccount("devries", 1<<30)
			bodies := fx.addRandomMail(rand.New(rand.NewPCG(seed, 9)), 60)
			if inState, inLog := fx.countChunks(); inState == 0 || inLog == 0 {
				t.Fatalf("%d chunks at home, %d in the log: the test is to have both", inState, inLog)
			}
			s, stream := fx.readStream()
			db, in, err := loadStream(t, stream)
			if err != nil {
				t.Fatal(err)
			}
			defer db.Close()
			if in.Header.Applied != s.Header.Applied || in.LostChunks != 0 {
				t.Errorf("%+v, %d lost", in.Header, in.LostChunks)
			}
			loaded := spool.Reader{R: db}
			if hashOf(t, fx.node.Spool()) != hashOf(t, loaded) {
				t.Error("the rows are not the same")
			}
			for id, body := range bodies {
				m, ok, err := loaded.Message("account/jansen", id)
				if err != nil || !ok {
					t.Fatalf("message %s: %v", id, err)
				}
				r, err := loaded.OpenBody(m.Body)
				if err != nil {
					t.Fatal(err)
				}
				if got, err := io.ReadAll(r); err != nil || string(got) != body {
					t.Errorf("body %s is %.20q, %v", id, got, err)
				}
			}
			m, err := machine.Load(db)
			o, oerr := datadir.LoadOrigin(db)
			if err != nil || oerr != nil || m.Applied() != s.Header.Applied || m.Settings() != fx.node.Settings() || o.Applied != s.Header.Applied {
				t.Errorf("%+v, %+v, %v, %v", m, o, err, oerr)
			}
			if logChunks, err := loaded.Bodies().LogChunks(0, m.Applied(), 0, 1<<20); err != nil || len(logChunks.Chunks) != 0 {
				t.Errorf("%d chunks remain to be copied out of the log, %v", len(logChunks.Chunks), err)
			}
		})
	}
}

// smallStream returns the stream of a node with one account and one message.
func smallStream(t *testing.T) []byte {
	fx := newFixture(t)
	defer fx.node.Close()
	fx.addAccount("jansen", 1<<30)
	if _, err := fx.sendMail(testBody(1, 400), "jansen"); err != nil {
		t.Fatal(err)
	}
	_, stream := fx.readStream()
	return stream
}

// checkStream validates a stream without importing it.
func checkStream(stream []byte) error {
	_, err := dump.Check(bytes.NewReader(stream))
	return err
}

func TestAStreamThatIsNotWhatWasWrittenIsRefused(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	stream := smallStream(t)
	if err := checkStream(stream); err != nil {
		t.Fatal(err)
	}
	wantRejected := func(what string, b []byte) {
		t.Helper()
		if err := checkStream(b); mail.KindOf(err) != mail.Broken && mail.KindOf(err) != mail.Denied {
			t.Errorf("%s: %v", what, err)
		}
	}
	for at := range stream {
		for _, x := range []byte{1, 0x80, 0xff} {
			b := bytes.Clone(stream)
			b[at] ^= x
			wantRejected(fmt.Sprintf("byte %d is altered", at), b)
		}
		wantRejected(fmt.Sprintf("%d bytes of %d", at, len(stream)), stream[:at])
	}
	wantRejected("a byte more", append(bytes.Clone(stream), 0))
	wantRejected("it twice", append(bytes.Clone(stream), stream...))
	broken := errors.New("broken pipe")
	in, err := dump.Open(io.MultiReader(bytes.NewReader(stream[:len(stream)/2]), failingReader{broken}))
	if err == nil {
		err = in.Each(func(_, _ []byte) error { return nil })
	}
	if !errors.Is(err, broken) || mail.KindOf(err) == mail.Broken {
		t.Errorf("a stream that breaks off is refused with %v", err)
	}
}

type failingReader struct{ err error }

func (f failingReader) Read([]byte) (int, error) { return 0, f.err }

// A chunk that a stream cannot read from the log is taken from the state store if it has been copied out, and is
// otherwise marked as lost. The announced size stays correct.
func TestUnreadableBodyIsReportedLost(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	defer func() { fx.node.Close() }()
	fx.addAccount("jansen", 1<<30)
	var ids []mail.ID
	for n := range 3 * trailingLogs {
		got, err := fx.sendMail(testBody(n, 1000), "jansen")
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, got.ID)
	}
	from, err := fx.node.streamSource(false)
	if err != nil {
		t.Fatal(err)
	}
	from.Log = failingChunkReader{} // every read from the log fails
	s, err := dump.NewStream(from)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	_, inLog := fx.countChunks()
	fx.truncateLog() // as on a full disk, this ignores the stream's pin
	inState, left := fx.countChunks()
	if inState == 0 || inLog != inState+left {
		t.Fatalf("%d chunks are at home and %d in the log, of %d", inState, left, inLog)
	}
	stream, err := io.ReadAll(s)
	if err != nil || int64(len(stream)) != s.Size() {
		t.Fatalf("%d bytes instead of %d, %v", len(stream), s.Size(), err)
	}
	db, in, err := loadStream(t, stream)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if in.LostChunks != uint64(left) || s.Info().LostChunks != in.LostChunks {
		t.Errorf("%d are lost; %d were left in the log", in.LostChunks, left)
	}
	loaded, good := spool.Reader{R: db, Log: failingChunkReader{}}, 0
	for n, id := range ids {
		m, _, err := loaded.Message("account/jansen", id)
		if err != nil {
			t.Fatal(err)
		}
		got, err := loaded.ReadSmall(&m)
		if err == nil && string(got) == testBody(n, 1000) {
			good++
		} else if mail.KindOf(err) != mail.Broken {
			t.Errorf("body %s: %.20q, %v", id, got, err)
		}
	}
	if good != inState {
		t.Errorf("%d bodies are good; %d were at home", good, inState)
	}
}

type failingChunkReader struct{}

func (failingChunkReader) Chunk(p body.LogPos) ([]byte, error) {
	return nil, mail.Failf(mail.NotFound, "entry %d is not in the Raft log", p.Index)
}

// An open stream prevents normal log truncation. Closing the stream early releases the pin.
func TestOpenStreamPinsLog(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	defer func() { fx.node.Close() }()
	fx.addAccount("jansen", 1<<30)
	for n := range 3 * trailingLogs {
		if _, err := fx.sendMail(testBody(n, 1000), "jansen"); err != nil {
			t.Fatal(err)
		}
	}
	s, err := fx.node.openStream()
	if err != nil {
		t.Fatal(err)
	}
	firstIndex := fx.firstIndex()
	fx.node.takeSnapshot()
	if fx.firstIndex() != firstIndex {
		t.Errorf("the log begins at %d and began at %d", fx.firstIndex(), firstIndex)
	}
	if _, err := io.CopyN(io.Discard, s, 1000); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.Read(make([]byte, 10)); err != io.ErrClosedPipe {
		t.Errorf("a closed stream is read with %v", err)
	}
	fx.sendMail("one more", "jansen")
	fx.node.takeSnapshot()
	if fx.firstIndex() == firstIndex {
		t.Error("the log is still not cut")
	}
}

// openStream returns a point-in-time copy of the state as a stream; see dump.NewStream.
func (n *bodies) openStream(excludePrefixes ...string) (*dump.Stream, error) {
	src, err := n.streamSource(false)
	if err != nil {
		return nil, err
	}
	return dump.NewStream(src, excludePrefixes...)
}
