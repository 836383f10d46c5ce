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
	"bsmtpd/cluster/atrest"
	"bsmtpd/cluster/datadir"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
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

// damageMiddleOf flips a bit so that the middle one of a stopped node's records with a prefix is unreadable.
func damageMiddleOf(t testing.TB, disk *vfs.MemFS, prefix string) {
	t.Helper()
	damageMiddleOfEncrypted(t, disk, prefix, atrest.Keyring{})
}

func damageMiddleOfEncrypted(t testing.TB, disk *vfs.MemFS, prefix string, given atrest.Keyring) {
	t.Helper()
	h, _ := nobody(disk, "/data", "")
	safe, err := datadir.Unlock(h, "/data", datadir.Identity{}, given)
	if err != nil {
		t.Fatal(err)
	}
	read := func(do func(db *kv.Store) error) error {
		db, err := datadir.OpenState(h.FS, "/data", datadir.DiscardLogger{}, kv.Options{FS: safe.Keys.WrapFS(h.FS), ReadOnly: true, CacheBytes: 1 << 10, MemTableBytes: 1 << 18})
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
	for _, name := range names {
		name = "/data/state/" + name
		info, _ := disk.Stat(name)
		for at := int64(20); len(keys) > 0 && at < info.Size()-500 && (path.Ext(name) == ".sst" || path.Ext(name) == ".blob"); at += 1000 {
			flipBit(t, disk, name, at)
			if kv.IsDamage(read(func(db *kv.Store) error { _, err := db.Get(keys[len(keys)/2]); return err })) {
				return
			}
			flipBit(t, disk, name, at)
		}
	}
	t.Fatalf("none of the %d records below %q could be damaged", len(keys), prefix)
}

// randomText does not compress, so that a few records fill a block.
func randomText(seed uint64, size int) string {
	b := make([]byte, size/2)
	rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(b)
	return fmt.Sprintf("%x", b)
}

// noteAttempts adds history records of about a size.
func noteAttempts(t testing.TB, n *Node, size int) {
	t.Helper()
	var note history.RecordRefusals
	for i := range uint64(100) {
		note.Attempts = append(note.Attempts, history.Attempt{Login: "jansen", Verdict: history.Reject, Helo: randomText(i, size/3), Reason: randomText(i+100, size/3), Reply: randomText(i+200, size/3)})
	}
	if err := n.Note(t.Context(), note); err != nil {
		t.Fatal(err)
	}
}

func expireHistory(t testing.TB, n *Node) error {
	_, err := command.Propose(t.Context(), n, history.Expire{Retention: time.Nanosecond, Limit: history.MaxExpireBatch})
	return err
}

func TestDamagedHistoryIsDroppedByWhoeverFindsIt(t *testing.T) {
	for name, find := range map[string]func(w *world){
		"a command": func(w *world) {
			w.start(false)
			if err := expireHistory(w.t, w.node); err != nil {
				w.t.Fatal(err)
			}
		},
		"a backup": func(w *world) {
			w.start(false)
			backup, _ := w.backup()
			restored(w.t, vfs.NewCrashableMem(), backup).node.Close()
		},
		"a reader": func(w *world) {
			w.start(false)
			(&several{t: w.t}).eventually("the history is readable", func() error {
				return kv.Each(w.node.db, kv.Prefix("H"), func(_, _ []byte) error { return nil })
			})
		},
	} {
		for place, size := range map[string]int{"in a table": 200, "in a blob file": 1500} {
			t.Run(name+" "+place, func(t *testing.T) {
				w := newWorld(t)
				w.account("jansen", 1<<20)
				noteAttempts(t, w.node, size)
				sent, _ := w.mail("kept", "jansen")
				w.node.Close()
				damageMiddleOf(t, w.disk, "Hi/")
				find(w)
				if _, err := w.mail("new", "jansen"); err != nil || w.node.Damaged() != "" {
					t.Errorf("new mail: %v; unrepaired damage: %q", err, w.node.Damaged())
				}
				w.crash(1)
				w.start(false)
				defer w.node.Close()
				w.holds(map[mail.ID]string{sent.ID: "kept"})
				if warnings := fmt.Sprint(w.node.Warnings()); !strings.Contains(warnings, "dropped on this node (history)") {
					t.Errorf("the warnings after a restart are %s", warnings)
				}
				if _, err := w.node.Backup(t.Context(), io.Discard); err != nil {
					t.Error(err)
				}
			})
		}
	}
}

func TestARescueDropsDamagedHistory(t *testing.T) {
	w := newWorld(t)
	w.account("jansen", 1<<20)
	noteAttempts(t, w.node, 200)
	w.node.Close()
	w.start(false)
	err := expireHistory(t, w.node) // only in the log
	sent, merr := w.mail("kept", "jansen")
	if err = errors.Join(err, merr); err != nil {
		t.Fatal(err)
	}
	w.crash(1)
	damageMiddleOf(t, w.disk, "Hi/")
	h, _ := nobody(w.disk, "/data", "n1")
	if _, err := Rescue(h, "/data", "n1", atrest.Keyring{}); err != nil {
		t.Fatal(err)
	}
	w.sound()
	w.start(false)
	defer w.node.Close()
	w.holds(map[mail.ID]string{sent.ID: "kept"})
}

func TestDamagedMailIsNeverDropped(t *testing.T) {
	w := newWorld(t)
	w.account("jansen", 1<<20)
	w.mail("kept", "jansen")
	w.node.Close()
	damageMiddleOf(t, w.disk, "q/")
	n, err := Open(w.options(false))
	if err == nil {
		w.node = n
		n.WaitReady(t.Context())
		w.mail("new", "jansen")
		err = <-w.fail
		n.Close()
	}
	if !strings.Contains(err.Error(), "bsmtpd spool salvage") {
		t.Errorf("the error does not name the way out: %v", err)
	}
	if _, err := w.disk.Stat("/data/dropped.json"); err == nil {
		t.Error("records were dropped")
	}
}

// A replica that has dropped history still compares equal, and so raises no false alarm.
func TestTheDigestLeavesOutTheHistory(t *testing.T) {
	w := newWorld(t)
	defer w.node.Close()
	noteAttempts(t, w.node, 30)
	all := w.node.db.Begin()
	defer all.Discard()
	w.node.turn <- struct{}{}
	defer func() { <-w.node.turn }()
	before, err := digestRows(t.Context(), all)
	err = errors.Join(err, kv.DeleteAll(all, kv.Prefix("H")))
	if after, derr := digestRows(t.Context(), all); err != nil || derr != nil || !bytes.Equal(before[:], after[:]) {
		t.Errorf("the digest has changed: %v, %v", err, derr)
	}
}

// The joining node must get the state without the dropped records, not replay the log that made them.
func TestANodeThatJoinsAfterADropGetsTheSameState(t *testing.T) {
	s := newSeveral(t, 1, nil)
	first := s.any()
	accounts := directory.PutAccounts{By: "test"}
	for i := range uint64(300) {
		accounts.Items = append(accounts.Items, directory.PutAccount{Account: directory.Account{Login: mail.Login("a" + randomText(i, 20))}})
	}
	if _, err := command.Propose(t.Context(), first, accounts); err != nil {
		t.Fatal(err)
	}
	s.eventually("the node has its member record", func() error { // until then it assumes that it has peers
		if first.hasPeers() {
			return io.ErrNoProgress
		}
		return nil
	})
	first.Close()
	damageMiddleOf(t, first.disk, "z/")
	s.start(first)
	if _, err := first.Backup(t.Context(), io.Discard); err != nil || first.dropWarning() == "" {
		t.Fatalf("the damaged audit log was not dropped: %v", err)
	}
	s.join("n2")
	s.equal()
}
