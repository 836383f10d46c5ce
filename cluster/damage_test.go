package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
	"bsmtpd/test/crashfs"
)

// flipBit flips one bit of a file durably.
func flipBit(t testing.TB, disk vfs.FS, name string, at int64) {
	t.Helper()
	f, err := disk.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	var b [1]byte
	_, err = f.ReadAt(b[:], at)
	b[0] ^= 1
	_, werr := f.WriteAt(b[:], at)
	if err = errors.Join(err, werr, f.Sync(), f.Close()); err != nil {
		t.Fatal(err)
	}
}

// damageMiddleOf flips a bit on a stopped node's disk so that the middle record under prefix is unreadable.
func damageMiddleOf(t testing.TB, disk *crashfs.FS, prefix string) {
	t.Helper()
	damageMiddleOfEncrypted(t, disk, prefix, atrest.Keyring{})
}

func damageMiddleOfEncrypted(t testing.TB, disk *crashfs.FS, prefix string, keyring atrest.Keyring) {
	t.Helper()
	h, _ := offlineOptions(disk, "/data", "")
	keyStore, err := datadir.Unlock(h, "/data", datadir.Identity{}, keyring)
	if err != nil {
		t.Fatal(err)
	}
	read := func(do func(db *kv.Store) error) error {
		db, err := datadir.OpenState(h.FS, "/data", datadir.DiscardLogger{}, kv.Options{FS: keyStore.Keys.WrapFS(h.FS), ReadOnly: true, CacheBytes: 1 << 10, MemTableBytes: 1 << 18})
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		return do(db)
	}
	var keys [][]byte
	read(func(db *kv.Store) error {
		return kv.Each(db, kv.Prefix(prefix), func(key, _ []byte) error { keys = append(keys, key); return nil })
	})
	names, _ := disk.List("/data/state")
	for _, step := range []int64{1000, 50} { // the last block of a table can be short
		for _, name := range names {
			name = "/data/state/" + name
			info, _ := disk.Stat(name)
			for at := int64(20); len(keys) > 0 && at < info.Size()-500 && (path.Ext(name) == ".sst" || path.Ext(name) == ".blob"); at += step {
				flipBit(t, disk, name, at)
				if kv.IsDamage(read(func(db *kv.Store) error { _, err := db.Get(keys[len(keys)/2]); return err })) {
					return
				}
				flipBit(t, disk, name, at)
			}
		}
	}
	t.Fatalf("none of the %d records below %q could be damaged", len(keys), prefix)
}

// randomText returns text that compresses poorly, so that a few records fill a block.
func randomText(seed uint64, size int) string {
	b := make([]byte, size/2)
	rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(b)
	return fmt.Sprintf("%x", b)
}

// recordRefusals adds 100 history records of about size bytes each.
func recordRefusals(t testing.TB, n *Node, size int) {
	t.Helper()
	var refusals history.RecordRefusals
	for i := range uint64(100) {
		refusals.Attempts = append(refusals.Attempts, history.Attempt{Login: "jansen", Verdict: history.Reject, Helo: randomText(i, size/3), Reason: randomText(i+100, size/3), Reply: randomText(i+200, size/3)})
	}
	if err := n.RecordRefusals(t.Context(), refusals); err != nil {
		t.Fatal(err)
	}
}

func expireHistory(t testing.TB, n *Node) error {
	_, err := command.Propose(t.Context(), n, history.Expire{Retention: time.Nanosecond, Limit: history.MaxExpireBatch})
	return err
}

func TestDamagedHistoryIsDroppedOnAnyRead(t *testing.T) {
	t.Parallel()
	for name, find := range map[string]func(fx *fixture){
		"a command": func(fx *fixture) {
			fx.start(false)
			if err := expireHistory(fx.t, fx.node); err != nil {
				fx.t.Fatal(err)
			}
		},
		"a backup": func(fx *fixture) {
			fx.start(false)
			backup, _ := fx.backup()
			restoreFixture(fx.t, crashfs.New(), backup).node.Close()
		},
		"a reader": func(fx *fixture) {
			fx.start(false)
			(&testCluster{t: fx.t}).eventually("the history is readable", func() error {
				return kv.Each(fx.node.db, kv.Prefix("H"), func(_, _ []byte) error { return nil })
			})
		},
	} {
		for location, size := range map[string]int{"in a table": 200, "in a blob file": 1500} {
			t.Run(name+" "+location, func(t *testing.T) {
				fx := newFixture(t)
				fx.addAccount("jansen", 1<<20)
				recordRefusals(t, fx.node, size)
				sent, _ := fx.sendMail("kept", "jansen")
				fx.node.Close()
				damageMiddleOf(t, fx.disk, "Hi/")
				find(fx)
				_, err := fx.sendMail("new", "jansen")
				if warning, _ := fx.node.damageWarning(); err != nil || warning != "" {
					t.Errorf("new mail: %v; unrepaired damage: %q", err, warning)
				}
				fx.crash(1)
				fx.start(false)
				defer fx.node.Close()
				fx.wantBodies(map[mail.ID]string{sent.ID: "kept"})
				if warnings := fmt.Sprint(fx.node.Warnings()); !strings.Contains(warnings, "dropped on this node (history)") {
					t.Errorf("the warnings after a restart are %s", warnings)
				}
				if _, err := fx.node.Backup(t.Context(), io.Discard); err != nil {
					t.Error(err)
				}
			})
		}
	}
}

func TestARescueDropsDamagedHistory(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	recordRefusals(t, fx.node, 200)
	fx.node.Close()
	fx.start(false)
	err := expireHistory(t, fx.node) // only in the log
	sent, merr := fx.sendMail("kept", "jansen")
	if err = errors.Join(err, merr); err != nil {
		t.Fatal(err)
	}
	fx.crash(1)
	damageMiddleOf(t, fx.disk, "Hi/")
	h, _ := offlineOptions(fx.disk, "/data", "n1")
	if _, err := Rescue(h, "/data", "n1", atrest.Keyring{}); err != nil {
		t.Fatal(err)
	}
	fx.wantVerified()
	fx.start(false)
	defer fx.node.Close()
	fx.wantBodies(map[mail.ID]string{sent.ID: "kept"})
}

func TestDamagedMailIsNeverDropped(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	fx.sendMail("kept", "jansen")
	fx.node.Close()
	damageMiddleOf(t, fx.disk, "q/")
	n, err := Open(fx.options(false))
	if err == nil {
		fx.node = n
		n.WaitReady(t.Context())
		fx.sendMail("new", "jansen")
		err = <-fx.fatal
		n.Close()
	}
	if !strings.Contains(err.Error(), "bsmtpd spool salvage") {
		t.Errorf("the error does not name the way out: %v", err)
	}
	if _, err := fx.disk.Stat("/data/dropped.json"); err == nil {
		t.Error("records were dropped")
	}
}

// A replica that has dropped history still compares equal, and so raises no false alarm.
func TestTheDigestLeavesOutTheHistory(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	defer fx.node.Close()
	recordRefusals(t, fx.node, 30)
	all := fx.node.db.Begin()
	defer all.Discard()
	fx.node.stateLock <- struct{}{}
	defer func() { <-fx.node.stateLock }()
	before, err := digestState(t.Context(), all)
	err = errors.Join(err, kv.DeleteAll(all, kv.Prefix("H")))
	if after, derr := digestState(t.Context(), all); err != nil || derr != nil || !bytes.Equal(before[:], after[:]) {
		t.Errorf("the digest has changed: %v, %v", err, derr)
	}
}

// The joining node must get the state without the dropped records, not replay the log that made them.
func TestANodeThatJoinsAfterADropGetsTheSameState(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, nil)
		first := tc.anyNode()
		accounts := directory.PutAccounts{By: "test"}
		for i := range uint64(300) {
			accounts.Items = append(accounts.Items, directory.PutAccount{Account: directory.Account{Login: mail.Login("a" + randomText(i, 20))}})
		}
		if _, err := command.Propose(t.Context(), first, accounts); err != nil {
			t.Fatal(err)
		}
		tc.eventually("the node has its member record", func() error { // until then it assumes that it has peers
			if first.hasPeers() {
				return io.ErrNoProgress
			}
			return nil
		})
		first.Close()
		damageMiddleOf(t, first.disk, "z/")
		tc.start(first)
		if _, err := first.Backup(t.Context(), io.Discard); err != nil || first.dropWarning() == "" {
			t.Fatalf("the damaged audit log was not dropped: %v", err)
		}
		tc.join("n2")
		tc.waitConverged()
	})
}
