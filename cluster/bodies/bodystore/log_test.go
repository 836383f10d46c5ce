package bodystore

import (
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
)

func TestLostBodyFailsOnlyItsReader(t *testing.T) {
	log := fakeLog{1: []byte("0123456789")}
	var reported []*kv.DamageError
	c := New(log, nil, func(d *kv.DamageError) { reported = append(reported, d) })
	for _, p := range []body.LogPos{{Index: 1, Offset: 3, Len: 4, Checksum: 1}, {Index: 1, Offset: 8, Len: 4}, {Index: 2, Len: 1}} {
		if _, err := c.Chunk(p); !kv.IsDamage(err) || !strings.Contains(err.Error(), fmt.Sprintf("Raft log entry %d is damaged", p.Index)) {
			t.Errorf("%+v is read with %v", p, err)
		}
	}
	if len(reported) != 3 {
		t.Errorf("damage was reported %d times", len(reported))
	}
	if _, err := c.Chunk(body.LogPos{Index: 3}); mail.KindOf(err) != mail.NotFound {
		t.Errorf("an entry that was cut: %v", err)
	}
}

func TestEntryCacheIsBounded(t *testing.T) {
	c := New(fakeLog{}, nil, nil)
	for i := range uint64(1000) {
		c.Cache(i, make([]byte, 10_000))
		c.Cache(i, make([]byte, 10_000))
	}
	c.Cache(5000, make([]byte, maxCacheBytes))
	if c.bytes > maxCacheBytes || len(c.cache) != c.bytes/10_000 || len(c.order) != len(c.cache) {
		t.Errorf("%d bytes, %d entries, %d in order", c.bytes, len(c.cache), len(c.order))
	}
}

// fakeLog is an in-memory log in which entry 2 is damaged.
type fakeLog map[uint64][]byte

func (f fakeLog) GetLog(index uint64, l *raft.Log) error {
	if index == 2 {
		return errors.New("the entry cannot be decoded")
	}
	data, ok := f[index]
	if !ok {
		return raft.ErrLogNotFound
	}
	l.Data = data
	return nil
}

// Between the lookup of a chunk record and the read of the log, the segment may be truncated or the node shut down.
// Neither is damage.
func TestTruncatedOrClosedLogIsNotDamage(t *testing.T) {
	for err, want := range map[error]mail.Kind{os.ErrClosed: mail.NotFound, raft.ErrLogNotFound: mail.NotFound, wal.ErrClosed: mail.Unavailable} {
		c := New(failingLog{fmt.Errorf("read: %w", err)}, nil, func(d *kv.DamageError) { t.Errorf("%v is reported as damage: %v", err, d) })
		if _, got := c.Chunk(body.LogPos{Index: 1, Len: 1}); mail.KindOf(got) != want || kv.IsDamage(got) {
			t.Errorf("%v is answered with %v", err, got)
		}
	}
}

// A session that holds a small body must not keep the whole log entry, with 256 KiB of other mail, in memory.
func TestASmallBodyDoesNotHoldItsEntryInMemory(t *testing.T) {
	entry := bytes.Repeat([]byte("x"), 100<<10)
	c := New(fakeLog{1: entry}, nil, nil)
	for length, shared := range map[int]bool{1 << 10: false, 90 << 10: true} {
		b, err := c.Chunk(body.NewLogPos(1, 0, entry[:length]))
		if err != nil || len(b) != length {
			t.Fatal(len(b), err)
		}
		if got := &b[0] == &entry[0]; got != shared {
			t.Errorf("%d bytes of an entry of %d share its memory: %v", length, len(entry), got)
		}
	}
}

// failingLog is a log whose reads all fail with err.
type failingLog struct{ err error }

func (f failingLog) GetLog(uint64, *raft.Log) error { return f.err }
