package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"bsmtpd/cluster/consensus/logadapter"
	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/consensus/rafttransport"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Raft transport and timing parameters.
const (
	raftPoolSize = 3                // idle connections per peer
	raftTimeout  = 10 * time.Second // for one Raft RPC
	// commitTimeout is how soon an idle leader sends its commit index to the followers. The proposing node gets it
	// immediately; see rafttransport.
	commitTimeout           = 20 * time.Millisecond
	simulatedCommitDivisor  = 10                    // commit timeouts per ElectionTimeout in simulated time
	standaloneCommitTimeout = 50 * time.Millisecond // commit timeout without a cluster port
)

func (n *Node) startRaft() error {
	conf := n.raftConfig()
	trans := newCatchUpTransport(n, n.newTransport())
	if err := n.resetPartialBootstrap(); err != nil {
		return err
	}
	exists, err := raft.HasExistingState(n.logs, n.logs.WAL, n.snaps)
	if err != nil {
		return fmt.Errorf("check for an existing Raft log: %w", err)
	}
	if !exists && !n.identity.Joined {
		initial := raft.Configuration{Servers: []raft.Server{{ID: conf.LocalID, Address: raft.ServerAddress(n.opts.Node)}}}
		if err := raft.BootstrapCluster(conf, n.logs, n.logs.WAL, n.snaps, trans, initial); err != nil {
			return fmt.Errorf("bootstrap the Raft log: %w", err)
		}
	}
	if err := n.checkRollback(); err != nil {
		return fmt.Errorf("check the Raft log for a rollback: %w", err)
	}
	n.rollbackTimer.termAtStart, _ = n.logs.GetUint64([]byte(raftlog.CurrentTermKey)) // NewRaft reports an error
	var snaps raft.SnapshotStore = n.snaps
	if n.trans != nil {
		snaps = deferredSnapshots{n.snaps}
	}
	n.raft, err = raft.NewRaft(conf, n.fsm, replicatedLog{n.logs, n}, n.stableStore(), snaps, trans)
	if err != nil {
		return fmt.Errorf("start raft: %w", err)
	}
	n.hasRaft.Store(true)
	n.published.hadPeers.Store(len(n.raft.GetConfiguration().Configuration().Servers) > 1)
	trans.start()
	if n.trans != nil {
		n.trans.Start()
	}
	n.batchWG.Go(n.batchLoop)
	return nil
}

func (n *Node) raftConfig() *raft.Config {
	conf := raft.DefaultConfig()
	conf.LocalID = raft.ServerID(n.opts.Node)
	conf.Logger = logadapter.Raft(n.log)
	conf.NoSnapshotRestoreOnStart = true
	conf.SnapshotThreshold = 1 << 62 // snapshots are triggered by bytes instead; see snapshotLoop
	conf.SnapshotInterval = time.Hour
	conf.TrailingLogs = trailingLogs
	conf.MaxAppendEntries = 64
	conf.BatchApplyCh = true
	conf.NoLegacyTelemetry = true
	conf.ShutdownOnRemove = false // otherwise Raft would shut down on a leader that is demoted
	conf.CommitTimeout = standaloneCommitTimeout
	// A standalone node needs no other votes, so a short timeout makes it the leader at once.
	timeout := n.opts.StandaloneElectionTimeout
	if n.link != nil {
		timeout, conf.CommitTimeout = n.opts.ElectionTimeout, commitTimeout
		if n.opts.SimulatedTime { // otherwise a simulation would spend its time on empty requests
			conf.CommitTimeout = max(commitTimeout, n.opts.ElectionTimeout/simulatedCommitDivisor)
		}
	}
	conf.HeartbeatTimeout, conf.ElectionTimeout, conf.LeaderLeaseTimeout = timeout, timeout, timeout
	return conf
}

// newTransport returns the Raft transport. The Raft address of a server is its node name.
func (n *Node) newTransport() raft.Transport {
	if n.opts.transport != nil {
		return n.opts.transport
	}
	if n.link == nil {
		_, trans := raft.NewInmemTransport(raft.ServerAddress(n.opts.Node))
		return trans
	}
	n.trans = rafttransport.New(raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: n.link.Raft(), MaxPool: raftPoolSize, Timeout: raftTimeout, Logger: logadapter.Raft(n.log),
		MaxRPCsInFlight: rafttransport.MaxRPCsInFlight,
	}), n.interceptRPC, n.logs.LastIndex, n.stop)
	return &guardedTransport{Transport: n.trans, node: n}
}

// onStored is called after each append to the Raft log.
func (n *Node) onStored(entries int, elapsed time.Duration) {
	n.metrics.observeSync(entries, elapsed)
	if n.trans != nil {
		n.health.RecordSync(elapsed)
		n.trans.NotifyStored()
	}
}

// resetPartialBootstrap undoes a bootstrap that was interrupted between Raft's first two writes, the term and the
// first entry. With only a term, Raft neither writes the first entry nor elects a leader. Only a log that has never
// held an entry is reset; see checkContinuity.
func (n *Node) resetPartialBootstrap() error {
	last, err := n.logs.LastIndex()
	if err != nil || last > 0 || n.identity.Ready || n.identity.Joined {
		return err
	}
	return n.logs.SetUint64([]byte(raftlog.CurrentTermKey), 0)
}

// WaitReady waits until this node has applied all earlier commits and accepts proposals. The first time, it marks
// the data directory as ready, after which missing data is an error at startup.
func (n *Node) WaitReady(ctx context.Context) error {
	for {
		if err := n.Failed(); err != nil {
			return err
		}
		// Use our own Barrier, not Raft's. A Raft barrier entry counts toward the snapshot index but never reaches
		// the state machine, so checkContinuity would report missing state.
		if n.IsLeader() && n.leaderReady.Load() || !n.IsLeader() && n.Leader() != "" && n.Barrier(ctx) == nil {
			break
		}
		if err := host.Sleep(ctx, leaderPollInterval); err != nil {
			return fmt.Errorf("the node did not become ready: %w", err)
		}
	}
	n.elections.lift()
	n.awaitClockSync(ctx)
	if !n.identity.Ready { // n.identity stays unchanged, because other goroutines read it
		if err := n.updateIdentity(func(id *datadir.Identity) { id.Ready = true }); err != nil {
			return err
		}
	}
	n.ensureUpgradeRecorded()
	n.caughtUp.Store(true)
	// The version in its record decides whether the node accepts mail.
	if err := n.publishSelf(ctx); err != nil && n.link == nil && n.CheckIntake() != nil { // with a link, reconcileLoop retries
		return fmt.Errorf("record this node's protocol version: %w", err)
	}
	if !n.IsLeader() {
		return nil
	}
	err := n.proposeSettings(ctx)
	if err != nil && mail.KindOf(err) == mail.Unavailable && ctx.Err() == nil && n.Failed() == nil {
		n.log.Info("cannot replicate this node's settings; the next leader proposes its own", "error", err)
		return nil
	}
	return err
}
