package atrest

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/cockroachdb/pebble/v2/vfs/vfstest"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/crashfs"
)

const plaintext = "Dear Jansen, this is between us. "

func newEncryptedFS(disk vfs.FS) *FS {
	k := New(newRNG(1))
	k.Rotate()
	return k.WrapFS(disk)
}

func readFile(t *testing.T, fsys vfs.FS, name string) string {
	t.Helper()
	b, err := host.ReadFile(fsys, name, 1<<30)
	must(t, err)
	return string(b)
}

// shortWriteFS fails every other write halfway, and always overwrites the caller's buffer.
type shortWriteFS struct{ vfs.FS }

type shortWriteFile struct {
	vfs.File
	writes int
}

func (s shortWriteFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := s.FS.Create(name, c)
	return &shortWriteFile{File: f}, err
}

func (f *shortWriteFile) Write(p []byte) (int, error) {
	defer clear(p)
	if f.writes++; f.writes%2 == 0 {
		n, _ := f.File.Write(p[:len(p)/2])
		return n, syscall.ENOSPC
	}
	return f.File.Write(p)
}

func TestAFileHoldsWhatWasWrittenAndShowsNoneOfIt(t *testing.T) {
	disk, rng := vfs.NewMem(), newRNG(2)
	fsys, text := newEncryptedFS(shortWriteFS{disk}), []byte(strings.Repeat(plaintext, 30_000))
	f, err := fsys.Create("/a", vfs.WriteCategoryUnspecified)
	must(t, err)
	for rest := bytes.Clone(text); len(rest) > 0; { // retry like a writer that waits for disk space
		n, _ := f.Write(rest[:min(len(rest), 1+rng.IntN(1<<rng.IntN(20)))])
		rest = rest[n:]
	}
	_, err = f.WriteAt(text[1001:2002], 1001)
	must(t, errors.Join(err, f.Close(), fsys.Link("/a", "/b"), fsys.Rename("/b", "/c")))
	if raw := readFile(t, disk, "/c"); strings.Contains(raw, "Jansen") || strings.Contains(raw[100:], raw[64:80]) {
		t.Error("the disk shows the text, or that it repeats")
	}
	f, err = fsys.Open("/c")
	must(t, err)
	byName, _ := fsys.Stat("/c")
	if open, _ := f.Stat(); open.Size() != int64(len(text)) || byName.Size() != open.Size() || readFile(t, fsys, "/c") != string(text) {
		t.Errorf("%d and %d bytes of %d", open.Size(), byName.Size(), len(text))
	}
	for range 200 {
		off, got := rng.IntN(len(text)), make([]byte, 1+rng.IntN(9000))
		if n, err := f.ReadAt(got, int64(off)); !bytes.HasPrefix(text[off:], got[:n]) || n < len(got) && (err != io.EOF || off+n != len(text)) {
			t.Fatalf("at %d: %d bytes, %v", off, n, err)
		}
	}
	must(t, f.Close())
	if len(fsys.paths) > 0 {
		t.Errorf("names are remembered: %v", fsys.paths)
	}
}

func TestADamagedHeaderIsDamage(t *testing.T) {
	disk := vfs.NewMem()
	fsys := newEncryptedFS(disk)
	must(t, host.WriteFile(fsys, "/a", []byte(plaintext)))
	intact := readFile(t, disk, "/a")
	var corrupted []string
	for off := range headerBytes {
		corrupted = append(corrupted, intact[:off]+string([]byte{^intact[off]})+intact[off+1:])
	}
	for _, raw := range corrupted {
		must(t, host.WriteFile(disk, "/a", []byte(raw)))
		if _, err := fsys.Open("/a"); !pebble.IsCorruptionError(err) || mail.KindOf(err) != mail.Broken {
			t.Fatalf("%q: %v", raw, err)
		}
		// Its data key is unknown, so the file must stay stale, which prevents deleting any key.
		if old, err := fsys.StaleFiles("/"); len(old) != 1 || err != nil || fsys.Rewrite("/a") == nil || readFile(t, disk, "/a") != raw {
			t.Fatalf("%q is not left as it is: %v, %v", raw, old, err)
		}
	}
}

// At startup Pebble opens its write-ahead log, which is empty and was never synced.
func TestAFileWhoseHeaderWasTornIsEmpty(t *testing.T) {
	disk := vfs.NewMem()
	fsys := newEncryptedFS(disk)
	_, header, _ := fsys.keys.newFormat()
	for _, length := range []int{0, 20, headerBytes - 1} {
		must(t, host.WriteFile(disk, "/a", header[:length]))
		if info, err := fsys.Stat("/a"); err != nil || info.Size() != 0 || readFile(t, fsys, "/a") != "" {
			t.Errorf("of %d bytes: %v", length, err)
		}
		must(t, fsys.Rewrite("/a"))
		if old, err := fsys.StaleFiles("/"); len(old) > 0 || err != nil {
			t.Errorf("of %d bytes: %v, %v", length, old, err)
		}
	}
}

func FuzzHeader(f *testing.F) {
	k := newEncryptedFS(nil).keys
	_, header, _ := k.newFormat()
	f.Add(header)
	f.Fuzz(func(t *testing.T, b []byte) {
		if format, err := k.readFormat(bytes.NewReader(b), "a"); err == nil && (format.headerLen == int64(headerBytes)) != (format.block != nil) {
			t.Errorf("%+v", format)
		}
	})
}

// This is how Pebble's manifest is rewritten. A power cut before any step loses no synced data.
func TestAFileIsRewrittenWhileItIsReadAndWritten(t *testing.T) {
	mem, keys, synced, rng := crashfs.New(), New(newRNG(1)), "", newRNG(5)
	tracked, dump := vfstest.WithOpenFileTracking(mem)
	fsys := keys.WrapFS(errorfs.Wrap(tracked, errorfs.InjectorFunc(func(errorfs.Op) error {
		for _, percent := range []int{0, 50} {
			if after := mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng}); synced != "" && !strings.HasPrefix(readFile(t, keys.WrapFS(after), "/list"), synced) {
				t.Fatalf("lost under data key %d", keys.Current())
			}
		}
		return nil
	})))
	w, err := fsys.Create("/list", vfs.WriteCategoryUnspecified)
	must(t, errors.Join(err, host.SyncDir(fsys, "/")))
	r, err := fsys.Open("/list")
	must(t, err)
	for _, change := range []func(){func() { keys.Rotate() }, func() { keys.Rotate() }, func() { keys.set.Store(&keySet{keys: keys.set.Load().keys}) }} {
		change()
		if old, err := fsys.StaleFiles("/"); len(old) != 1 || err != nil {
			t.Fatalf("old are %v, %v", old, err)
		}
		must(t, fsys.Rewrite("/list"))
		_, err := w.Write([]byte(plaintext))
		must(t, errors.Join(err, w.Sync()))
		synced += plaintext
		if got, err := io.ReadAll(r); string(got) != plaintext || err != nil {
			t.Errorf("an open reader must keep reading the old file: %q, %v", got, err)
		}
		if old, _ := fsys.StaleFiles("/"); len(old) > 0 || strings.Contains(readFile(t, mem, "/list"), "Jansen") != (keys.Current() == 0) {
			t.Errorf("under data key %d old are %v", keys.Current(), old)
		}
	}
	must(t, errors.Join(w.Close(), r.Close()))
	var open strings.Builder
	if dump(&open); open.Len() > 0 {
		t.Errorf("left open: %s", &open)
	}
}

func TestAFileThatIsRemovedWhileItIsRewrittenStaysAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, resume := vfs.NewMem(), make(chan struct{})
		must(t, host.WriteFile(disk, "/a", []byte(plaintext)))
		fsys := newEncryptedFS(errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpRename {
				<-resume
			}
			return nil
		})))
		go fsys.Rewrite("/a")
		synctest.Wait()
		go fsys.Remove("/a")
		synctest.Wait()
		close(resume)
		synctest.Wait()
		if names, _ := disk.List("/"); len(names) > 0 || fsys.Rewrite("/a") != nil {
			t.Errorf("there is %v", names)
		}
	})
}

func TestRewriteKeepsFreeSpaceForMail(t *testing.T) {
	disk := vfs.NewMem()
	must(t, host.WriteFile(disk, "/a", []byte(plaintext)))
	disk.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: minFreeBytes, TotalBytes: 100 << 30})
	if err := newEncryptedFS(disk).Rewrite("/a"); mail.KindOf(err) != mail.LowSpace || readFile(t, disk, "/a") != plaintext {
		t.Error(err)
	}
	if _, err := disk.Stat("/" + rewriteTempName); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a half is left: %v", err)
	}
}

func TestTempFileIsReadableOnlyByItsCreator(t *testing.T) {
	disk := vfs.NewMem()
	keys := newEncryptedFS(disk).keys
	f, err := keys.TempFS(host.MemFS(disk), "/").Create("/body", vfs.WriteCategoryUnspecified)
	must(t, err)
	_, err = f.Write([]byte(plaintext))
	must(t, err)
	got, _ := io.ReadAll(io.NewSectionReader(f, 0, 1000))
	if string(got) != plaintext || strings.Contains(readFile(t, disk, "/body")+readFile(t, keys.WrapFS(disk), "/body"), "Jansen") {
		t.Errorf("%q", got)
	}
}

func TestATableIsRewrittenOnlyWhenItIsComplete(t *testing.T) {
	for _, name := range []string{"/1.sst", "/2.blob"} {
		fsys := newEncryptedFS(vfs.NewMem())
		w, err := fsys.Create(name, vfs.WriteCategoryUnspecified)
		must(t, err)
		fsys.keys.Rotate()
		must(t, fsys.Rewrite(name))
		during, _ := fsys.StaleFiles("/")
		must(t, errors.Join(w.Close(), fsys.Rewrite(name)))
		if after, _ := fsys.StaleFiles("/"); len(during) != 1 || len(after) != 0 {
			t.Errorf("old are %v, and then %v", during, after)
		}
	}
}

func TestRewritingHidesNoFailedWriteFromTheWriter(t *testing.T) {
	injected := false
	fsys := newEncryptedFS(errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileSync && op.Path == "/list" && !injected {
			injected = true
			return errorfs.ErrInjected
		}
		return nil
	})))
	w, err := fsys.Create("/list", vfs.WriteCategoryUnspecified)
	must(t, err)
	fsys.keys.Rotate()
	for _, err := range []error{fsys.Rewrite("/list"), fsys.Rewrite("/list"), w.Sync()} {
		if !errors.Is(err, errorfs.ErrInjected) {
			t.Error(err)
		}
	}
}
