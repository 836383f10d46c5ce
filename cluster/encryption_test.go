package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/cluster/atrest"
	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/snapshots"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

func givenKeys(seeds ...uint64) (g atrest.Keyring) {
	for _, seed := range seeds {
		key, _ := atrest.NewKey(host.RandReader(rand.New(rand.NewPCG(seed, 0))))
		g.Keys, g.Source = append(g.Keys, key), "the file"
	}
	return g
}

// randSeed gives each random number generator of a node its own seed.
var randSeed atomic.Uint64

// startWith starts the node with keys, on files that stand on its disk.
func (w *world) startWith(files vfs.FS, given atrest.Keyring) error {
	h, o := w.options(false)
	h.FS, h.Rand = host.MemFS(files), func(string) *rand.Rand { return rand.New(rand.NewPCG(randSeed.Add(1), 0)) }
	o.Given, o.Still, o.Heartbeat, o.MemTableBytes, o.CacheBytes = given, true, time.Second, 256<<10, 1<<20
	n, err := Open(h, o)
	if err != nil {
		return err
	}
	w.node = n
	return n.WaitReady(w.t.Context())
}

func (w *world) ok(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// secretMail leaves some in the rows, on the shelf and in the log.
func (w *world) secretMail() map[mail.ID]string {
	w.account("jansen", 1<<30)
	bodies := map[mail.ID]string{}
	for i := range 12 {
		body := fmt.Sprint(i, strings.Repeat(" between us", 1+i%3*300))
		got, err := w.mail(body, "jansen")
		w.ok(err)
		bodies[got.ID] = body
	}
	w.ok(w.node.db.Flush())
	return bodies
}

func (w *world) rewritten() {
	w.t.Helper()
	for began := time.Now(); w.node.Encryption().Rewriting; time.Sleep(time.Second) {
		if time.Since(began) > 10*time.Minute {
			w.t.Fatalf("it does not come to its end: %+v, %v", w.node.Encryption(), w.node.Unrewritten())
		}
	}
}

// allFiles gives what those below a folder hold.
func allFiles(disk vfs.FS, dir string) map[string]string {
	out := map[string]string{}
	names, _ := disk.List(dir)
	for _, name := range names {
		name = path.Join(dir, name)
		if info, err := disk.Stat(name); err == nil && info.IsDir() {
			maps.Copy(out, allFiles(disk, name))
		} else if b, err := host.ReadFile(disk, name, 1<<30); err == nil {
			out[name] = string(b)
		}
	}
	return out
}

func telltales(disk vfs.FS) (names []string) {
	for name, text := range allFiles(disk, "/data") {
		if strings.Contains(text, "between us") || strings.Contains(text, "jansen") {
			names = append(names, name)
		}
	}
	return names
}

// outages keeps the disk as a power cut before each change would leave it.
type outages struct {
	mu    sync.Mutex
	on    bool
	disks []*vfs.MemFS
}

func (o *outages) of(disk *vfs.MemFS) vfs.FS {
	rng := rand.New(rand.NewPCG(5, 6))
	return errorfs.Wrap(lockedLinks{disk, &o.mu}, errorfs.InjectorFunc(func(op errorfs.Op) error {
		o.mu.Lock()
		defer o.mu.Unlock()
		if o.on && op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpFileWrite && op.Kind != errorfs.OpFileClose {
			o.disks = append(o.disks, disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50 * rng.IntN(3), RNG: rng}))
		}
		return nil
	}))
}

// lockedLinks holds a mutex during Link. MemFS.Link acquires its read lock twice,
// so it deadlocks with a concurrent CrashClone (pebble 2.1.7).
type lockedLinks struct {
	vfs.FS
	mu *sync.Mutex
}

func (l lockedLinks) Link(oldname, newname string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.FS.Link(oldname, newname)
}

func (o *outages) record(on bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.on = on
}

func TestThePowerFailsAtEachStepOfAnExchange(t *testing.T) {
	tier.LongUnderRace(t)
	off := givenKeys(1)
	off.DecryptOnly = true
	for name, c := range map[string]struct{ before, during, after atrest.Keyring }{
		"on":          {atrest.Keyring{}, givenKeys(1), givenKeys(1)},
		"another key": {givenKeys(1), givenKeys(2, 1), givenKeys(2)},
		"off":         {givenKeys(1), off, atrest.Keyring{}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, cuts := &world{t: t, disk: vfs.NewCrashableMem()}, &outages{}
				w.ok(w.startWith(cuts.of(w.disk), c.before))
				bodies := w.secretMail()
				w.rewritten()
				cuts.record(true)
				w.ok(w.node.FollowKey(c.during, false))
				w.rewritten()
				cuts.record(false)
				w.ok(w.node.Close())
				if len(cuts.disks) < 30 {
					t.Fatalf("only %d steps", len(cuts.disks))
				}
				for step, disk := range append(cuts.disks, w.disk) {
					t.Log("step", step)
					v := &world{t: t, disk: disk}
					v.ok(v.startWith(disk, c.during))
					v.rewritten()
					v.crash(uint64(step))
					v.ok(v.startWith(v.disk, c.after))
					v.holds(bodies)
					v.ok(v.node.Close())
					on := c.after.ShouldEncrypt()
					if format := v.node.Identity().Format; (format == datadir.FormatEncrypted) != on || (len(telltales(v.disk)) == 0) != on {
						t.Fatalf("format %d; in clear: %v", format, telltales(v.disk))
					}
					if _, err := v.node.dataKeys.Derive(v.node.dataKeys.Current()-1, "", nil); err == nil {
						t.Fatal("the data key of before is still there")
					}
				}
			})
		})
	}
}

func TestWithoutItsKeyNothingIsChanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, disk: vfs.NewCrashableMem()}
		w.ok(w.startWith(w.disk, givenKeys(1)))
		bodies := w.secretMail()
		w.crash(1)
		before := allFiles(w.disk, "/data")
		h, _ := w.options(false)
		for _, g := range []atrest.Keyring{{}, {DecryptOnly: true}, givenKeys(2)} {
			_, verify := datadir.Verify(h, "/data", "n1", g, nil)
			_, rescue := Rescue(h, "/data", "n1", g)
			for _, err := range []error{w.startWith(w.disk, g), verify, rescue} {
				if mail.KindOf(err) != mail.Denied || !strings.Contains(err.Error(), "encrypted with key "+givenKeys(1).Keys[0].Name()) {
					t.Errorf("with %v: %v", g, err)
				}
			}
		}
		if _, err := Downgrade(t.Context(), h, "/data", "n1"); err == nil || !strings.Contains(err.Error(), "node.encryption.off") {
			t.Errorf("downgrade: %v", err)
		}
		if !maps.Equal(before, allFiles(w.disk, "/data")) {
			t.Error("the directory was changed")
		}

		_, err := Rescue(h, "/data", "n1", givenKeys(1))
		w.ok(err)
		w.ok(w.startWith(w.disk, givenKeys(1)))
		w.holds(bodies)
		if w.ok(w.node.Close()); w.node.Identity().Format != datadir.FormatEncrypted {
			t.Error("after a rescue an older build would start on it")
		}

		w.ok(errors.Join(w.disk.Remove("/data/"+atrest.KeyStoreName), w.disk.Remove("/data/"+atrest.KeyStoreCopyName)))
		if err := w.startWith(w.disk, givenKeys(1)); mail.KindOf(err) != mail.Broken || !strings.Contains(err.Error(), "lacks both") {
			t.Errorf("without data keys: %v", err)
		}
	})
}

func TestABackupNeedsOnlyTheOperatorsKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, disk: vfs.NewCrashableMem()}
		w.ok(w.startWith(w.disk, atrest.Keyring{}))
		bodies := w.secretMail()
		var plain, sealed bytes.Buffer
		_, err := w.node.Backup(t.Context(), &plain)
		w.ok(errors.Join(err, w.node.FollowKey(givenKeys(1), false)))
		info, err := w.node.Backup(t.Context(), &sealed)
		w.ok(err)
		left, _, err := w.node.OpenBackup()
		if w.ok(errors.Join(err, left.Close(), w.node.Close())); w.node.streams.some() || info.Records == 0 || bytes.Contains(sealed.Bytes(), []byte("jansen")) {
			t.Errorf("%+v", info)
		}
		for _, backup := range [][]byte{plain.Bytes(), sealed.Bytes()} {
			v := &world{t: t, disk: vfs.NewCrashableMem()}
			h, _ := v.options(false)
			o := datadir.RestoreOptions{Dir: "/data", Node: "n1", Now: 1, Keyring: givenKeys(2, 1)}
			if _, err := datadir.Restore(h, o, bytes.NewReader(backup[:len(backup)-1])); mail.KindOf(err) != mail.Broken || len(allFiles(v.disk, "/")) > 0 {
				t.Errorf("one that was cut off: %v", err)
			}
			_, err := datadir.Restore(h, o, bytes.NewReader(backup))
			v.ok(err)
			if r, err := datadir.Verify(h, "/data", "n1", givenKeys(2), nil); err != nil || !r.OK() || len(telltales(v.disk)) > 0 {
				t.Errorf("%+v, %v; in clear: %v", r, err, telltales(v.disk))
			}
			v.ok(v.startWith(v.disk, givenKeys(2)))
			v.holds(bodies)
			v.ok(v.node.Close())
		}
	})
}

func TestRowsOfAnotherNodeWaitEncryptedAndKeepTheirKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, disk: vfs.NewCrashableMem()}
		w.ok(w.startWith(w.disk, givenKeys(1)))
		defer w.node.Close()
		w.secretMail()
		w.rewritten()
		_, stream := w.copy()
		w.ok(w.sent(1000, 9, stream))
		if names := telltales(w.disk); len(names) > 0 {
			t.Errorf("in clear: %v", names)
		}
		w.ok(w.node.FollowKey(givenKeys(2, 1), false))
		time.Sleep(10 * time.Minute)
		_, rows, err := w.node.snaps.Open(snapshots.ID(1000, 9))
		w.ok(err)
		if got, err := io.ReadAll(rows); !bytes.Equal(got, stream) || !w.node.Encryption().Rewriting {
			t.Errorf("%d bytes of %d, %v; %+v", len(got), len(stream), err, w.node.Encryption())
		}
		w.ok(errors.Join(rows.Close(), w.node.snaps.DiscardStreams()))
		w.rewritten()
	})
}

func TestARescueLeavesTheKeyAsItIs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, before := range []atrest.Keyring{{}, givenKeys(1)} {
			w := &world{t: t, disk: vfs.NewCrashableMem()}
			w.ok(w.startWith(w.disk, before))
			w.ok(w.node.Close())
			h, _ := w.options(false)
			_, err := Rescue(h, "/data", "n1", givenKeys(2, 1))
			w.ok(errors.Join(err, w.startWith(w.disk, before)))
			w.ok(w.node.Close())
		}
	})
}

func TestAnExchangeThatCannotBeUndoneSaysToKeepBothKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, broken := &world{t: t, disk: vfs.NewCrashableMem()}, &atomic.Bool{}
		w.ok(w.startWith(errorfs.Wrap(w.disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if broken.Load() && op.Kind == errorfs.OpFileSync && op.Path == "/data" {
				return errorfs.ErrInjected
			}
			return nil
		})), givenKeys(1)))
		defer w.node.Close()
		w.rewritten()
		broken.Store(true)
		g := givenKeys(2, 1)
		err := w.node.FollowKey(g, true)
		time.Sleep(2 * safeLook)
		for _, err := range []error{err, w.node.Unrewritten()} {
			if !strings.Contains(fmt.Sprint(err), "keep both keys, because the next start may need "+g.Keys[1].Name()+" or "+g.Keys[0].Name()) {
				t.Error(err)
			}
		}
		broken.Store(false)
		time.Sleep(2 * safeLook)
		w.ok(w.node.Unrewritten())
	})
}

func TestTheLogIsRewrittenOnlyWhereThereIsRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, disk: vfs.NewCrashableMem()}
		w.disk.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 256 << 20, TotalBytes: 100 << 30})
		w.ok(w.startWith(w.disk, atrest.Keyring{}))
		defer w.node.Close()
		bodies := w.secretMail()
		w.ok(w.node.FollowKey(givenKeys(1), false))
		time.Sleep(2 * safeLook)
		if _, some := w.node.oldLog(); !some || mail.KindOf(w.node.rekeyLog()) != mail.LowSpace {
			t.Errorf("without room: %v", w.node.Unrewritten())
		}
		w.disk.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 50 << 30, TotalBytes: 100 << 30})
		w.rewritten()
		w.holds(bodies)
	})
}
