package simtest

import (
	"context"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/cluster"
	"bsmtpd/internal/command"
	"bsmtpd/node/config"
	"bsmtpd/spool/history"
	"bsmtpd/test/tier"
)

// snapshotInstalled is logged by a node that has replaced its state with the leader's snapshot.
const snapshotInstalled = "installed a snapshot from another node"

// slowSync is a sync time of the log that exceeds the timeout of a Raft request.
const slowSync = 40 * time.Second

// A node with a slow disk joins a cluster whose log is short. It answers status requests long before
// it has any state. The leader crashes meanwhile.
func TestAJoiningNodeGetsNoVoteBeforeItHasTheState(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	ClusterOf(t, 3, 1, nil, func(w *World) {
		w.Account("jansen")
		w.Offline("jansen")
		messages := w.Mail(3)
		joiner := w.replaceFollowerWithSlowNode()
		w.Sleep(slowSync / 2)
		if applied := joiner.status().Applied; applied > 0 || w.cluster.voters() != 2 {
			w.Errorf("the new node has applied %d entries and there are %d voters, want 0 and 2", applied, w.cluster.voters())
		}
		w.cluster.leader().Restart()
		joiner.disk.slow.Store(0)
		messages = append(messages, w.Mail(3)...)
		w.Sleep(2 * time.Minute)
		if w.cluster.voters() != 3 {
			w.Errorf("the new node has not become a voter")
		}
		w.Online("jansen")
		w.Retry("account/jansen")
		w.Drains(time.Hour)
		w.Delivered("jansen", messages...)
	})
}

// A new node installs a snapshot and appends the entries after it, among them a configuration entry.
// Its response comes too late, so the leader resends what the node already has (doc/design/cluster.md).
func TestAFollowerAcknowledgesEntriesResentAfterASnapshot(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	ClusterOf(t, 3, 1, snapshotsOnRequest, func(w *World) {
		w.Account("jansen")
		w.Offline("jansen")
		messages := w.fillAndCompactLogs()
		joiner := w.replaceFollowerWithSlowNode()
		w.Sleep(slowSync / 2)
		joiner.disk.slow.Store(0)
		w.Sleep(2 * time.Minute)
		if installs := w.journal.times(snapshotInstalled); installs != 1 || w.cluster.voters() != 3 {
			w.Fatalf("%d snapshots were installed and there are %d voters, want 1 and 3", installs, w.cluster.voters())
		}
		w.Online("jansen")
		w.Retry("account/jansen")
		w.Drains(time.Hour)
		w.Delivered("jansen", messages...)
	})
}

// A deposed leader's uncommitted entries end exactly at the index of the next leader's snapshot
// (doc/design/cluster.md). It receives that snapshot only from a leader whose log begins after it, which
// takes five nodes: one to install the snapshot, and a quorum without these two.
func TestAFollowerWhoseLogEndsAtTheSnapshotWithAnotherTermCatchesUp(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	ClusterOf(t, 5, 1, snapshotsOnRequest, func(w *World) {
		w.Account("jansen")
		w.Offline("jansen")
		lagging := w.follower()
		lagging.Stop()
		w.fillAndCompactLogs()

		deposed := w.cluster.leader()
		w.cluster.Partition(deposed)
		for range 8 { // large messages get an entry each, without waiting for the previous one
			p, err := w.dialFrom(w.senders, deposed, dialPatience)
			w.ok("dial", err)
			l := w.Write(70_000, "jansen")
			w.Go(func() {
				defer p.c.Close()
				p.send(l)
			})
			w.Sleep(100 * time.Millisecond)
		}
		w.SleepUntil(2*time.Minute, "only another node leads", func() bool { return !deposed.life.node.Cluster().IsLeader() && w.cluster.leader() != nil })
		leader, end := w.cluster.leader(), deposed.status().LastIndex
		for w.Sleep(time.Second); leader.status().Applied < end; w.Sleep(time.Second) {
			_, err := command.Propose(w.t.Context(), leader.life.node.Cluster(), history.Expire{Retention: time.Hour, Limit: 1})
			w.ok("append one entry", err)
		}
		if applied := leader.status().Applied; applied != end {
			w.Fatalf("the snapshot would end at entry %d, want %d", applied, end)
		}
		leader.takeSnapshot()
		lagging.Start()
		w.transferLeadership(lagging)
		w.Sleep(30 * time.Second) // a pending request of the previous leader would truncate the log

		w.Net.Reset(deposed.addr)
		w.cluster.Join()
		w.SleepUntil(2*time.Minute, "the deposed leader appends entries, or installs the snapshot again", func() bool {
			return deposed.status().LastIndex > end || w.journal.times(snapshotInstalled) > 2
		})
		if installs := w.journal.times(snapshotInstalled); installs != 2 {
			w.Fatalf("%d snapshots were installed, want 2", installs)
		}
		w.Online("jansen")
		w.Retry("account/jansen")
		w.Drains(time.Hour)
	})
}

// snapshotsOnRequest keeps the nodes from taking snapshots by themselves, which would end a stall.
func snapshotsOnRequest(c *config.Config) { c.Node.Raft.SnapshotBytes = 4 << 20 }

func (n *Computer) status() cluster.SelfStatus { return n.life.node.Cluster().SelfStatus() }

// takeSnapshot makes the node take a snapshot and compact its log as far as possible.
func (n *Computer) takeSnapshot() {
	n.w.t.Helper()
	n.w.ok("take a snapshot", n.operate(func(ctx context.Context, a *client.Client) error { return a.Snapshot(ctx) }))
}

// fillAndCompactLogs sends enough mail to the first account that the running nodes can drop the
// first segment of their logs, and makes them do so.
func (w *World) fillAndCompactLogs() (messages []*Letter) {
	w.journal.excuse("a node needs a snapshot but does not accept it") // the leader sends snapshots to nodes that are down
	for range 4 {
		messages = append(messages, w.Write(50_000, string(w.peers.first)))
	}
	w.ok("post", w.Post(messages...))
	messages = append(messages, w.Mail(70)...) // the last 64 entries are always kept
	w.Sleep(5 * time.Second)
	for _, n := range w.cluster.nodes {
		if !n.down() {
			n.takeSnapshot()
		}
	}
	w.Sleep(5 * time.Second)
	return messages
}

// replaceFollowerWithSlowNode removes a follower, and boots a new member that needs slowSync for
// each write to its log.
func (w *World) replaceFollowerWithSlowNode() *Computer {
	n, leader := w.follower(), w.cluster.leader()
	w.ok("remove a node", n.Expel(leader))
	n.Renew(n.name)
	n.Enter(leader)
	n.out, n.fresh = false, false
	n.disk.slow.Store(int64(slowSync))
	n.Boot()
	return n
}
