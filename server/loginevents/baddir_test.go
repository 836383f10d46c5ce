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

// symlinkSwapFS simulates an attacker with write access to the watched directory. Before each operation on bad/, it
// replaces bad/ with a symbolic link to another directory.
type symlinkSwapFS struct {
	host.FS
	swap func()
}

func (s symlinkSwapFS) OpenSubdir(parent, name string) (host.Dir, error) {
	d, err := s.FS.OpenSubdir(parent, name)
	s.swap()
	return symlinkSwapDir{d, s.swap}, err
}

type symlinkSwapDir struct {
	host.Dir
	swap func()
}

func (d symlinkSwapDir) List() ([]string, error) { d.swap(); return d.Dir.List() }

func (d symlinkSwapDir) Stat(n string) (fs.FileInfo, error) { d.swap(); return d.Dir.Stat(n) }

func (d symlinkSwapDir) Write(n string, b []byte) error { d.swap(); return d.Dir.Write(n, b) }

func (d symlinkSwapDir) MoveIn(n, as string) error { d.swap(); return d.Dir.MoveIn(n, as) }

func (d symlinkSwapDir) RemoveAll(n string) error { d.swap(); return d.Dir.RemoveAll(n) }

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
	f := newFixture(t, cfg)
	sys := host.System()
	swaps := 0
	sys.FS = symlinkSwapFS{sys.FS, func() {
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
	f.server = New(cfg, sys, root, f.recorder, f.server.log, metric.New())
	if err := f.server.Listen(); err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		if err := os.WriteFile(fmt.Sprintf("%s/%d.login", drop, i), []byte("nonsense\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	// Exceed maxBadFiles, so that pruning would remove the oldest.
	for i := range maxBadFiles + 2 {
		if err := os.WriteFile(fmt.Sprintf("%s/%04d.reason", private, i), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	f.server.readFiles(t.Context(), &fileProgress{})
	if text, err := os.ReadFile(filepath.Join(private, "state", "mail")); err != nil || string(text) != "mail" {
		t.Errorf("a file elsewhere is gone: %v", err)
	}
	if names, err := os.ReadDir(private); err != nil || len(names) != maxBadFiles+4 {
		t.Errorf("the other directory has %d entries, %v", len(names), err)
	}
	if left, _ := filepath.Glob(drop + "/*.login"); len(left) != 0 || swaps < 10 {
		t.Errorf("%q are left, after %d exchanges", left, swaps)
	}
	if kept, _ := filepath.Glob(drop + "/was*/*.login"); len(kept) != 3 {
		t.Errorf("set aside: %q", kept)
	}
	if !strings.Contains(f.log.String(), "link found in place of the directory") {
		t.Errorf("log: %s", f.log)
	}
}
