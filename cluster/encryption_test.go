package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"hash/maphash"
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

	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/crashfs"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

func testKeyring(seeds ...uint64) (g atrest.Keyring) {
	for _, seed := range seeds {
		key, _ := atrest.NewKey(host.RandReader(rand.New(rand.NewPCG(seed, 0))))
		g.Keys, g.Source = append(g.Keys, key), "the file"
	}
	return g
}

// randSeed gives each random number generator of a node its own seed.
var randSeed atomic.Uint64

// startWith starts the node with a keyring. files is fx.disk or a wrapper around it.
func (fx *fixture) startWith(files vfs.FS, keyring atrest.Keyring) error {
	h, o := fx.options(false)
	h.FS, h.Rand = host.MemFS(files), func(string) *rand.Rand { return rand.New(rand.NewPCG(randSeed.Add(1), 0)) }
	o.Keyring, o.SimulatedTime, o.StandaloneElectionTimeout, o.MemTableBytes, o.CacheBytes = keyring, true, time.Second, 256<<10, 1<<20
	n, err := fx.openNode(h, o)
	if err != nil {
		return err
	}
	fx.node = n
	return n.WaitReady(fx.t.Context())
}

func (fx *fixture) must(err error) {
	fx.t.Helper()
	if err != nil {
		fx.t.Fatal(err)
	}
}

// addSecretMail stores recognizable messages, for the state store, the retained segments and the log.
func (fx *fixture) addSecretMail() map[mail.ID]string {
	fx.addAccount("jansen", 1<<30)
	bodies := map[mail.ID]string{}
	for i := range 12 {
		body := fmt.Sprint(i, strings.Repeat(" between us", 1+i%3*300))
		got, err := fx.sendMail(body, "jansen")
		fx.must(err)
		bodies[got.ID] = body
	}
	fx.must(fx.node.db.Flush())
	return bodies
}

func (fx *fixture) waitRekeyed() {
	fx.t.Helper()
	for start := time.Now(); fx.node.Encryption().Rewriting; time.Sleep(time.Second) {
		if time.Since(start) > 10*time.Minute {
			fx.t.Fatalf("it does not come to its end: %+v, %v", fx.node.Encryption(), fx.node.RekeyError())
		}
	}
}

// allFiles returns the contents of all files under dir, by path.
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

func plaintextFiles(disk vfs.FS) (names []string) {
	for name, text := range allFiles(disk, "/data") {
		if strings.Contains(text, "between us") || strings.Contains(text, "jansen") {
			names = append(names, name)
		}
	}
	return names
}

// crashRecorder records the disk image that a power cut before each modification would leave.
type crashRecorder struct {
	skip int // modifications to leave out after each recorded one

	mu      sync.Mutex
	enabled bool
	seen    int
	disks   []*crashfs.FS
}

func (r *crashRecorder) wrap(disk *crashfs.FS) vfs.FS {
	rng := rand.New(rand.NewPCG(5, 6))
	return errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.enabled && op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpFileWrite && op.Kind != errorfs.OpFileClose {
			if r.seen%(r.skip+1) == 0 {
				r.disks = append(r.disks, disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50 * rng.IntN(3), RNG: rng}))
			}
			r.seen++
		}
		return nil
	}))
}

func (r *crashRecorder) record(on bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.enabled = on
}

func TestPowerCutAtEachStepOfKeyRotation(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	t.Parallel()
	off := testKeyring(1)
	off.DecryptOnly = true
	for name, c := range map[string]struct{ before, during, after atrest.Keyring }{
		"on":          {atrest.Keyring{}, testKeyring(1), testKeyring(1)},
		"another key": {testKeyring(1), testKeyring(2, 1), testKeyring(2)},
		"off":         {testKeyring(1), off, atrest.Keyring{}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fx, cuts := &fixture{t: t, disk: crashfs.New()}, &crashRecorder{}
				fx.must(fx.startWith(cuts.wrap(fx.disk), c.before))
				bodies := fx.addSecretMail()
				fx.waitRekeyed()
				cuts.record(true)
				fx.must(fx.node.ApplyKeys(c.during, false))
				fx.waitRekeyed()
				cuts.record(false)
				fx.must(fx.node.Close())
				if len(cuts.disks) < 30 {
					t.Fatalf("only %d steps", len(cuts.disks))
				}
				tested := map[uint64]bool{}
				cuts.disks = append(cuts.disks, fx.disk)
				for step, disk := range cuts.disks {
					cuts.disks[step] = nil // frees its memory after this step
					image := maphash.String(hashSeed, fmt.Sprint(allFiles(disk, "/data")))
					if tested[image] { // an earlier power cut has left the same files
						continue
					}
					tested[image] = true
					t.Log("step", step)
					v := &fixture{t: t, disk: disk}
					v.must(v.startWith(disk, c.during))
					v.waitRekeyed()
					v.crash(uint64(step))
					v.must(v.startWith(v.disk, c.after))
					v.wantBodies(bodies)
					v.must(v.node.Close())
					on := c.after.ShouldEncrypt()
					if format := v.node.Identity().Format; (format == datadir.FormatEncrypted) != on || (len(plaintextFiles(v.disk)) == 0) != on {
						t.Fatalf("format %d; in clear: %v", format, plaintextFiles(v.disk))
					}
					if _, err := v.node.dataKeys.Derive(v.node.dataKeys.Current()-1, "", nil); err == nil {
						t.Fatal("the data key of before is still there")
					}
				}
			})
		})
	}
}

func TestDMARCCountsFollowKeyChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		fx := &fixture{t: t, disk: crashfs.New()}
		fx.must(fx.startWith(fx.disk, atrest.Keyring{}))
		defer fx.node.Close()
		files, dir := fx.node.DMARCStore()
		name := path.Join(dir, "day.json")
		fx.must(errors.Join(files.MkdirAll(dir, 0o700), host.WriteFile(files, name, []byte("between us"))))
		off := testKeyring(2)
		off.DecryptOnly = true
		for step, keyring := range []atrest.Keyring{testKeyring(1), testKeyring(2, 1), off} {
			fx.must(fx.node.ApplyKeys(keyring, false))
			fx.waitRekeyed()
			got, err := host.ReadFile(files, name, 1<<10)
			if plain := plaintextFiles(fx.disk); string(got) != "between us" || (len(plain) == 0) != keyring.ShouldEncrypt() {
				t.Errorf("step %d: read %q, %v; in plaintext: %v", step, got, err, plain)
			}
		}
	})
}

func TestWithoutItsKeyNothingIsChanged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		fx := &fixture{t: t, disk: crashfs.New()}
		fx.must(fx.startWith(fx.disk, testKeyring(1)))
		bodies := fx.addSecretMail()
		fx.crash(1)
		before := allFiles(fx.disk, "/data")
		h, _ := fx.options(false)
		for _, g := range []atrest.Keyring{{}, {DecryptOnly: true}, testKeyring(2)} {
			_, verify := datadir.Verify(h, "/data", "n1", g, nil)
			_, rescue := Rescue(h, "/data", "n1", g)
			for _, err := range []error{fx.startWith(fx.disk, g), verify, rescue} {
				if mail.KindOf(err) != mail.Denied || !strings.Contains(err.Error(), "encrypted with key "+testKeyring(1).Keys[0].Name()) {
					t.Errorf("with %v: %v", g, err)
				}
			}
		}
		if !maps.Equal(before, allFiles(fx.disk, "/data")) {
			t.Error("the directory was changed")
		}

		_, err := Rescue(h, "/data", "n1", testKeyring(1))
		fx.must(err)
		fx.must(fx.startWith(fx.disk, testKeyring(1)))
		fx.wantBodies(bodies)
		if fx.must(fx.node.Close()); fx.node.Identity().Format != datadir.FormatEncrypted {
			t.Error("after a rescue an older build would start on it")
		}

		fx.must(errors.Join(fx.disk.Remove("/data/"+atrest.KeyStoreName), fx.disk.Remove("/data/"+atrest.KeyStoreCopyName)))
		if err := fx.startWith(fx.disk, testKeyring(1)); mail.KindOf(err) != mail.Broken || !strings.Contains(err.Error(), "lacks both") {
			t.Errorf("without data keys: %v", err)
		}
	})
}

func TestABackupNeedsOnlyTheOperatorsKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		fx := &fixture{t: t, disk: crashfs.New()}
		fx.must(fx.startWith(fx.disk, atrest.Keyring{}))
		bodies := fx.addSecretMail()
		var plain, sealed bytes.Buffer
		_, err := fx.node.Backup(t.Context(), &plain)
		fx.must(errors.Join(err, fx.node.ApplyKeys(testKeyring(1), false)))
		info, err := fx.node.Backup(t.Context(), &sealed)
		fx.must(err)
		left, _, err := fx.node.OpenBackup()
		if fx.must(errors.Join(err, left.Close(), fx.node.Close())); fx.node.streams.hasOpen() || info.Records == 0 || bytes.Contains(sealed.Bytes(), []byte("jansen")) {
			t.Errorf("%+v", info)
		}
		for _, backup := range [][]byte{plain.Bytes(), sealed.Bytes()} {
			v := &fixture{t: t, disk: crashfs.New()}
			h, _ := v.options(false)
			o := datadir.RestoreOptions{Dir: "/data", Node: "n1", Now: 1, Keyring: testKeyring(2, 1)}
			if _, err := datadir.Restore(h, o, bytes.NewReader(backup[:len(backup)-1])); mail.KindOf(err) != mail.Broken || len(allFiles(v.disk, "/")) > 0 {
				t.Errorf("restoring a truncated backup: %v", err)
			}
			_, err := datadir.Restore(h, o, bytes.NewReader(backup))
			v.must(err)
			if r, err := datadir.Verify(h, "/data", "n1", testKeyring(2), nil); err != nil || !r.OK() || len(plaintextFiles(v.disk)) > 0 {
				t.Errorf("%+v, %v; in clear: %v", r, err, plaintextFiles(v.disk))
			}
			v.must(v.startWith(v.disk, testKeyring(2)))
			v.wantBodies(bodies)
			v.must(v.node.Close())
		}
	})
}

func TestReceivedSnapshotIsEncryptedAndKeepsItsKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		fx := &fixture{t: t, disk: crashfs.New()}
		fx.must(fx.startWith(fx.disk, testKeyring(1)))
		defer fx.node.Close()
		fx.addSecretMail()
		fx.waitRekeyed()
		_, stream := fx.readStream()
		fx.must(fx.receiveSnapshot(1000, 9, stream))
		if names := plaintextFiles(fx.disk); len(names) > 0 {
			t.Errorf("in clear: %v", names)
		}
		fx.must(fx.node.ApplyKeys(testKeyring(2, 1), false))
		time.Sleep(10 * time.Minute)
		_, r, err := fx.node.snaps.Open(snapshots.ID(1000, 9))
		fx.must(err)
		if got, err := io.ReadAll(r); !bytes.Equal(got, stream) || !fx.node.Encryption().Rewriting {
			t.Errorf("%d bytes of %d, %v; %+v", len(got), len(stream), err, fx.node.Encryption())
		}
		fx.must(errors.Join(r.Close(), fx.node.snaps.DiscardStreams()))
		fx.waitRekeyed()
	})
}

func TestARescueLeavesTheKeyAsItIs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, before := range []atrest.Keyring{{}, testKeyring(1)} {
			fx := &fixture{t: t, disk: crashfs.New()}
			fx.must(fx.startWith(fx.disk, before))
			fx.must(fx.node.Close())
			h, _ := fx.options(false)
			_, err := Rescue(h, "/data", "n1", testKeyring(2, 1))
			fx.must(errors.Join(err, fx.startWith(fx.disk, before)))
			fx.must(fx.node.Close())
		}
	})
}

func TestFailedKeyRotationAdvisesKeepingBothKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		fx, broken := &fixture{t: t, disk: crashfs.New()}, &atomic.Bool{}
		fx.must(fx.startWith(errorfs.Wrap(fx.disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if broken.Load() && op.Kind == errorfs.OpFileSync && op.Path == "/data" {
				return errorfs.ErrInjected
			}
			return nil
		})), testKeyring(1)))
		defer fx.node.Close()
		fx.waitRekeyed()
		broken.Store(true)
		g := testKeyring(2, 1)
		err := fx.node.ApplyKeys(g, true)
		time.Sleep(2 * keyStoreCheckInterval)
		for _, err := range []error{err, fx.node.RekeyError()} {
			if !strings.Contains(fmt.Sprint(err), "keep both keys, because the next start may need "+g.Keys[1].Name()+" or "+g.Keys[0].Name()) {
				t.Error(err)
			}
		}
		broken.Store(false)
		time.Sleep(2 * keyStoreCheckInterval)
		fx.must(fx.node.RekeyError())
	})
}

func TestLogRekeyNeedsFreeSpace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		fx := &fixture{t: t, disk: crashfs.New()}
		fx.disk.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 256 << 20, TotalBytes: 100 << 30})
		fx.must(fx.startWith(fx.disk, atrest.Keyring{}))
		defer fx.node.Close()
		bodies := fx.addSecretMail()
		fx.must(fx.node.ApplyKeys(testKeyring(1), false))
		time.Sleep(2 * keyStoreCheckInterval)
		if _, found := fx.node.staleLogBytes(); !found || mail.KindOf(fx.node.rekeyLog()) != mail.LowSpace {
			t.Errorf("without free space: %v", fx.node.RekeyError())
		}
		fx.disk.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 50 << 30, TotalBytes: 100 << 30})
		fx.waitRekeyed()
		fx.wantBodies(bodies)
	})
}
