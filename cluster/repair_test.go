package cluster

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/crashfs"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

func TestANodeWithPeersRepairsItself(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		tc.addAccount(tc.anyNode(), "jansen")
		followers := tc.followers()
		victim, peer := followers[0], followers[1]
		repaired := func() {
			t.Helper()
			tc.waitConverged()
			tc.eventually("the damaged state is removed", func() error {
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
			sent, err := tc.leader().sendMail(t.Context(), randomText(i, 200), "jansen")
			if err != nil {
				t.Fatal(err)
			}
			items = append(items, spool.Item{Queue: "account/jansen", ID: sent.ID})
		}
		tc.waitConverged()

		stopsForRepair := func(cause string) {
			t.Helper()
			tc.eventually("the node stops for its repair", func() error {
				if victim.Failed() == nil {
					return io.ErrNoProgress
				}
				return nil
			})
			if err := victim.Failed().Error(); !strings.Contains(err, selfRepairText) || !strings.Contains(err, cause) {
				t.Fatalf("the node has stopped with: %s", err)
			}
			victim.Close()
			tc.start(victim)
			repaired()
		}

		// A start finds this damage.
		victim.Close()
		damageMiddleOf(t, victim.disk, "0/applied")
		tc.start(victim)
		repaired()

		// A command finds this damage.
		victim.Close()
		damageMiddleOf(t, victim.disk, "m/")
		tc.start(victim)
		if _, err := peer.Act(t.Context(), spool.Act{Action: spool.ActHold, Items: items, By: "test"}); err != nil {
			t.Fatal(err)
		}
		stopsForRepair("apply: ")

		// A start finds this damage in the log, because no snapshot covers it.
		text := randomText(200, 400)
		tc.leader().storeMessage(t, "account/jansen", text)
		tc.leader().storeMessage(t, "account/jansen", "next") // so that the damaged entry is not the last
		tc.waitConverged()
		tc.kill(victim)
		damageInLog(t, victim.disk, text)
		victim = tc.boot(victim)
		repaired()

		// Only a reader finds this damage in the state store.
		victim.Close()
		damageMiddleOf(t, victim.disk, "b/")
		tc.start(victim)
		if err := kv.Each(victim.db, kv.Prefix("b/"), func(_, _ []byte) error { return nil }); !kv.IsDamage(err) {
			t.Fatalf("reading the bodies: %v", err)
		}
		stopsForRepair("state store")
	})
}

// loseState makes the state store unreadable.
func loseState(t *testing.T, disk *crashfs.FS) {
	t.Helper()
	if err := errors.Join(disk.RemoveAll("/data/state"), disk.MkdirAll("/data/state", 0o700)); err != nil {
		t.Fatal(err)
	}
}

// wantKeepsOnlyCopy waits until a repaired node warns of its damaged state, and salvages a message from that.
func (tc *testCluster) wantKeepsOnlyCopy(t *testing.T, tn *testNode, it spool.Item, text string) {
	t.Helper()
	tc.eventually("the repair ends", func() error {
		old, _ := datadir.OldDirs(tn.host, "/data", datadir.DamagedPrefix)
		if tn.resync.Load() != nil || len(old) > 0 && !strings.Contains(fmt.Sprint(tn.Warnings()), "Keep /data/damaged-1") {
			return io.ErrNoProgress
		}
		return nil
	})
	if err := tn.disk.Remove("/data/damaged-1/" + datadir.AppliedName); err != nil { // the evidence of divergence is gone
		t.Fatal(err)
	}
	if tn.removeDamagedStates(); !strings.Contains(fmt.Sprint(tn.Warnings()), "Keep /data/damaged-1") {
		t.Fatalf("a later check has not kept the damaged state; the node warns of %q", tn.Warnings())
	}
	after, _ := salvageAndOpen(t, tn.disk.CrashClone(vfs.CrashCloneCfg{}), "/data/damaged-1", atrest.Keyring{})
	after.wantBodies(map[mail.ID]string{it.ID: text})
	if err := tn.disk.RemoveAll("/data/damaged-1"); err != nil || strings.Contains(fmt.Sprint(tn.Warnings()), "damaged-1") {
		t.Errorf("after the removal the node warns of %q: %v", tn.Warnings(), err)
	}
}

func TestARepairKeepsABodyThatIsDamagedOnTheLeader(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 2, nil)
		tc.addAccount(tc.leader(), "jansen")
		text := randomText(1, 400)
		it := tc.leader().storeMessage(t, "account/jansen", text)
		tc.leader().storeMessage(t, "account/jansen", "next")
		tc.waitConverged()
		leader, victim := tc.leader(), tc.followers()[0]
		leader.takeSnapshot()
		tc.kill(victim)
		tc.kill(leader)
		damageInLog(t, leader.disk, text)
		loseState(t, victim.disk)
		tc.boot(leader)
		victim = tc.boot(victim)
		tc.wantKeepsOnlyCopy(t, victim, it, text)
		if got, err := victim.Spool().Bodies().ReadSmall(it.ID, int64(len(text))); err == nil {
			t.Errorf("the repaired node takes the leader's damaged body for intact: %.20q", got)
		}
	})
}

func TestARepairKeepsMailThatTheClusterHasLost(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		tc.addAccount(tc.leader(), "jansen")
		var it spool.Item
		holder, off, rolledBack := tc.fork(func(tn *testNode) { it = tn.storeMessage(t, "account/jansen", "acknowledged") })
		tc.boot(off)
		tc.boot(rolledBack)
		tc.waitConverged()
		loseState(t, holder.disk)
		tc.wantKeepsOnlyCopy(t, tc.boot(holder), it, "acknowledged")
	})
}

// makeLeader makes a node the leader.
func (tc *testCluster) makeLeader(tn *testNode) {
	tc.eventually(tn.name+" leads", func() error {
		if l := tc.leader(); l != tn {
			return errors.Join(io.ErrNoProgress, l.TransferLeadership(tc.t.Context(), tn.name))
		}
		return nil
	})
}

// withUnreadyFollower starts three nodes with some mail. One follower reports that it is not ready, which keeps
// the other from stopping for a repair.
func withUnreadyFollower(t *testing.T) (tc *testCluster, ready, unready *testNode) {
	var name atomic.Value
	tc = newTestCluster(t, 3, func(o *Options) {
		node := o.Node
		o.NotReady = func() []string {
			if name.Load() == node {
				return []string{"behind"}
			}
			return nil
		}
	})
	tc.addAccount(tc.leader(), "jansen")
	for i := range uint64(100) { // so that a start does not read the damaged block
		tc.leader().storeMessage(t, "account/jansen", randomText(100+i, 200))
	}
	tc.waitConverged()
	followers := tc.followers()
	name.Store(followers[1].name)
	return tc, followers[0], followers[1]
}

func TestALeaderDoesNotReplicateADamagedEntry(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc, damaged, behind := withUnreadyFollower(t)
		tc.kill(behind)
		text := randomText(1, 400)
		it := tc.leader().storeMessage(t, "account/jansen", text)
		tc.leader().storeMessage(t, "account/jansen", "next")
		tc.waitConverged()
		damaged.Close()
		damageInLog(t, damaged.disk, text)
		tc.start(damaged)
		tc.makeLeader(damaged)
		behind = tc.boot(behind)
		var got []byte
		tc.eventually("the follower has the message", func() (err error) {
			if got, err = behind.Spool().Bodies().ReadSmall(it.ID, int64(len(text))); err == nil && got == nil {
				return io.ErrNoProgress
			}
			return err
		})
		if string(got) != text {
			t.Error("the follower has stored a damaged body")
		}
	})
}

// countingPipeline counts requests instead of sending them.
type countingPipeline struct {
	raft.AppendPipeline
	sent int
}

func (p *countingPipeline) AppendEntries(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.sent++
	return nil, nil
}

// pipelineTransport is a transport that always opens the same pipeline.
type pipelineTransport struct {
	fullTransport
	pipeline raft.AppendPipeline
}

func (t pipelineTransport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return t.pipeline, nil
}

func TestAPipelineDoesNotSendADamagedEntry(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc, damaged, _ := withUnreadyFollower(t)
		before, text := tc.leader().progress().applied, randomText(1, 400)
		tc.leader().storeMessage(t, "account/jansen", text)
		after := tc.leader().progress().applied
		tc.leader().storeMessage(t, "account/jansen", "next")
		tc.waitConverged()
		damaged.Close()
		damageInLog(t, damaged.disk, text)
		tc.start(damaged)

		inner := &countingPipeline{}
		pipeline, err := newCatchUpTransport(damaged.Node, pipelineTransport{pipeline: inner}).AppendEntriesPipeline("", "")
		if err != nil {
			t.Fatal(err)
		}
		send := func(previous, last uint64) error {
			entries := slices.Repeat([]*raft.Log{{}}, int(last-previous))
			_, err := pipeline.AppendEntries(&raft.AppendEntriesRequest{PrevLogEntry: previous, Entries: entries}, nil)
			return err
		}
		if err := send(before, before); err != nil || inner.sent != 1 {
			t.Errorf("a request without entries: sent %d, error %v", inner.sent, err)
		}
		if err := send(before, after); !kv.IsDamage(err) || inner.sent != 1 {
			t.Errorf("a request with the damaged entry: sent %d, error %v", inner.sent-1, err)
		}
	})
}

func TestADamagedLeaderTransfersLeadership(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc, damaged, _ := withUnreadyFollower(t)
		damaged.Close()
		damageMiddleOf(t, damaged.disk, "b/")
		tc.start(damaged)
		tc.makeLeader(damaged)
		if err := kv.Each(damaged.db, kv.Prefix("b/"), func(_, _ []byte) error { return nil }); !kv.IsDamage(err) {
			t.Fatalf("reading the bodies: %v", err)
		}
		tc.eventually("another node leads", func() error {
			if tc.leader() == damaged {
				return io.ErrNoProgress
			}
			return nil
		})
		if err := damaged.Failed(); err != nil {
			t.Errorf("the node has stopped although a peer is not ready: %v", err)
		}
	})
}

func TestARepairKeepsAStateWhosePositionIsUnreadable(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	const dir = "/data/" + datadir.DamagedPrefix + "1"
	fx.must(fx.disk.MkdirAll(dir, 0o700))
	fx.must(host.WriteFile(fx.disk, dir+"/"+datadir.AppliedName, []byte("damaged")))
	fx.node.removeDamagedStates()
	if _, err := fx.disk.Stat(dir); err != nil || !strings.Contains(fmt.Sprint(fx.node.Warnings()), "Keep "+dir) {
		t.Errorf("the node warns of %q: %v", fx.node.Warnings(), err)
	}
}
