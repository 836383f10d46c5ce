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
)

const letter = "Dear Jansen, this is between us. "

func encrypting(disk vfs.FS) *FS {
	k := New(chance(1))
	k.Begin()
	return k.Over(disk)
}

func read(t *testing.T, files vfs.FS, name string) string {
	t.Helper()
	b, err := host.ReadFile(files, name, 1<<30)
	must(t, err)
	return string(b)
}

// stingy is a disk that takes half of every other write, and spoils what it is given.
type stingy struct{ vfs.FS }

type stingyFile struct {
	vfs.File
	writes int
}

func (s stingy) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := s.FS.Create(name, c)
	return &stingyFile{File: f}, err
}

func (f *stingyFile) Write(p []byte) (int, error) {
	defer clear(p)
	if f.writes++; f.writes%2 == 0 {
		n, _ := f.File.Write(p[:len(p)/2])
		return n, syscall.ENOSPC
	}
	return f.File.Write(p)
}

func TestAFileHoldsWhatWasWrittenAndShowsNoneOfIt(t *testing.T) {
	disk, rng := vfs.NewMem(), chance(2)
	files, text := encrypting(stingy{disk}), []byte(strings.Repeat(letter, 30_000))
	f, err := files.Create("/a", vfs.WriteCategoryUnspecified)
	must(t, err)
	for rest := bytes.Clone(text); len(rest) > 0; { // as who waits for room
		n, _ := f.Write(rest[:min(len(rest), 1+rng.IntN(1<<rng.IntN(20)))])
		rest = rest[n:]
	}
	_, err = f.WriteAt(text[1001:2002], 1001)
	must(t, errors.Join(err, f.Close(), files.Link("/a", "/b"), files.Rename("/b", "/c")))
	if raw := read(t, disk, "/c"); strings.Contains(raw, "Jansen") || strings.Contains(raw[100:], raw[64:80]) {
		t.Error("the disk shows the text, or that it repeats")
	}
	f, err = files.Open("/c")
	must(t, err)
	byName, _ := files.Stat("/c")
	if open, _ := f.Stat(); open.Size() != int64(len(text)) || byName.Size() != open.Size() || read(t, files, "/c") != string(text) {
		t.Errorf("%d and %d bytes of %d", open.Size(), byName.Size(), len(text))
	}
	for range 200 {
		at, got := rng.IntN(len(text)), make([]byte, 1+rng.IntN(9000))
		if n, err := f.ReadAt(got, int64(at)); !bytes.HasPrefix(text[at:], got[:n]) || n < len(got) && (err != io.EOF || at+n != len(text)) {
			t.Fatalf("at %d: %d bytes, %v", at, n, err)
		}
	}
	must(t, f.Close())
	if len(files.places) > 0 {
		t.Errorf("names are remembered: %v", files.places)
	}
}

func TestADamagedHeaderIsDamage(t *testing.T) {
	disk := vfs.NewMem()
	files := encrypting(disk)
	must(t, host.WriteFile(files, "/a", []byte(letter)))
	whole := read(t, disk, "/a")
	var harmed []string
	for at := range headerBytes {
		harmed = append(harmed, whole[:at]+string([]byte{^whole[at]})+whole[at+1:])
	}
	for _, raw := range harmed {
		must(t, host.WriteFile(disk, "/a", []byte(raw)))
		if _, err := files.Open("/a"); !pebble.IsCorruptionError(err) || mail.KindOf(err) != mail.Broken {
			t.Fatalf("%q: %v", raw, err)
		}
		// Nobody knows which key it needs, so none is dropped.
		if old, err := files.Old("/"); len(old) != 1 || err != nil || files.Rewrite("/a") == nil || read(t, disk, "/a") != raw {
			t.Fatalf("%q is not left as it is: %v, %v", raw, old, err)
		}
	}
}

// pebble opens its log at a start, which is empty and was never synced.
func TestAFileWhoseHeaderWasTornIsEmpty(t *testing.T) {
	disk := vfs.NewMem()
	files := encrypting(disk)
	_, header, _ := files.keys.newForm()
	for _, length := range []int{0, 20, headerBytes - 1} {
		must(t, host.WriteFile(disk, "/a", header[:length]))
		if info, err := files.Stat("/a"); err != nil || info.Size() != 0 || read(t, files, "/a") != "" {
			t.Errorf("of %d bytes: %v", length, err)
		}
		must(t, files.Rewrite("/a"))
		if old, err := files.Old("/"); len(old) > 0 || err != nil {
			t.Errorf("of %d bytes: %v, %v", length, old, err)
		}
	}
}

func FuzzHeader(f *testing.F) {
	k := encrypting(nil).keys
	_, header, _ := k.newForm()
	f.Add(header)
	f.Fuzz(func(t *testing.T, b []byte) {
		if form, err := k.readForm(bytes.NewReader(b), "a"); err == nil && (form.skip == int64(headerBytes)) != (form.block != nil) {
			t.Errorf("%+v", form)
		}
	})
}

// So it is with pebble's list of its files. The power fails before each step, and nothing that was synced is lost.
func TestAFileIsRewrittenWhileItIsReadAndWritten(t *testing.T) {
	mem, keys, synced, rng := vfs.NewCrashableMem(), New(chance(1)), "", chance(5)
	tracked, dump := vfstest.WithOpenFileTracking(mem)
	files := keys.Over(errorfs.Wrap(tracked, errorfs.InjectorFunc(func(errorfs.Op) error {
		for _, percent := range []int{0, 50} {
			if after := mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng}); synced != "" && !strings.HasPrefix(read(t, keys.Over(after), "/list"), synced) {
				t.Fatalf("lost under data key %d", keys.Current())
			}
		}
		return nil
	})))
	w, err := files.Create("/list", vfs.WriteCategoryUnspecified)
	must(t, errors.Join(err, host.SyncDir(files, "/")))
	r, err := files.Open("/list")
	must(t, err)
	for _, change := range []func(){func() { keys.Begin() }, func() { keys.Begin() }, func() { keys.ring.Store(&ring{keys: keys.ring.Load().keys}) }} {
		change()
		if old, err := files.Old("/"); len(old) != 1 || err != nil {
			t.Fatalf("old are %v, %v", old, err)
		}
		must(t, files.Rewrite("/list"))
		_, err := w.Write([]byte(letter))
		must(t, errors.Join(err, w.Sync()))
		synced += letter
		if got, err := io.ReadAll(r); string(got) != letter || err != nil {
			t.Errorf("who has it open reads on in the old file: %q, %v", got, err)
		}
		if old, _ := files.Old("/"); len(old) > 0 || strings.Contains(read(t, mem, "/list"), "Jansen") != (keys.Current() == 0) {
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
		disk, goOn := vfs.NewMem(), make(chan struct{})
		must(t, host.WriteFile(disk, "/a", []byte(letter)))
		files := encrypting(errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpRename {
				<-goOn
			}
			return nil
		})))
		go files.Rewrite("/a")
		synctest.Wait()
		go files.Remove("/a")
		synctest.Wait()
		close(goOn)
		synctest.Wait()
		if names, _ := disk.List("/"); len(names) > 0 || files.Rewrite("/a") != nil {
			t.Errorf("there is %v", names)
		}
	})
}

func TestRewritingLeavesTheLastRoomToTheMail(t *testing.T) {
	disk := vfs.NewMem()
	must(t, host.WriteFile(disk, "/a", []byte(letter)))
	disk.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: spareRoom, TotalBytes: 100 << 30})
	if err := encrypting(disk).Rewrite("/a"); mail.KindOf(err) != mail.LowSpace || read(t, disk, "/a") != letter {
		t.Error(err)
	}
	if _, err := disk.Stat("/" + halfName); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a half is left: %v", err)
	}
}

func TestATemporaryFileIsReadOnlyByWhoMadeIt(t *testing.T) {
	disk := vfs.NewMem()
	keys := encrypting(disk).keys
	f, err := keys.Scratch(host.MemFS(disk), "/").Create("/body", vfs.WriteCategoryUnspecified)
	must(t, err)
	_, err = f.Write([]byte(letter))
	must(t, err)
	got, _ := io.ReadAll(io.NewSectionReader(f, 0, 1000))
	if string(got) != letter || strings.Contains(read(t, disk, "/body")+read(t, keys.Over(disk), "/body"), "Jansen") {
		t.Errorf("%q", got)
	}
}

func TestATableIsRewrittenOnlyWhenItIsComplete(t *testing.T) {
	for _, name := range []string{"/1.sst", "/2.blob"} {
		files := encrypting(vfs.NewMem())
		w, err := files.Create(name, vfs.WriteCategoryUnspecified)
		must(t, err)
		files.keys.Begin()
		must(t, files.Rewrite(name))
		during, _ := files.Old("/")
		must(t, errors.Join(w.Close(), files.Rewrite(name)))
		if after, _ := files.Old("/"); len(during) != 1 || len(after) != 0 {
			t.Errorf("old are %v, and then %v", during, after)
		}
	}
}

func TestRewritingHidesNoFailedWriteFromTheWriter(t *testing.T) {
	told := false
	files := encrypting(errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileSync && op.Path == "/list" && !told {
			told = true
			return errorfs.ErrInjected
		}
		return nil
	})))
	w, err := files.Create("/list", vfs.WriteCategoryUnspecified)
	must(t, err)
	files.keys.Begin()
	for _, err := range []error{files.Rewrite("/list"), files.Rewrite("/list"), w.Sync()} {
		if !errors.Is(err, errorfs.ErrInjected) {
			t.Error(err)
		}
	}
}
