package cluster

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"

	"bsmtpd/cluster/atrest"
	"bsmtpd/cluster/datadir"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestANodeWithPeersRepairsItself(t *testing.T) {
	s := newSeveral(t, 3, nil)
	s.account(s.any(), "jansen")
	followers := s.followers()
	victim, peer := followers[0], followers[1]
	repaired := func() {
		t.Helper()
		s.equal()
		s.eventually("the damaged state is removed", func() error {
			old, _ := datadir.OldDirs(victim.host, "/data", datadir.DamagedPrefix)
			if victim.resync.Load() != nil || len(old) > 0 {
				return io.ErrNoProgress
			}
			return nil
		})
		if warnings := victim.Warnings(); len(warnings) > 0 {
			t.Errorf("the repaired node warns of %q", warnings)
		}
	}
	var items []spool.Item
	for i := range uint64(100) {
		sent, err := s.leader().mail(t.Context(), randomText(i, 200), "jansen")
		if err != nil {
			t.Fatal(err)
		}
		items = append(items, spool.Item{Queue: "account/jansen", ID: sent.ID})
	}
	s.equal()

	stopsForRepair := func(cause string) {
		t.Helper()
		s.eventually("the node stops for its repair", func() error {
			if victim.Failed() == nil {
				return io.ErrNoProgress
			}
			return nil
		})
		if err := victim.Failed().Error(); !strings.Contains(err, repairsItself) || !strings.Contains(err, cause) {
			t.Fatalf("the node has stopped with: %s", err)
		}
		victim.Close()
		s.start(victim)
		repaired()
	}
	// logged returns a message that another one follows in the log.
	logged := func(seed uint64) (spool.Item, string) {
		text := randomText(seed, 400)
		it := s.leader().store(t, "account/jansen", text)
		s.leader().store(t, "account/jansen", "next")
		s.equal()
		return it, text
	}

	// A start finds this damage.
	victim.Close()
	damageMiddleOf(t, victim.disk, "0/applied")
	s.start(victim)
	repaired()

	// A command finds this damage.
	victim.Close()
	damageMiddleOf(t, victim.disk, "m/")
	s.start(victim)
	if _, err := peer.Act(t.Context(), spool.Act{Action: spool.ActHold, Items: items, By: "test"}); err != nil {
		t.Fatal(err)
	}
	stopsForRepair("apply: ")

	// A start finds this damage in the log, because no snapshot covers it.
	_, text := logged(200)
	s.kill(victim)
	damageInLog(t, victim.disk, text)
	victim = s.boot(victim)
	repaired()

	// Only a reader finds this damage in the log.
	it, text := logged(201)
	victim.Close()
	damageInLog(t, victim.disk, text)
	s.start(victim)
	if _, err := victim.Spool().Bodies().ReadSmall(it.ID, int64(len(text))); !kv.IsDamage(err) {
		t.Fatalf("reading the body: %v", err)
	}
	stopsForRepair("Raft log entry")

	// Only a reader finds this damage in the state store.
	victim.Close()
	damageMiddleOf(t, victim.disk, "b/")
	s.start(victim)
	if err := kv.Each(victim.db, kv.Prefix("b/"), func(_, _ []byte) error { return nil }); !kv.IsDamage(err) {
		t.Fatalf("reading the bodies: %v", err)
	}
	stopsForRepair("state store")
}

// loseState makes the state store unreadable.
func loseState(t *testing.T, disk *vfs.MemFS) {
	t.Helper()
	if err := errors.Join(disk.RemoveAll("/data/state"), disk.MkdirAll("/data/state", 0o700)); err != nil {
		t.Fatal(err)
	}
}

// keepsOnlyCopy waits until a repaired node warns of its damaged state, and salvages a message from that.
func (s *several) keepsOnlyCopy(t *testing.T, o *one, it spool.Item, text string) {
	t.Helper()
	s.eventually("the repair ends", func() error {
		old, _ := datadir.OldDirs(o.host, "/data", datadir.DamagedPrefix)
		if o.resync.Load() != nil || len(old) > 0 && !strings.Contains(fmt.Sprint(o.Warnings()), "Keep /data/damaged-1") {
			return io.ErrNoProgress
		}
		return nil
	})
	if err := o.disk.Remove("/data/damaged-1/" + datadir.AppliedName); err != nil { // the evidence of divergence is gone
		t.Fatal(err)
	}
	if o.removeDamagedStates(); !strings.Contains(fmt.Sprint(o.Warnings()), "Keep /data/damaged-1") {
		t.Fatalf("a later check has not kept the damaged state; the node warns of %q", o.Warnings())
	}
	after, _ := salvaged(t, o.disk.CrashClone(vfs.CrashCloneCfg{}), "/data/damaged-1", atrest.Keyring{})
	after.holds(map[mail.ID]string{it.ID: text})
	if err := o.disk.RemoveAll("/data/damaged-1"); err != nil || strings.Contains(fmt.Sprint(o.Warnings()), "damaged-1") {
		t.Errorf("after the removal the node warns of %q: %v", o.Warnings(), err)
	}
}

func TestARepairKeepsABodyThatIsDamagedOnTheLeader(t *testing.T) {
	s := newSeveral(t, 2, nil)
	s.account(s.leader(), "jansen")
	text := randomText(1, 400)
	it := s.leader().store(t, "account/jansen", text)
	s.leader().store(t, "account/jansen", "next")
	s.equal()
	leader, victim := s.leader(), s.followers()[0]
	leader.snapshot()
	s.kill(victim)
	s.kill(leader)
	damageInLog(t, leader.disk, text)
	loseState(t, victim.disk)
	s.boot(leader)
	victim = s.boot(victim)
	s.keepsOnlyCopy(t, victim, it, text)
	if got, err := victim.Spool().Bodies().ReadSmall(it.ID, int64(len(text))); err == nil {
		t.Errorf("the repaired node takes the leader's damaged body for intact: %.20q", got)
	}
}

func TestARepairKeepsMailThatTheClusterHasLost(t *testing.T) {
	s := newSeveral(t, 3, nil)
	s.account(s.leader(), "jansen")
	var it spool.Item
	holder, off, rolledBack := s.fork(func(o *one) { it = o.store(t, "account/jansen", "acknowledged") })
	s.boot(off)
	s.boot(rolledBack)
	s.equal()
	loseState(t, holder.disk)
	s.keepsOnlyCopy(t, s.boot(holder), it, "acknowledged")
}

// leadWith makes a node the leader.
func (s *several) leadWith(o *one) {
	s.eventually(o.name+" leads", func() error {
		if l := s.leader(); l != o {
			return errors.Join(io.ErrNoProgress, l.Transfer(s.t.Context(), o.name))
		}
		return nil
	})
}

// withUnreadyFollower starts three nodes with some mail. One follower reports that it is not ready, which keeps
// the other from stopping for a repair.
func withUnreadyFollower(t *testing.T) (s *several, ready, unready *one) {
	var name atomic.Value
	s = newSeveral(t, 3, func(o *Options) {
		node := o.Node
		o.NotReady = func() []string {
			if name.Load() == node {
				return []string{"behind"}
			}
			return nil
		}
	})
	s.account(s.leader(), "jansen")
	for i := range uint64(100) { // so that a start does not read the damaged block
		s.leader().store(t, "account/jansen", randomText(100+i, 200))
	}
	s.equal()
	followers := s.followers()
	name.Store(followers[1].name)
	return s, followers[0], followers[1]
}

func TestALeaderDoesNotReplicateADamagedEntry(t *testing.T) {
	s, damaged, behind := withUnreadyFollower(t)
	s.kill(behind)
	text := randomText(1, 400)
	it := s.leader().store(t, "account/jansen", text)
	s.leader().store(t, "account/jansen", "next")
	s.equal()
	damaged.Close()
	damageInLog(t, damaged.disk, text)
	s.start(damaged)
	s.leadWith(damaged)
	behind = s.boot(behind)
	var got []byte
	s.eventually("the follower has the message", func() (err error) {
		if got, err = behind.Spool().Bodies().ReadSmall(it.ID, int64(len(text))); err == nil && got == nil {
			return io.ErrNoProgress
		}
		return err
	})
	if string(got) != text {
		t.Error("the follower has stored a damaged body")
	}
}

func TestADamagedLeaderTransfersLeadership(t *testing.T) {
	s, damaged, _ := withUnreadyFollower(t)
	damaged.Close()
	damageMiddleOf(t, damaged.disk, "b/")
	s.start(damaged)
	s.leadWith(damaged)
	if err := kv.Each(damaged.db, kv.Prefix("b/"), func(_, _ []byte) error { return nil }); !kv.IsDamage(err) {
		t.Fatalf("reading the bodies: %v", err)
	}
	s.eventually("another node leads", func() error {
		if s.leader() == damaged {
			return io.ErrNoProgress
		}
		return nil
	})
	if err := damaged.Failed(); err != nil {
		t.Errorf("the node has stopped although a peer is not ready: %v", err)
	}
}

func TestARepairKeepsAStateWhosePositionIsUnreadable(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	const dir = "/data/" + datadir.DamagedPrefix + "1"
	w.ok(w.disk.MkdirAll(dir, 0o700))
	w.ok(host.WriteFile(w.disk, dir+"/"+datadir.AppliedName, []byte("damaged")))
	w.node.removeDamagedStates()
	if _, err := w.disk.Stat(dir); err != nil || !strings.Contains(fmt.Sprint(w.node.Warnings()), "Keep "+dir) {
		t.Errorf("the node warns of %q: %v", w.node.Warnings(), err)
	}
}
