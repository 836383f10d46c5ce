package host

import (
	"bytes"
	"errors"
	"io/fs"
	"math/rand/v2"
	"testing"

	"bsmtpd/test/crashfs"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// hookFS calls hook before and after every change to the file system.
type hookFS struct {
	vfs.FS
	hook func()
}

func (h *hookFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	h.hook()
	f, err := h.FS.Create(name, c)
	h.hook()
	return &hookFile{f, h}, err
}

func (h *hookFS) Rename(from, to string) error {
	h.hook()
	defer h.hook()
	return h.FS.Rename(from, to)
}

func (h *hookFS) OpenDir(name string) (vfs.File, error) {
	h.hook()
	f, err := h.FS.OpenDir(name)
	return &hookFile{f, h}, err
}

type hookFile struct {
	vfs.File
	fs *hookFS
}

func (f *hookFile) Write(p []byte) (int, error) {
	half := len(p) / 2
	if _, err := f.File.Write(p[:half]); err != nil {
		return 0, err
	}
	f.fs.hook()
	_, err := f.File.Write(p[half:])
	f.fs.hook()
	return len(p), err
}

func (f *hookFile) Sync() error {
	f.fs.hook()
	defer f.fs.hook()
	return f.File.Sync()
}

// After a power failure at any point, the file has its old or new content, whichever unsynced data survives. Once
// WriteFile has returned, it has the new content.
func TestWriteFileIsAtomic(t *testing.T) {
	before, after := bytes.Repeat([]byte("old"), 3000), bytes.Repeat([]byte("newer"), 4000)
	for _, exists := range []bool{true, false} {
		crashes, old := 0, 0
		for seed := range uint64(200) {
			disk := crashfs.New()
			if err := errors.Join(disk.MkdirAll("/d", 0o700), SyncDir(disk, "/")); err != nil {
				t.Fatal(err)
			}
			if exists {
				if err := WriteFile(disk, "/d/f", before); err != nil {
					t.Fatal(err)
				}
			}
			rng := rand.New(rand.NewPCG(seed, 1))
			var clones []*crashfs.FS
			crash := func() {
				clones = append(clones, disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rng}))
			}
			if err := WriteFile(&hookFS{disk, crash}, "/d/f", after); err != nil {
				t.Fatal(err)
			}
			for i, fs1 := range clones {
				crashes++
				got, err := ReadFile(fs1, "/d/f", 1<<20)
				switch {
				case err == nil && bytes.Equal(got, after):
				case exists && err == nil && bytes.Equal(got, before), !exists && errors.Is(err, fs.ErrNotExist):
					old++
				default:
					t.Fatalf("seed %d, cut %d: %d bytes, %v", seed, i, len(got), err)
				}
			}
			done := disk.CrashClone(vfs.CrashCloneCfg{})
			if got, err := ReadFile(done, "/d/f", 1<<20); err != nil || !bytes.Equal(got, after) {
				t.Fatalf("seed %d: after WriteFile has returned: %d bytes, %v", seed, len(got), err)
			}
		}
		if old == 0 || old == crashes {
			t.Errorf("of %d cuts %d left the old state: the test sees one side only", crashes, old)
		}
	}
}

func TestReadFileIsBounded(t *testing.T) {
	disk := vfs.NewMem()
	if err := WriteFile(disk, "f", []byte("12345")); err != nil {
		t.Fatal(err)
	}
	if got, err := ReadFile(disk, "f", 5); err != nil || string(got) != "12345" {
		t.Errorf("a file of its limit: %q, %v", got, err)
	}
	var limit *LimitError
	if _, err := ReadFile(disk, "f", 4); !errors.As(err, &limit) || limit.Name != "f" {
		t.Errorf("a file above its limit: %v", err)
	}
}
