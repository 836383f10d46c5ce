package cluster

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"

	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/dump"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// copy reads a stream of the node's rows to its end.
func (w *world) copy() (*dump.Stream, []byte) {
	w.t.Helper()
	s, err := w.node.copyRows()
	if err != nil {
		w.t.Fatal(err)
	}
	defer s.Close()
	b, err := io.ReadAll(s)
	if err != nil {
		w.t.Fatal(err)
	}
	if int64(len(b)) != s.Size() {
		w.t.Errorf("the stream has %d bytes, and %d were announced", len(b), s.Size())
	}
	return s, b
}

// taken are rows made of a stream.
func taken(t *testing.T, stream []byte) (*kv.Store, *dump.Reader, error) {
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

func hashOf(t *testing.T, r spool.Reader) [sha256.Size]byte {
	t.Helper()
	h, err := machine.Hash(r)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// some gives the node mail of all kinds: small and large, home and in the log, and
// half of it gone again.
func (w *world) some(rng *rand.Rand, n int) map[mail.ID]string {
	w.t.Helper()
	bodies := map[mail.ID]string{}
	for range n {
		length := rng.IntN(3000)
		switch rng.IntN(20) {
		case 0:
			length = spool.ChunkBytes + rng.IntN(2*spool.ChunkBytes)
		case 1:
			length = rng.IntN(300)
		case 2:
			w.cut()
		}
		body := text(rng.IntN(1000), length)
		got, err := w.mail(body, "jansen", "devries")
		if err != nil {
			w.t.Fatal(err)
		}
		bodies[got.ID] = body
	}
	for id := range bodies {
		if rng.IntN(3) == 0 {
			delete(bodies, id)
			for _, q := range []spool.QueueName{"account/jansen", "account/devries"} {
				if _, err := w.node.Act(w.t.Context(), spool.Act{Action: spool.ActRemove, Items: []spool.Item{{Queue: q, ID: id}}, By: "test"}); err != nil {
					w.t.Fatal(err)
				}
			}
		}
	}
	return bodies
}

func TestRowsThatWereCopiedAreTheSameRows(t *testing.T) {
	tier.LongUnderRace(t)
	for seed := range uint64(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := newWorld(t)
			defer func() { w.node.Close() }()
			w.account("jansen", 1<<30)
			w.account("devries", 1<<30)
			bodies := w.some(rand.New(rand.NewPCG(seed, 9)), 60)
			if home, away := w.atHome(); home == 0 || away == 0 {
				t.Fatalf("%d chunks at home, %d in the log: the test is to have both", home, away)
			}
			s, stream := w.copy()
			db, in, err := taken(t, stream)
			if err != nil {
				t.Fatal(err)
			}
			defer db.Close()
			if in.Header.Applied != s.Header.Applied || in.LostChunks != 0 {
				t.Errorf("%+v, %d lost", in.Header, in.LostChunks)
			}
			there := spool.Reader{R: db}
			if hashOf(t, w.node.Spool()) != hashOf(t, there) {
				t.Error("the rows are not the same")
			}
			for id, body := range bodies {
				m, ok, err := there.Message("account/jansen", id)
				if err != nil || !ok {
					t.Fatalf("message %s: %v", id, err)
				}
				r, err := there.OpenBody(m.Body)
				if err != nil {
					t.Fatal(err)
				}
				if got, err := io.ReadAll(r); err != nil || string(got) != body {
					t.Errorf("body %s is %.20q, %v", id, got, err)
				}
			}
			m, err := machine.Load(db)
			o, oerr := datadir.LoadOrigin(db)
			if err != nil || oerr != nil || m.Applied() != s.Header.Applied || m.Settings() != w.node.Settings() || o.Applied != s.Header.Applied {
				t.Errorf("%+v, %+v, %v, %v", m, o, err, oerr)
			}
			if strays, err := there.Bodies().LogChunks(0, m.Applied(), 0, 1<<20); err != nil || len(strays.Chunks) != 0 {
				t.Errorf("%d chunks are still to be brought home, %v", len(strays.Chunks), err)
			}
		})
	}
}

// small is a stream of few rows.
func small(t *testing.T) []byte {
	w := newWorld(t)
	defer w.node.Close()
	w.account("jansen", 1<<30)
	if _, err := w.mail(text(1, 400), "jansen"); err != nil {
		t.Fatal(err)
	}
	_, stream := w.copy()
	return stream
}

// checkOnly reads a stream and keeps nothing.
func checkOnly(stream []byte) error {
	_, err := dump.Check(bytes.NewReader(stream))
	return err
}

func TestAStreamThatIsNotWhatWasWrittenIsRefused(t *testing.T) {
	stream := small(t)
	if err := checkOnly(stream); err != nil {
		t.Fatal(err)
	}
	refused := func(what string, b []byte) {
		t.Helper()
		if err := checkOnly(b); mail.KindOf(err) != mail.Broken && mail.KindOf(err) != mail.Denied {
			t.Errorf("%s: %v", what, err)
		}
	}
	for at := range stream {
		for _, x := range []byte{1, 0x80, 0xff} {
			b := bytes.Clone(stream)
			b[at] ^= x
			refused(fmt.Sprintf("byte %d is altered", at), b)
		}
		refused(fmt.Sprintf("%d bytes of %d", at, len(stream)), stream[:at])
	}
	refused("a byte more", append(bytes.Clone(stream), 0))
	refused("it twice", append(bytes.Clone(stream), stream...))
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

// What cannot be read for a stream is at home by now, or is said to be lost; the
// length that was announced stays right.
func TestABodyThatCannotBeReadIsSaidToBeLost(t *testing.T) {
	w := newWorld(t)
	defer func() { w.node.Close() }()
	w.account("jansen", 1<<30)
	var ids []mail.ID
	for n := range 3 * trailingLogs {
		got, err := w.mail(text(n, 1000), "jansen")
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, got.ID)
	}
	from, err := w.node.source(false)
	if err != nil {
		t.Fatal(err)
	}
	from.Log = failingLogs{} // what is left of the log later cannot be read at all
	s, err := dump.NewStream(from)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	_, away := w.atHome()
	w.cut() // the disk is short: it is cut although it is copied
	home, left := w.atHome()
	if home == 0 || away != home+left {
		t.Fatalf("%d chunks are at home and %d in the log, of %d", home, left, away)
	}
	stream, err := io.ReadAll(s)
	if err != nil || int64(len(stream)) != s.Size() {
		t.Fatalf("%d bytes instead of %d, %v", len(stream), s.Size(), err)
	}
	db, in, err := taken(t, stream)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if in.LostChunks != uint64(left) || s.Info().LostChunks != in.LostChunks {
		t.Errorf("%d are lost; %d were left in the log", in.LostChunks, left)
	}
	there, good := spool.Reader{R: db, Log: failingLogs{}}, 0
	for n, id := range ids {
		m, _, err := there.Message("account/jansen", id)
		if err != nil {
			t.Fatal(err)
		}
		got, err := there.ReadSmall(&m)
		if err == nil && string(got) == text(n, 1000) {
			good++
		} else if mail.KindOf(err) != mail.Broken {
			t.Errorf("body %s: %.20q, %v", id, got, err)
		}
	}
	if good != home {
		t.Errorf("%d bodies are good; %d were at home", good, home)
	}
}

type failingLogs struct{}

func (failingLogs) Chunk(p body.LogPos) ([]byte, error) {
	return nil, &mail.Error{Kind: mail.NotFound, Err: fmt.Errorf("entry %d is not in the Raft log", p.Index)}
}

// The log is not cut while rows are copied, unless the disk is short of room; and
// whoever stops early leaves nothing behind.
func TestTheLogIsKeptWhileRowsAreCopied(t *testing.T) {
	w := newWorld(t)
	defer func() { w.node.Close() }()
	w.account("jansen", 1<<30)
	for n := range 3 * trailingLogs {
		if _, err := w.mail(text(n, 1000), "jansen"); err != nil {
			t.Fatal(err)
		}
	}
	s, err := w.node.copyRows()
	if err != nil {
		t.Fatal(err)
	}
	begins := w.first()
	w.node.snapshot()
	if w.first() != begins {
		t.Errorf("the log begins at %d and began at %d", w.first(), begins)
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
	w.mail("one more", "jansen")
	w.node.snapshot()
	if w.first() == begins {
		t.Error("the log is still not cut")
	}
}
