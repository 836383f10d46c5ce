package rafttransport

import (
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

const (
	testCommitTimeout   = 20 * time.Millisecond
	testElectionTimeout = 750 * time.Millisecond
)

// idleNode is a Raft server, and its own transport and log store.
type idleNode struct {
	*Transport
	*raft.InmemStore
	raft     *raft.Raft
	layer    *pipeLayer
	delay    time.Duration // before it answers a heartbeat
	requests atomic.Int64  // received, other than heartbeats
}

func (n *idleNode) StoreLogs(logs []*raft.Log) error {
	defer n.NotifyStored()
	return n.InmemStore.StoreLogs(logs)
}

func (n *idleNode) SetHeartbeatHandler(handle func(raft.RPC)) {
	n.Transport.SetHeartbeatHandler(func(rpc raft.RPC) {
		time.Sleep(n.delay)
		handle(rpc)
	})
}

func (n *idleNode) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	return n.Pipeline(id, target, func(raft.ServerID, *raft.AppendEntriesRequest) (func(*raft.AppendEntriesResponse, error), error) {
		return func(*raft.AppendEntriesResponse, error) {}, nil
	})
}

// startIdlePair returns a leader whose replication to the follower has just paused.
func startIdlePair(t *testing.T, roundTrip time.Duration) (leader, follower *idleNode) {
	conf := raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}, {ID: "b", Address: "b"}}}
	peers := map[raft.ServerAddress]*pipeLayer{}
	for _, s := range conf.Servers {
		peers[s.Address] = &pipeLayer{name: s.Address, incoming: make(chan net.Conn), peers: peers, closed: make(chan struct{})}
	}
	start := func(s raft.Server, timeout time.Duration) *idleNode {
		n := &idleNode{InmemStore: raft.NewInmemStore(), layer: peers[s.Address], delay: roundTrip}
		n.Transport = New(raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream: n.layer, MaxPool: 1, Timeout: time.Minute, MaxRPCsInFlight: MaxRPCsInFlight, Logger: hclog.NewNullLogger(),
		}), func(raft.RPC) bool { n.requests.Add(1); return false }, n.LastIndex, t.Context().Done())
		n.Start()
		c, snaps := raft.DefaultConfig(), raft.NewDiscardSnapshotStore()
		c.LocalID, c.Logger = s.ID, hclog.NewNullLogger()
		c.CommitTimeout, c.HeartbeatTimeout, c.ElectionTimeout = testCommitTimeout, timeout, timeout
		err := raft.BootstrapCluster(c, n, n, snaps, n, conf)
		if err == nil {
			n.raft, err = raft.NewRaft(c, noopFSM{}, n, n, snaps, n)
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			begin := time.Now()
			if n.raft.Shutdown().Error(); time.Since(begin) > roundTrip {
				t.Errorf("the shutdown took %s", time.Since(begin))
			}
		})
		return n
	}
	follower, leader = start(conf.Servers[1], time.Hour), start(conf.Servers[0], testElectionTimeout)
	<-leader.raft.LeaderCh()
	time.Sleep(time.Second)
	return leader, follower
}

func TestReplicationPausesWhileIdle(t *testing.T) {
	for name, roundTrip := range map[string]time.Duration{"single requests": 0, "pipelined": MinPipelineRoundTrip} {
		run := func(behavior string, test func(t *testing.T, leader, follower *idleNode)) {
			t.Run(name+"/"+behavior, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					leader, follower := startIdlePair(t, roundTrip)
					follower.requests.Store(0)
					test(t, leader, follower)
				})
			})
		}
		run("one request per pause", func(t *testing.T, _, follower *idleNode) {
			if time.Sleep(2 * maxIdlePause); follower.requests.Load() != 2 {
				t.Errorf("%d requests, want 2", follower.requests.Load())
			}
		})
		run("no delay for a new entry", func(t *testing.T, leader, follower *idleNode) {
			start := time.Now()
			f := leader.raft.Apply(nil, 0)
			if err := f.Error(); err != nil || time.Since(start) > 0 {
				t.Errorf("the commit took %s: %v", time.Since(start), err)
			}
			if time.Sleep(2 * testCommitTimeout); follower.raft.CommitIndex() != f.Index() {
				t.Errorf("the follower's commit index is %d, want %d", follower.raft.CommitIndex(), f.Index())
			}
		})
		run("resumes after a lost connection", func(t *testing.T, leader, follower *idleNode) {
			leader.layer.mu.Lock()
			for _, c := range leader.layer.dialed {
				c.Close()
			}
			leader.layer.mu.Unlock()
			if time.Sleep(testElectionTimeout); follower.requests.Load() == 0 {
				t.Error("a follower that may have restarted did not get the commit index")
			}
		})
		run("no pause after losing leadership", func(t *testing.T, leader, follower *idleNode) {
			leader.NotifyLeadership(false)
			if time.Sleep(10 * testCommitTimeout); follower.requests.Load() < 2 {
				t.Errorf("replication is still paused after %d requests", follower.requests.Load())
			}
		})
		run("steps down for a higher term", func(t *testing.T, leader, follower *idleNode) {
			follower.NotifyCommit(t.Context(), "c", leader.raft.CurrentTerm()+1, 1)
			if time.Sleep(testElectionTimeout / 3); leader.raft.State() == raft.Leader {
				t.Error("the node is still the leader")
			}
		})
	}
}

// Raft may prepare a request before an append, and send it afterward.
func TestOutdatedRequestDoesNotPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		trans, start := New(nil, nil, func() (uint64, error) { return 8, nil }, nil), time.Now()
		trans.idle.sending("b", &raft.AppendEntriesRequest{PrevLogEntry: 7, LeaderCommitIndex: 7})
		if trans.idle.pause("b", nil); time.Since(start) > 0 {
			t.Errorf("entry 8 waited %s", time.Since(start))
		}
	})
}
