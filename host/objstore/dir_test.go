package objstore_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/host/objstore/storetest"
	"bsmtpd/test/crashfs"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func TestDirOnDisk(t *testing.T) {
	storetest.Run(t, func(t *testing.T) objstore.Store { return objstore.NewDir(host.System().FS, t.TempDir()+"/new/repo/") })
}

func TestDirInMemory(t *testing.T) {
	storetest.Run(t, func(*testing.T) objstore.Store { return objstore.NewDir(host.MemFS(vfs.NewMem()), "/repo") })
}

func withInjector(mem vfs.FS, inject func(errorfs.Op) error) *objstore.Dir {
	return objstore.NewDir(host.MemFS(errorfs.Wrap(mem, errorfs.InjectorFunc(inject))), "/new/repo")
}

func TestDirSurvivesACrashAtEveryStep(t *testing.T) {
	const name = "packs/ab/object"
	mem, rng := crashfs.New(), rand.New(rand.NewPCG(1, 1))
	var before, after []byte // nil for a missing object
	crash := func(errorfs.Op) error {
		for _, percent := range []int{0, 50, 100} {
			clone := objstore.NewDir(host.MemFS(mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng})), "/new/repo")
			got, err := objstore.ReadAll(t.Context(), clone, name, 1<<20)
			if errors.Is(err, objstore.ErrNotFound) && (before == nil || after == nil) {
				continue
			}
			if err != nil || len(got) == 0 || !bytes.Equal(got, before) && !bytes.Equal(got, after) {
				t.Fatalf("a crash between %d and %d bytes left %d: %v", len(before), len(after), len(got), err)
			}
		}
		return nil
	}
	store := withInjector(mem, crash)
	for _, after = range [][]byte{storetest.Data(300 << 10), storetest.Data(10), nil, storetest.Data(20)} {
		if after == nil {
			must(t, store.Delete(t.Context(), name))
		} else {
			must(t, store.Put(t.Context(), name, after))
		}
		before = after
		must(t, crash(errorfs.Op{}))
	}
}

func TestDirNamesTheCauseAndKeepsTheOldObject(t *testing.T) {
	for errno, kind := range map[syscall.Errno]error{
		syscall.ENOSPC: objstore.ErrFull, syscall.EDQUOT: objstore.ErrFull, syscall.EACCES: objstore.ErrDenied,
		syscall.EROFS: objstore.ErrDenied, syscall.ESTALE: objstore.ErrUnreachable, syscall.EIO: syscall.EIO,
	} {
		for _, failing := range []errorfs.OpKind{errorfs.OpCreate, errorfs.OpFileWrite, errorfs.OpFileSync, errorfs.OpRename} {
			mem := vfs.NewMem()
			healthy := objstore.NewDir(host.MemFS(mem), "/new/repo")
			must(t, healthy.Put(t.Context(), "a", []byte("old")))
			err := withInjector(mem, func(op errorfs.Op) error {
				if op.Kind == failing {
					return &fs.PathError{Op: "write", Path: op.Path, Err: errno}
				}
				return nil
			}).Put(t.Context(), "a", []byte("new"))
			if !errors.Is(err, kind) || !strings.HasPrefix(err.Error(), "cannot write /new/repo/a: ") || !strings.Contains(err.Error(), errno.Error()) {
				t.Errorf("%v: got %v", errno, err)
			}
			files, _ := mem.List("/new/repo")
			if data, _ := objstore.ReadAll(t.Context(), healthy, "a", 10); string(data) != "old" || len(files) != 1 {
				t.Errorf("%v left %q and the files %q", errno, data, files)
			}
		}
	}
}

// The caller of a Put that hangs may cancel it and continue, so the object must not appear when the sync returns.
func TestDirStoresNothingAfterACancellationDuringTheSync(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	store := withInjector(vfs.NewMem(), func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileSync && strings.Contains(op.Path, "-tmp-") {
			cancel()
		}
		return nil
	})
	putErr := store.Put(ctx, "a", []byte("late"))
	if _, err := objstore.ReadAll(t.Context(), store, "a", 10); !errors.Is(putErr, context.Canceled) || !errors.Is(err, objstore.ErrNotFound) {
		t.Errorf("write: %v; read: %v", putErr, err)
	}
}

// An empty listing would make the caller conclude that the objects were deleted.
func TestDirDoesNotListABrokenLinkAsEmpty(t *testing.T) {
	root := t.TempDir()
	must(t, os.Symlink(root+"/unmounted/backups", root+"/backups"))
	err := objstore.NewDir(host.System().FS, root).List(t.Context(), "backups", func(objstore.Object) error { return nil })
	if !errors.Is(err, objstore.ErrUnreachable) {
		t.Errorf("got %v", err)
	}
}

func TestDirRemovesOnlyItsOwnLeftovers(t *testing.T) {
	root, old := t.TempDir(), time.Now().Add(-2*time.Hour)
	must(t, os.Mkdir(root+"/packs", 0o700))
	files := map[string]bool{"packs/.bsmtpd-tmp-old": false, "packs/.bsmtpd-tmp-new": true, "packs/object": true, ".profile": true, "README\n": true, "lost+found": true}
	for name := range files {
		must(t, os.WriteFile(root+"/"+name, nil, 0o600))
		if !strings.HasSuffix(name, "new") {
			must(t, os.Chtimes(root+"/"+name, old, old))
		}
	}
	store := objstore.NewDir(host.System().FS, root)
	must(t, store.Put(t.Context(), "backups/1/state/0", nil), store.Delete(t.Context(), "backups/1/state/0"))
	files["backups"], files["backups/1"] = true, false
	for name, want := range files {
		if _, err := os.Stat(root + "/" + name); (err == nil) != want {
			t.Errorf("%s exists: %v", name, !want)
		}
	}
	var listed []string
	must(t, store.List(t.Context(), "", func(o objstore.Object) error { listed = append(listed, fmt.Sprint(o.Name, ":", o.Foreign)); return nil }))
	if fmt.Sprint(listed) != "[README :true packs/object:false]" {
		t.Errorf("listed %q", listed)
	}
}

func TestDirRecreatesASubdirectoryButNotTheRoot(t *testing.T) {
	mem := vfs.NewMem()
	var concurrentDelete sync.Once
	store := withInjector(mem, func(op errorfs.Op) error {
		if op.Kind == errorfs.OpCreate {
			concurrentDelete.Do(func() { must(t, mem.Remove("/new/repo/packs/ab")) })
		}
		return nil
	})
	must(t, store.Put(t.Context(), "packs/ab/object", nil), mem.RemoveAll("/new/repo"))
	if err := store.Put(t.Context(), "manifest", nil); !errors.Is(err, objstore.ErrUnreachable) {
		t.Errorf("after the root was removed: %v", err)
	}
}

func TestDirIsPrivateAndInheritsTheOwnerOfAnExistingStore(t *testing.T) {
	parent, user := t.TempDir(), os.Geteuid()
	must(t, os.Mkdir(parent+"/existing", 0o700))
	if user == 0 {
		user = 12345
		must(t, os.Chown(parent, user, user), os.Chown(parent+"/existing", user, user))
	}
	t.Chdir(parent + "/existing")
	for root, owner := range map[string]int{".": user, "../new": os.Geteuid()} {
		must(t, objstore.NewDir(host.System().FS, root).Put(t.Context(), "packs/ab/object", nil))
		for name, mode := range map[string]fs.FileMode{".": 0o700, "packs": 0o700, "packs/ab": 0o700, "packs/ab/object": 0o600} {
			info, err := os.Stat(filepath.Join(root, name))
			must(t, err)
			if uid := int(info.Sys().(*syscall.Stat_t).Uid); uid != owner || info.Mode().Perm() != mode {
				t.Errorf("%s/%s has owner %d and mode %v", root, name, uid, info.Mode())
			}
		}
	}
}

func TestDirRejectsFilesOfTheWrongType(t *testing.T) {
	root := t.TempDir()
	must(t, os.WriteFile(root+"/file", []byte("x"), 0o600), os.Symlink("file", root+"/link"), syscall.Mkfifo(root+"/fifo", 0o600))
	for _, name := range []string{"link", "fifo"} {
		if _, err := objstore.NewDir(host.System().FS, root).Get(t.Context(), name, 0, 1); !errors.Is(err, host.ErrNotRegular) {
			t.Errorf("%s: %v", name, err)
		}
	}
	store := objstore.NewDir(host.System().FS, root+"/file")
	_, getErr := store.Get(t.Context(), "a", 0, 1)
	for i, err := range []error{getErr, store.Put(t.Context(), "a", nil), store.List(t.Context(), "", nil), store.List(t.Context(), "a", nil)} {
		if !errors.Is(err, objstore.ErrInvalid) || !strings.Contains(err.Error(), "not a directory") {
			t.Errorf("operation %d on a store that is a file: %v", i, err)
		}
	}
}
