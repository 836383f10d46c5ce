package loginevents

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"bsmtpd/host"
	"bsmtpd/internal/metric"
)

// swapper is a user who may write into the watched directory. Before each step that the
// server takes in bad/ he puts a link to another directory in its place.
type swapper struct {
	host.FS
	swap func()
}

func (s swapper) OpenSubdir(around, name string) (host.Dir, error) {
	f, err := s.FS.OpenSubdir(around, name)
	s.swap()
	return swappedFolder{f, s.swap}, err
}

type swappedFolder struct {
	host.Dir
	swap func()
}

func (f swappedFolder) List() ([]string, error) { f.swap(); return f.Dir.List() }

func (f swappedFolder) Stat(n string) (fs.FileInfo, error) { f.swap(); return f.Dir.Stat(n) }

func (f swappedFolder) Write(n string, b []byte) error { f.swap(); return f.Dir.Write(n, b) }

func (f swappedFolder) MoveIn(n, as string) error { f.swap(); return f.Dir.MoveIn(n, as) }

func (f swappedFolder) RemoveAll(n string) error { f.swap(); return f.Dir.RemoveAll(n) }

func TestALinkInPlaceOfBadIsNeverFollowed(t *testing.T) {
	root := t.TempDir()
	drop, private := filepath.Join(root, "drop"), filepath.Join(root, "private")
	bad := filepath.Join(drop, "bad")
	old := time.Unix(1, 0)
	if err := errors.Join(os.MkdirAll(filepath.Join(private, "state"), 0o700), os.Mkdir(drop, 0o700),
		os.WriteFile(filepath.Join(private, "state", "mail"), []byte("mail"), 0o600),
		os.WriteFile(filepath.Join(private, "state.reason"), nil, 0o600), // makes state the oldest bad file
		os.Chtimes(filepath.Join(private, "state.reason"), old, old)); err != nil {
		t.Fatal(err)
	}
	cfg := testConfig()
	cfg.Radius.Listen, cfg.Files.Dir = "", drop
	w := newWorld(t, cfg)
	sys := host.System()
	swaps := 0
	sys.FS = swapper{sys.FS, func() {
		swaps++
		if info, err := os.Lstat(bad); err == nil && info.IsDir() {
			if err := os.Rename(bad, fmt.Sprint(drop, "/was", swaps)); err != nil {
				t.Fatal(err)
			}
		}
		os.Remove(bad)
		if err := os.Symlink(private, bad); err != nil {
			t.Fatal(err)
		}
	}}
	w.server = New(cfg, sys, root, w.book, w.server.log, metric.New())
	if err := w.server.Listen(); err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		if err := os.WriteFile(fmt.Sprintf("%s/%d.login", drop, i), []byte("nonsense\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	// More than are kept, so that the oldest are removed.
	for i := range maxBad + 2 {
		if err := os.WriteFile(fmt.Sprintf("%s/%04d.reason", private, i), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	w.server.readFiles(t.Context(), &progress{})
	if text, err := os.ReadFile(filepath.Join(private, "state", "mail")); err != nil || string(text) != "mail" {
		t.Errorf("a file elsewhere is gone: %v", err)
	}
	if names, err := os.ReadDir(private); err != nil || len(names) != maxBad+4 {
		t.Errorf("the other directory has %d entries, %v", len(names), err)
	}
	if left, _ := filepath.Glob(drop + "/*.login"); len(left) != 0 || swaps < 10 {
		t.Errorf("%q are left, after %d exchanges", left, swaps)
	}
	if kept, _ := filepath.Glob(drop + "/was*/*.login"); len(kept) != 3 {
		t.Errorf("set aside: %q", kept)
	}
	if !strings.Contains(w.log.String(), "link found in place of the directory") {
		t.Errorf("log: %s", w.log)
	}
}
