package cluster

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/crashfs"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Raft's internal entries count toward the snapshot index but never reach the state machine. An idle node must
// still pass the startup checks.
func TestAnIdleNodeMayBeRestartedAsOftenAsOneLikes(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fx := newFixture(t)
		for range trailingLogs/2 + 4 { // each start adds two or three entries
			fx.node.Close()
			fx.start(false)
		}
		fx.addAccount("jansen", 1<<20)
		fx.node.Close()
		fx.start(false)
		if a, err := fx.node.Directory().Account("jansen"); err != nil || a == nil {
			t.Errorf("the account is gone: %v, %v", a, err)
		}
		fx.node.Close()
	})
}

// firstIndex returns the index of the first entry in the log.
func (fx *fixture) firstIndex() uint64 {
	fx.t.Helper()
	n, err := fx.node.logs.FirstIndex()
	if err != nil {
		fx.t.Fatal(err)
	}
	return n
}

// Snapshots truncate the log. After a power cut, the state store and the remaining log together restore the
// complete state.
func TestRestartAfterTruncationKeepsState(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fx := newFixture(t)
		fx.addAccount("jansen", 1<<30)
		bodies := map[mail.ID]string{}
		rng := rand.New(rand.NewPCG(5, 6))
		firstIndex := fx.firstIndex()
		for round := range uint64(6) {
			for range 2 * trailingLogs { // one entry each, because there are no concurrent proposals
				body := fmt.Sprintf("%d %s", len(bodies), strings.Repeat("x", rng.IntN(3000)))
				got, err := fx.sendMail(body, "jansen")
				if err != nil {
					t.Fatal(err)
				}
				bodies[got.ID] = body
			}
			if round%3 != 2 { // in some rounds the power fails before there was a snapshot
				fx.node.takeSnapshot()
				now := fx.firstIndex()
				if now <= firstIndex {
					t.Errorf("round %d: the log begins at %d after a snapshot, as before", round, now)
				}
				firstIndex = now
				if last, _ := fx.node.logs.LastIndex(); last-now > 2*trailingLogs {
					t.Errorf("round %d: %d entries are left in the log", round, last-now)
				}
			}
			for range rng.IntN(3) { // some more after the snapshot
				got, err := fx.sendMail("after", "jansen")
				if err != nil {
					t.Fatal(err)
				}
				bodies[got.ID] = "after"
			}
			before := fx.hash()
			fx.crash(round)
			fx.start(false)
			if fx.firstIndex() < firstIndex {
				t.Errorf("round %d: entries that were cut off are back", round)
			}
			if got := fx.hash(); got != before {
				t.Fatalf("round %d: the rows are not those from before the power cut", round)
			}
		}
		for id, body := range bodies {
			if fx.readBody("account/jansen", id) != body {
				t.Fatalf("the body of %s has changed", id)
			}
		}
		names, err := fx.disk.List("/data/snapshots")
		if err != nil || len(names) > 2 {
			t.Errorf("snapshots %v are kept, %v; at most two", names, err)
		}
		fx.node.Close()
	})
}

// hash returns a digest of the replicated records, without the applied position and the term records, which change
// at every start.
func (fx *fixture) hash() string {
	fx.t.Helper()
	h, err := hashRecords(fx.node.Spool(), func(key string) bool { return key == "0/applied" || strings.HasPrefix(key, "0/term/") })
	fx.must(err)
	return fmt.Sprintf("%x", h)
}

// After a power cut at any write of its first start, a node starts like a new one, except that it may need --init.
func TestAPowerCutDuringTheFirstStart(t *testing.T) {
	simulate(t, func(t *testing.T) {
		for cut := int64(1); ; cut += 11 {
			disk := crashfs.New()
			var after *crashfs.FS
			count := &countingFS{FS: host.MemFS(disk)}
			count.setHook(cut, func() {
				after = disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(uint64(cut), 7))})
			})
			fx := &fixture{t: t, disk: disk}
			h, o := fx.options(true)
			h.FS = count
			n, err := Open(h, o)
			if err != nil {
				t.Fatal(err)
			}
			fx.node = n
			if err := n.WaitReady(t.Context()); err != nil {
				t.Fatal(err)
			}
			fx.addAccount("jansen", 1<<20)
			n.Close()
			if after == nil {
				if cut < 30 {
					t.Errorf("only %d writes were seen", cut)
				}
				return
			}
			v := &fixture{t: t, disk: after}
			v.start(true)
			v.addAccount("devries", 1<<20)
			v.node.Close()
			v.start(false)
			if a, err := v.node.Directory().Account("devries"); err != nil || a == nil {
				t.Errorf("cut at write %d: the account is gone: %v", cut, err)
			}
			v.node.Close()
		}
	})
}

func TestMismatchedLogAndStateAreRejected(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<30)
	for range 2 * trailingLogs {
		if _, err := fx.sendMail("x", "jansen"); err != nil {
			t.Fatal(err)
		}
	}
	fx.node.Close()
	early := fx.disk.CrashClone(vfs.CrashCloneCfg{})
	fx.start(false)
	for range 4 * trailingLogs { // so that the log is truncated past the end of the early copy
		if _, err := fx.sendMail("y", "jansen"); err != nil {
			t.Fatal(err)
		}
	}
	fx.node.Close()
	late := fx.disk.CrashClone(vfs.CrashCloneCfg{})
	for _, c := range []struct {
		name, want string
		parts      map[string]*crashfs.FS // subdirectories taken from another copy than base
		base       *crashfs.FS
	}{
		{"rows from a backup, a newer log", "state store ends at entry", map[string]*crashfs.FS{datadir.StateDir: early}, late},
		{"a log from a backup, newer rows", "log ends at entry", map[string]*crashfs.FS{datadir.LogDir: early, datadir.SnapshotDir: early}, late},
		{"a snapshot newer than the rows", "a snapshot covers entry", map[string]*crashfs.FS{datadir.SnapshotDir: late}, early},
		{"no snapshot for a log that was cut", "no snapshot covers", map[string]*crashfs.FS{datadir.SnapshotDir: nil}, late},
		{"an old snapshot for a log that was cut", "no snapshot covers", map[string]*crashfs.FS{datadir.SnapshotDir: early}, late},
	} {
		t.Run(c.name, func(t *testing.T) {
			v := &fixture{t: t, disk: c.base.CrashClone(vfs.CrashCloneCfg{})}
			for part, from := range c.parts {
				dir := "/data/" + part
				if err := v.disk.RemoveAll(dir); err != nil {
					t.Fatal(err)
				}
				v.disk.MkdirAll(dir, 0o700)
				if from == nil {
					continue
				}
				names, err := from.List(dir)
				if err != nil {
					t.Fatal(err)
				}
				for _, name := range names {
					data, err := host.ReadFile(from, dir+"/"+name, 1<<30)
					if err == nil {
						err = host.WriteFile(v.disk, dir+"/"+name, data)
					}
					if err != nil {
						t.Fatal(err)
					}
				}
			}
			n, err := Open(v.options(false))
			if err == nil {
				n.Close()
				t.Fatal("the node started")
			}
			if mail.KindOf(err) != mail.Broken || !strings.Contains(err.Error(), c.want) {
				t.Errorf("error %q (%s) does not say %q", err, mail.KindOf(err), c.want)
			}
		})
	}
}
