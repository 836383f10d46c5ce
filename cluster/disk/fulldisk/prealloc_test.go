package fulldisk

import (
	"errors"
	"log/slog"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// failingSyncFile fails a set number of syncs with ENOSPC, and records the data that is rewritten.
type failingSyncFile struct {
	vfs.File
	failures int
	rewrites []string
}

func (f *failingSyncFile) Preallocate(int64, int64) error { return nil }
func (f *failingSyncFile) Write(p []byte) (int, error)    { return len(p), nil }
func (f *failingSyncFile) WriteAt(p []byte, off int64) (int, error) {
	f.rewrites = append(f.rewrites, string(p))
	return len(p), nil
}

func (f *failingSyncFile) Sync() error {
	if f.failures--; f.failures >= 0 {
		return syscall.ENOSPC
	}
	return nil
}

func TestManifestIsRewrittenAfterFailedSync(t *testing.T) {
	p := NewRetrier(slog.New(slog.DiscardHandler), make(chan struct{}), make(chan struct{}))
	p.Enable()
	f := &failingSyncFile{}
	l := &manifestFile{File: f, retrier: p, label: "a list"}
	l.Write([]byte("first"))
	if err := l.Sync(); err != nil || len(f.rewrites) != 0 {
		t.Fatal(err, f.rewrites)
	}
	l.Write([]byte("second"))
	l.Write([]byte(" third"))
	f.failures = 2
	if err := l.Sync(); err != nil || len(f.rewrites) != 2 || f.rewrites[1] != "second third" {
		t.Fatal(err, f.rewrites)
	}
	l.retrier, f.failures = nil, 2
	if err := l.Sync(); !errors.Is(err, syscall.ENOSPC) {
		t.Fatal("want immediate ENOSPC while the node is opening, got:", err)
	}
}
