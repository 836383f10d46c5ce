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

// fetchingBodies is logged by a node that begins to fetch bodies ahead of a snapshot.
const fetchingBodies = "catching up: fetching the mail that this node lacks"

// slowSync is a Raft log sync delay that exceeds the timeout of a Raft request.
const slowSync = 40 * time.Second

// A node with a slow disk joins a cluster whose log is short. It answers status requests long before
// it has any state. The leader crashes meanwhile.
func TestAJoiningNodeGetsNoVoteBeforeItHasTheState(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 3, 1, nil, func(w *World) {
		w.AddAccount("jansen")
		w.SetOffline("jansen")
		messages := w.SendMail(3)
		joiner := w.replaceFollowerWithSlowNode()
		w.Sleep(slowSync / 2)
		if applied := joiner.status().Applied; applied > 0 || w.cluster.countVoters() != 2 {
			w.Errorf("the new node has applied %d entries and there are %d voters, want 0 and 2", applied, w.cluster.countVoters())
		}
		w.cluster.leader().Restart()
		joiner.disk.syncDelay.Store(0)
		messages = append(messages, w.SendMail(3)...)
		w.Sleep(2 * time.Minute)
		if w.cluster.countVoters() != 3 {
			w.Errorf("the new node has not become a voter")
		}
		w.SetOnline("jansen")
		w.Retry("account/jansen")
		w.WaitDrained(time.Hour)
		w.WantDelivered("jansen", messages...)
	})
}

// A new node installs a snapshot and appends the entries after it, among them a configuration entry.
// Its response comes too late, so the leader resends what the node already has (doc/design/cluster.md).
func TestAFollowerAcknowledgesEntriesResentAfterASnapshot(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 3, 1, snapshotsOnRequest, func(w *World) {
		w.AddAccount("jansen")
		w.SetOffline("jansen")
		messages := w.fillAndCompactLogs()
		joiner := w.replaceFollowerWithSlowNode()
		w.Sleep(slowSync / 2)
		joiner.disk.syncDelay.Store(0)
		w.Sleep(2 * time.Minute)
		if installs := w.journal.count(snapshotInstalled); installs != 1 || w.cluster.countVoters() != 3 {
			w.Fatalf("%d snapshots were installed and there are %d voters, want 1 and 3", installs, w.cluster.countVoters())
		}
		w.SetOnline("jansen")
		w.Retry("account/jansen")
		w.WaitDrained(time.Hour)
		w.WantDelivered("jansen", messages...)
	})
}

// A snapshot replaces a deposed leader's uncommitted entries. It receives one only from a leader whose log
// begins after them, which takes five nodes: one to install the snapshot, and a quorum without these two.
// Package cluster tests a log that ends exactly at the snapshot's index.
func TestADeposedLeaderCatchesUpFromASnapshot(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 5, 1, snapshotsOnRequest, func(w *World) {
		w.AddAccount("jansen")
		w.SetOffline("jansen")
		lagging := w.follower()
		lagging.Stop()
		w.fillAndCompactLogs()

		deposed := w.cluster.leader()
		w.cluster.Partition(deposed)
		for range 8 { // large messages get an entry each, without waiting for the previous one
			conn, err := w.dialNode(w.senders, deposed, dialTimeout)
			w.must("dial", err)
			msg := w.NewMessage(70_000, "jansen")
			w.Go(func() {
				defer conn.conn.Close()
				conn.send(msg)
			})
			w.Sleep(100 * time.Millisecond)
		}
		w.SleepUntil(2*time.Minute, "only another node leads", func() bool { return !deposed.proc.node.Cluster().IsLeader() && w.cluster.leader() != nil })
		leader, end := w.cluster.leader(), deposed.status().LastIndex
		for w.Sleep(time.Second); leader.status().Applied < end; w.Sleep(time.Second) {
			_, err := command.Propose(w.t.Context(), leader.proc.node.Cluster(), history.Expire{Retention: time.Hour, Limit: 1})
			w.must("append one entry", err)
		}
		leader.takeSnapshot()
		lagging.Start()
		w.transferLeadership(lagging)
		w.Sleep(30 * time.Second) // a pending request of the previous leader would truncate the log

		w.Net.Reset(deposed.addr)
		w.cluster.HealPartition()
		w.SleepUntil(2*time.Minute, "the deposed leader appends entries, or installs the snapshot again", func() bool {
			return deposed.status().LastIndex > end || w.journal.count(snapshotInstalled) > 2
		})
		if installs := w.journal.count(snapshotInstalled); installs != 2 {
			w.Fatalf("%d snapshots were installed, want 2", installs)
		}
		w.SetOnline("jansen")
		w.Retry("account/jansen")
		w.WaitDrained(time.Hour)
	})
}

// snapshotsOnRequest prevents automatic snapshots, which would end the stall that a test tries to provoke.
func snapshotsOnRequest(c *config.Config) { c.Node.Raft.SnapshotBytes = 4 << 20 }

func (n *Node) status() cluster.SelfStatus { return n.proc.node.Cluster().SelfStatus() }

// takeSnapshot makes the node take a snapshot and compact its log as far as possible.
func (n *Node) takeSnapshot() {
	n.w.t.Helper()
	n.w.must("take a snapshot", n.callAPI(func(ctx context.Context, a *client.Client) error { return a.Snapshot(ctx) }))
}

// fillAndCompactLogs sends enough mail to the first account that the running nodes can drop the
// first segment of their logs, and makes them do so.
func (w *World) fillAndCompactLogs() (messages []*Message) {
	w.journal.allowError("a node needs a snapshot but does not accept it") // the leader sends snapshots to nodes that are down
	for range 4 {
		messages = append(messages, w.NewMessage(50_000, string(w.peers.defaultAccount)))
	}
	w.must("post", w.Send(messages...))
	messages = append(messages, w.SendMail(70)...) // the last 64 entries are always kept
	w.Sleep(5 * time.Second)
	for _, n := range w.cluster.nodes {
		if !n.isDown() {
			n.takeSnapshot()
		}
	}
	w.Sleep(5 * time.Second)
	return messages
}

// replaceFollowerWithSlowNode removes a follower, and boots a new member that needs slowSync for
// each write to its log.
func (w *World) replaceFollowerWithSlowNode() *Node {
	n, leader := w.follower(), w.cluster.leader()
	w.must("remove a node", n.RemoveFromCluster(leader))
	n.Replace(n.name)
	n.Join(leader)
	n.removed, n.unjoined = false, false
	n.disk.syncDelay.Store(int64(slowSync))
	n.StartAsync()
	return n
}
