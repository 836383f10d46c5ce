package dump

import (
	"bytes"
	"io"
	"slices"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// oneChunkLog is a Raft log in which every position holds the same data.
type oneChunkLog []byte

func (l oneChunkLog) Chunk(body.LogPos) ([]byte, error) { return l, nil }

func TestOmittedChunksAreSentAsReferences(t *testing.T) {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	data := bytes.Repeat([]byte("mail"), 500)
	tx := db.Begin()
	inline := body.Writer{Tx: tx}
	inLog := body.Writer{Tx: tx, Locate: func(chunk []byte) body.LogPos { return body.NewLogPos(9, 0, chunk) }}
	for i, w := range []body.Writer{inline, inLog, inline, inLog} {
		if err := w.Put(body.ID(i+1), data, 1); err != nil {
			t.Fatal(err)
		}
	}
	if err := tx.Commit(); err != nil {
		t.Fatal(err)
	}
	src := Source{Snapshot: db.Snapshot(), Live: db, Log: oneChunkLog(data), Omit: func(r ChunkRef) bool { return r.Body <= 2 },
		CheckValid: func() error { return nil }, OnClose: func(bool) {}}
	listed := slices.Collect(Chunks(src.Snapshot, nil, &err))
	if err != nil || len(listed) != 4 || listed[0].HasChecksum || !listed[1].HasChecksum {
		t.Fatalf("listed %+v, %v", listed, err)
	}
	for _, ref := range listed {
		if got, err := src.ReadChunk(ref); !bytes.Equal(got, data) {
			t.Errorf("%+v: read %d bytes, %v", ref, len(got), err)
		}
	}
	s, err := NewStream(src)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	stream, err := io.ReadAll(s)
	if err != nil || int64(len(stream)) != s.Size() {
		t.Fatalf("read %d of %d bytes: %v", len(stream), s.Size(), err)
	}
	if err := readAndDiscard(stream); mail.KindOf(err) != mail.Denied {
		t.Errorf("a reader that expects all bodies returned %v", err)
	}
	in, err := Open(bytes.NewReader(stream))
	if err != nil {
		t.Fatal(err)
	}
	var refs []ChunkRef
	in.OnRef = func(r ChunkRef) error { refs = append(refs, r); return nil }
	inlined := 0
	err = in.Each(func(key, value []byte) error {
		if chunk, _ := body.DecodeInline(key, value); bytes.Equal(chunk, data) {
			inlined++
		}
		return nil
	})
	if err != nil || inlined != 2 || !slices.Equal(refs, listed[:2]) {
		t.Errorf("%d inline chunks and references %+v, %v", inlined, refs, err)
	}
}
