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

	"bsmtpd/cluster/bodies/bodystore"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/crashfs"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// retainedHookFS calls a hook before a retained segment is opened or removed, and after it is linked.
type retainedHookFS struct {
	host.FS
	hook atomic.Pointer[func(name string) error]
}

func (f *retainedHookFS) setHook(do func(name string) error) { f.hook.Store(&do) }

func (f *retainedHookFS) runHook(name string) error {
	do := f.hook.Load()
	if do == nil || path.Base(path.Dir(name)) != datadir.RetainedDir {
		return nil
	}
	return (*do)(name)
}

func (f *retainedHookFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	if err := f.runHook(name); err != nil {
		return nil, err
	}
	return f.FS.Open(name, o...)
}

func (f *retainedHookFS) Remove(name string) error {
	if err := f.runHook(name); err != nil {
		return err
	}
	return f.FS.Remove(name)
}

func (f *retainedHookFS) Link(from, to string) error {
	if err := f.FS.Link(from, to); err != nil {
		return err
	}
	return f.runHook(to)
}

// A process without free file descriptors cannot read any retained segment, and with low disk space all of them are
// pruned in quick succession. These failures must not count as damage or lose mail.
func TestRetainedMailSurvivesOpenFailures(t *testing.T) {
	t.Parallel()
	fx, ids := newRetainedFixture(t)
	disk := &retainedHookFS{}
	fx.restartWith(func(h *host.Host, _ *Options) { disk.FS, h.FS = h.FS, disk })
	var left []mail.ID
	for n, id := range ids {
		if n%3 == 0 {
			left = append(left, id)
		} else {
			fx.markDelivered(id)
		}
	}
	disk.setHook(func(name string) error { return &fs.PathError{Op: "open", Path: name, Err: syscall.EMFILE} })
	for range 3 * maxReadFailures {
		fx.node.pruneRetained(true)
	}
	if warning, _ := fx.node.damageWarning(); warning != "" {
		t.Errorf("the node says: %s", warning)
	}
	disk.hook.Store(nil)
	for n, id := range left {
		if got := fx.readBody("account/jansen", id); got != testBody(3*n, 1000) {
			t.Fatalf("body %d is read as %.20q", 3*n, got)
		}
	}
}

// A retained segment can be released after a reader has looked it up and before the reader opens it.
func TestSegmentReleasedDuringReadIsNotDamage(t *testing.T) {
	t.Parallel()
	fx, ids := newRetainedFixture(t)
	disk := &retainedHookFS{}
	fx.restartWith(func(h *host.Host, _ *Options) { disk.FS, h.FS = h.FS, disk })
	disk.setHook(func(string) error {
		disk.hook.Store(nil)
		for _, f := range fx.node.retained.NextBatch(1000) {
			if err := fx.node.releaseSegment(f); err != nil {
				t.Error(err)
			}
		}
		return nil
	})
	fx.wantReadable(ids, 0)
	if warning, _ := fx.node.damageWarning(); warning != "" {
		t.Errorf("the node says: %s", warning)
	}
}

// A backup contains the bodies of all messages that were queued when it started.
func TestRetainedSegmentsStayDuringBackup(t *testing.T) {
	t.Parallel()
	fx, ids := newRetainedFixture(t)
	s, err := fx.node.openStream()
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	fx.markDelivered(ids...)
	for range 5 {
		fx.node.pruneRetained(false)
	}
	if _, err := io.ReadAll(s); err != nil || s.Info().LostChunks > 0 {
		t.Errorf("%d body chunks are missing from the backup, %v", s.Info().LostChunks, err)
	}
}

// Copying mail out needs disk space, whereas deleting a segment without live mail needs almost none.
func TestLowSpacePrunesEmptySegmentsFirst(t *testing.T) {
	t.Parallel()
	fx, ids := newRetainedFixture(t)
	disk := &retainedHookFS{}
	fx.restartWith(func(h *host.Host, _ *Options) { disk.FS, h.FS = h.FS, disk })
	files := fx.node.retained.NextBatch(1000)
	slices.SortFunc(files, func(a, b bodystore.Segment) int { return cmp.Compare(a.MinIndex, b.MinIndex) })
	empty := files[len(files)/2]
	for n, id := range ids {
		if at := uint64(id) / (mail.MaxPlace + 1); n%3 == 0 || at >= empty.MinIndex && at <= empty.MaxIndex {
			fx.markDelivered(id)
		}
	}
	var removed []string
	disk.setHook(func(name string) error {
		if !slices.Contains(removed, path.Base(name)) {
			removed = append(removed, path.Base(name))
		}
		return nil
	})
	if fx.node.pruneRetained(true); len(removed) < len(files) || removed[0] != empty.Name() {
		t.Errorf("%q went, and %s holds no mail", removed, empty.Name())
	}
}

// The power fails at various writes while some segments are released and others are retained.
func TestPowerCutWhileRetainingAndPruning(t *testing.T) {
	tier.LongUnderRace(t)
	simulate(t, func(t *testing.T) {
		for cut := int64(3); ; cut += 53 {
			fx, ids := newRetainedFixture(t)
			var disk *countingFS
			fx.restartWith(func(h *host.Host, _ *Options) {
				disk = &countingFS{FS: h.FS}
				h.FS = disk
			})
			bodies := map[mail.ID]string{}
			for n, id := range ids {
				if n < len(ids)/3 && n%3 > 0 {
					fx.markDelivered(id)
				} else {
					bodies[id] = testBody(n, 1000)
				}
			}
			var after *crashfs.FS
			disk.setHook(disk.n.Load()+cut, func() {
				after = fx.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: int(cut*37) % 101, RNG: rand.New(rand.NewPCG(uint64(cut), 7))})
			})
			fx.node.pruneRetained(false)
			for n := range 20 {
				if _, err := fx.sendMail(testBody(n, 1000), "jansen"); err != nil {
					t.Fatal(err)
				}
			}
			fx.truncateLog()
			fx.node.Close()
			if after == nil {
				if cut < 100 {
					t.Errorf("only %d writes were seen", cut)
				}
				return
			}
			fx.disk = after
			fx.start(false)
			for id, body := range bodies {
				if got := fx.readBody("account/jansen", id); got != body {
					t.Fatalf("after a cut at %d body %s is read as %.20q", cut, id, got)
				}
			}
			fx.node.Close()
		}
	})
}

// Several retained segments share one flush of the state store, which must precede the truncation.
func TestPowerCutJustAfterRetaining(t *testing.T) {
	t.Parallel()
	fx, ids := newRetainedFixture(t)
	after := fx.disk.CrashClone(vfs.CrashCloneCfg{})
	fx.node.Close()
	fx.disk = after
	fx.start(false)
	fx.wantReadable(ids, 0)
}
