package cluster

import (
	"cmp"
	"io"
	"io/fs"
	"math/rand/v2"
	"path"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"

	"bsmtpd/cluster/bodystore"
	"bsmtpd/cluster/datadir"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// shelfFS does something before a file on the shelf is opened or removed, or after it was linked.
type shelfFS struct {
	host.FS
	before atomic.Pointer[func(name string) error]
}

func (s *shelfFS) on(do func(name string) error) { s.before.Store(&do) }

func (s *shelfFS) at(name string) error {
	do := s.before.Load()
	if do == nil || path.Base(path.Dir(name)) != datadir.RetainedDir {
		return nil
	}
	return (*do)(name)
}

func (s *shelfFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	if err := s.at(name); err != nil {
		return nil, err
	}
	return s.FS.Open(name, o...)
}

func (s *shelfFS) Remove(name string) error {
	if err := s.at(name); err != nil {
		return err
	}
	return s.FS.Remove(name)
}

func (s *shelfFS) Link(from, to string) error {
	if err := s.FS.Link(from, to); err != nil {
		return err
	}
	return s.at(to)
}

// A process that has no file descriptors left reads none of many files. All of them are
// looked at within a second where room is short.
func TestKeptMailIsNotGivenUpWhileFilesCannotBeOpened(t *testing.T) {
	w, ids := shelvedMail(t)
	disk := &shelfFS{}
	w.on(func(h *host.Host, _ *Options) { disk.FS, h.FS = h.FS, disk })
	var left []mail.ID
	for n, id := range ids {
		if n%3 == 0 {
			left = append(left, id)
		} else {
			w.delivered(id)
		}
	}
	disk.on(func(name string) error { return &fs.PathError{Op: "open", Path: name, Err: syscall.EMFILE} })
	for range 3 * maxUnread {
		w.node.tidy(true)
	}
	if said := w.node.Damaged(); said != "" {
		t.Errorf("the node says: %s", said)
	}
	disk.before.Store(nil)
	for n, id := range left {
		if got := w.body("account/jansen", id); got != text(3*n, 1000) {
			t.Fatalf("body %d is read as %.20q", 3*n, got)
		}
	}
}

// Between a reader's look at the shelf and its opening of the file, the mail may come home.
func TestAFileThatLeavesTheShelfUnderItsReaderIsNoDamage(t *testing.T) {
	w, ids := shelvedMail(t)
	disk := &shelfFS{}
	w.on(func(h *host.Host, _ *Options) { disk.FS, h.FS = h.FS, disk })
	disk.on(func(string) error {
		disk.before.Store(nil)
		for _, f := range w.node.shelf.NextBatch(1000) {
			if err := w.node.unshelve(f); err != nil {
				t.Error(err)
			}
		}
		return nil
	})
	w.reads(ids, 0)
	if said := w.node.Damaged(); said != "" {
		t.Errorf("the node says: %s", said)
	}
}

// A follower takes in the rows of another node while it cuts its log, or tidies.
func TestRowsAreExchangedWhileFilesAreKept(t *testing.T) {
	w := newWorld(t)
	w.account("jansen", 1<<30)
	disk := &shelfFS{}
	w.on(func(h *host.Host, _ *Options) { disk.FS, h.FS = h.FS, disk })
	for n := range 3 * trailingLogs {
		if _, err := w.mail(text(n, 1000), "jansen"); err != nil {
			t.Fatal(err)
		}
	}
	exchange := func(string) error { // as Restore does
		disk.before.Store(nil)
		w.node.turn <- struct{}{}
		defer func() { <-w.node.turn }()
		defer w.node.streams.exchange()()
		return w.node.shelf.Clear()
	}
	disk.on(exchange)
	w.node.snapshot()
	if files, _ := w.node.shelf.Size(); files != 0 {
		t.Errorf("%d files are kept for rows that are gone", files)
	}
	w.node.snapshot()
	disk.on(exchange)
	w.node.tidy(true)
	if err := w.node.Failed(); err != nil {
		t.Error(err)
	}
	w.crash(1)
	w.start(false)
}

// A backup has the texts of all mail that waited when it began.
func TestKeptFilesStayWhileRowsAreCopied(t *testing.T) {
	w, ids := shelvedMail(t)
	s, err := w.node.copyRows()
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	w.delivered(ids...)
	for range 5 {
		w.node.tidy(false)
	}
	if _, err := io.ReadAll(s); err != nil || s.Info().LostChunks > 0 {
		t.Errorf("%d texts are not in the backup, %v", s.Info().LostChunks, err)
	}
}

// To bring mail home takes room on the disk, and to remove a file of which nobody needs
// anything takes almost none.
func TestWhereRoomIsShortFilesWithoutMailGoFirst(t *testing.T) {
	w, ids := shelvedMail(t)
	disk := &shelfFS{}
	w.on(func(h *host.Host, _ *Options) { disk.FS, h.FS = h.FS, disk })
	files := w.node.shelf.NextBatch(1000)
	slices.SortFunc(files, func(a, b bodystore.Segment) int { return cmp.Compare(a.MinIndex, b.MinIndex) })
	empty := files[len(files)/2]
	for n, id := range ids {
		if at := uint64(id) / (mail.MaxPlace + 1); n%3 == 0 || at >= empty.MinIndex && at <= empty.MaxIndex {
			w.delivered(id)
		}
	}
	var gone []string
	disk.on(func(name string) error {
		if !slices.Contains(gone, path.Base(name)) {
			gone = append(gone, path.Base(name))
		}
		return nil
	})
	if w.node.tidy(true); len(gone) < len(files) || gone[0] != empty.Name() {
		t.Errorf("%q went, and %s holds no mail", gone, empty.Name())
	}
}

// Files leave the shelf and others come onto it, and the power fails at a write of that.
func TestAPowerCutWhileFilesComeAndGo(t *testing.T) {
	tier.LongUnderRace(t)
	for cut := int64(3); ; cut += 53 {
		w, ids := shelvedMail(t)
		var disk *countingFS
		w.on(func(h *host.Host, _ *Options) {
			disk = &countingFS{FS: h.FS}
			h.FS = disk
		})
		bodies := map[mail.ID]string{}
		for n, id := range ids {
			if n < len(ids)/3 && n%3 > 0 {
				w.delivered(id)
			} else {
				bodies[id] = text(n, 1000)
			}
		}
		var after *vfs.MemFS
		disk.at(disk.n.Load()+cut, func() {
			after = w.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: int(cut*37) % 101, RNG: rand.New(rand.NewPCG(uint64(cut), 7))})
		})
		w.node.tidy(false)
		for n := range 20 {
			if _, err := w.mail(text(n, 1000), "jansen"); err != nil {
				t.Fatal(err)
			}
		}
		w.cut()
		w.node.Close()
		if after == nil {
			if cut < 100 {
				t.Errorf("only %d writes were seen", cut)
			}
			return
		}
		w.disk = after
		w.start(false)
		for id, body := range bodies {
			if got := w.body("account/jansen", id); got != body {
				t.Fatalf("after a cut at %d body %s is read as %.20q", cut, id, got)
			}
		}
		w.node.Close()
	}
}
