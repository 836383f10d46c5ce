package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/logadapter"
	"bsmtpd/cluster/raftlog"
	"bsmtpd/cluster/rafttransport"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Of raft among several nodes.
const (
	raftPoolSize            = 3                     // idle streams to each of them
	raftTimeout             = 10 * time.Second      // of one call of raft
	commitTimeout           = 20 * time.Millisecond // after which followers are told what is committed, when nothing else is to be told; who proposed it hears it at once, see rafttransport
	simulatedCommitDivisor  = 10                    // so often in Election, where time is simulated
	standaloneCommitTimeout = 50 * time.Millisecond // where there are none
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
	n.raft, err = raft.NewRaft(conf, n.fsm, replicatedLog{n.logs, n}, n.stableStore(), n.snaps, trans)
	if err != nil {
		return fmt.Errorf("start raft: %w", err)
	}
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
	conf.SnapshotThreshold = 1 << 62 // by bytes, see snapshotLoop
	conf.SnapshotInterval = time.Hour
	conf.TrailingLogs = trailingLogs
	conf.MaxAppendEntries = 64
	conf.BatchApplyCh = true
	conf.NoLegacyTelemetry = true
	conf.ShutdownOnRemove = false // or a leader whose vote is taken would never be heard of again, nor hear
	conf.CommitTimeout = standaloneCommitTimeout
	// The only voter waits for nobody: a short time lets it lead at once.
	timeout := n.opts.Heartbeat
	if n.link != nil {
		timeout, conf.CommitTimeout = n.opts.ElectionTimeout, commitTimeout
		if n.opts.SimulatedTime { // or telling nothing would be all that a simulated cluster does
			conf.CommitTimeout = max(commitTimeout, n.opts.ElectionTimeout/simulatedCommitDivisor)
		}
	}
	conf.HeartbeatTimeout, conf.ElectionTimeout, conf.LeaderLeaseTimeout = timeout, timeout, timeout
	return conf
}

// newTransport is how raft reaches others: a server's address is its node's name.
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
		// With more than one raft may stop for good to send to a follower that has once
		// refused, and to end (hashicorp/raft issue 612): its sender then waits for a
		// reader that has gone.
		MaxRPCsInFlight: 1,
	}), n.interceptRPC)
	return &guardedTransport{Transport: n.trans, node: n}
}

// resetPartialBootstrap makes a start that ended between raft's two first writes, the
// term and the entry, as if it had not been: with a term alone raft neither makes
// the first entry nor ever finds a leader. Only a log that never held an entry is
// touched: see checkContinuity.
func (n *Node) resetPartialBootstrap() error {
	last, err := n.logs.LastIndex()
	if err != nil || last > 0 || n.identity.Ready || n.identity.Joined {
		return err
	}
	return n.logs.SetUint64([]byte(raftlog.CurrentTermKey), 0)
}

// WaitReady returns when this node has applied everything that was committed before,
// and takes proposals. After the first time the directory is marked as one that must
// never be found empty again.
func (n *Node) WaitReady(ctx context.Context) error {
	for {
		if err := n.Failed(); err != nil {
			return err
		}
		// An entry of ours, and not raft's Barrier: that one would count for the index
		// of a snapshot and never come to the rows, which would look as if rows were
		// missing (checkContinuity).
		if n.IsLeader() && n.leaderReady.Load() || !n.IsLeader() && n.Leader() != "" && n.Barrier(ctx) == nil {
			break
		}
		if err := host.Sleep(ctx, leaderPollInterval); err != nil {
			return fmt.Errorf("the node did not become ready: %w", err)
		}
	}
	n.elections.lift()
	n.awaitClockSync(ctx)
	if !n.identity.Ready { // not changed here: others read it meanwhile
		if err := n.updateIdentity(func(id *datadir.Identity) { id.Ready = true }); err != nil {
			return err
		}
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
