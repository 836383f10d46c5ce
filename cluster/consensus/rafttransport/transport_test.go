package rafttransport

import (
	"context"
	"io"
	"net"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

type noopFSM struct{}

func (noopFSM) Apply(*raft.Log) any                 { return nil }
func (noopFSM) Snapshot() (raft.FSMSnapshot, error) { return nil, raft.ErrNothingNewToSnapshot }
func (noopFSM) Restore(r io.ReadCloser) error       { return r.Close() }

// pipeLayer is an in-process raft.StreamLayer based on net.Pipe.
type pipeLayer struct {
	name     raft.ServerAddress
	incoming chan net.Conn
	peers    map[raft.ServerAddress]*pipeLayer
	closed   chan struct{}

	mu     sync.Mutex
	dialed []net.Conn // outgoing connections
}

func (p *pipeLayer) Accept() (net.Conn, error) {
	select {
	case c := <-p.incoming:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipeLayer) Dial(a raft.ServerAddress, _ time.Duration) (net.Conn, error) {
	local, remote := net.Pipe()
	select {
	case p.peers[a].incoming <- remote:
		p.mu.Lock()
		p.dialed = append(p.dialed, local)
		p.mu.Unlock()
		return local, nil
	case <-p.peers[a].closed:
		return nil, net.ErrClosed
	}
}

func (p *pipeLayer) Close() error {
	close(p.closed)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.dialed {
		c.Close()
	}
	return nil
}

func (p *pipeLayer) Addr() net.Addr  { return p }
func (p *pipeLayer) Network() string { return "pipe" }
func (p *pipeLayer) String() string  { return string(p.name) }

// The leader sends its commit index only with new entries. The follower must accept a valid NotifyCommit, and
// ignore a stale term or a missing entry.
func TestNotifyCommitAdvancesFollower(t *testing.T) {
	synctest.Test(t, testNotifyCommit)
}

func testNotifyCommit(t *testing.T) {
	peers := map[raft.ServerAddress]*pipeLayer{}
	var trans [2]*Transport
	var conf raft.Configuration
	for i := range trans {
		l := &pipeLayer{name: raft.ServerAddress("node" + strconv.Itoa(i)), incoming: make(chan net.Conn), peers: peers, closed: make(chan struct{})}
		peers[l.name] = l
		trans[i] = New(raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream: l, MaxPool: 3, Timeout: 10 * time.Second, MaxRPCsInFlight: 1, Logger: hclog.NewNullLogger()}), func(raft.RPC) bool { return false }, raft.NewInmemStore().LastIndex, nil)
		trans[i].Start()
		addr := trans[i].LocalAddr()
		conf.Servers = append(conf.Servers, raft.Server{ID: raft.ServerID(addr), Address: addr})
	}
	var nodes [2]*raft.Raft
	for i, tr := range trans {
		c := raft.DefaultConfig()
		c.LocalID, c.Logger = conf.Servers[i].ID, hclog.NewNullLogger()
		c.CommitTimeout, c.LeaderLeaseTimeout = time.Hour, 50*time.Millisecond
		c.HeartbeatTimeout, c.ElectionTimeout = 50*time.Millisecond, 50*time.Millisecond
		if i == 1 { // the follower never starts an election
			c.HeartbeatTimeout, c.ElectionTimeout = time.Hour, time.Hour
		}
		store := raft.NewInmemStore()
		snaps := raft.NewDiscardSnapshotStore()
		if err := raft.BootstrapCluster(c, store, store, snaps, tr, conf); err != nil {
			t.Fatal(err)
		}
		r, err := raft.NewRaft(c, noopFSM{}, store, store, snaps, tr)
		if err != nil {
			t.Fatal(err)
		}
		defer func() {
			r.Shutdown().Error()
			tr.Close()
		}()
		nodes[i] = r
	}
	leader, follower := nodes[0], nodes[1]
	wait := func(desc string, ok func() bool) {
		t.Helper()
		for end := time.Now().Add(time.Minute); !ok(); time.Sleep(time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("not within a minute: %s", desc)
			}
		}
	}
	wait("it leads", func() bool { return leader.State() == raft.Leader })
	f := leader.Apply([]byte("a batch"), time.Minute)
	if err := f.Error(); err != nil {
		t.Fatal(err)
	}
	index, term := f.Index(), leader.CurrentTerm()
	if follower.LastIndex() != index || follower.CommitIndex() >= index {
		t.Fatalf("the follower has %d of %d entries and knows that %d are committed: this test shows nothing", follower.LastIndex(), index, follower.CommitIndex())
	}
	name := string(trans[0].LocalAddr())
	for desc, pos := range map[string][2]uint64{"an entry of an earlier term": {term - 1, index}, "an entry that is not there": {term, index + 1}} {
		trans[1].NotifyCommit(t.Context(), name, pos[0], pos[1])
		// Raft handles requests sequentially, so the first is complete when the second is accepted.
		trans[1].NotifyCommit(t.Context(), name, term-1, index)
		if follower.CommitIndex() >= index {
			t.Error("the follower believes", desc)
		}
	}
	trans[1].NotifyCommit(t.Context(), name, term, index)
	wait("the follower has applied the batch", func() bool { return follower.AppliedIndex() >= index })

	trans[1].Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if trans[1].NotifyCommit(ctx, name, term, index); ctx.Err() != nil {
		t.Error("a notice waits for a transport that is closed")
	}
}

// The node closes its log after the transport, and intercept reads that log.
func TestCloseWaitsForAnInterceptedRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers, finished := map[raft.ServerAddress]*pipeLayer{}, make(chan struct{})
		open := func(name raft.ServerAddress) *raft.NetworkTransport {
			peers[name] = &pipeLayer{name: name, incoming: make(chan net.Conn), peers: peers, closed: make(chan struct{})}
			return raft.NewNetworkTransportWithLogger(peers[name], 1, time.Minute, hclog.NewNullLogger())
		}
		sender, receiver := open("sender"), New(open("receiver"), func(raft.RPC) bool {
			time.Sleep(time.Second)
			close(finished)
			return true
		}, nil, nil)
		defer sender.Close()
		receiver.Start()
		go sender.RequestVote("receiver", "receiver", &raft.RequestVoteRequest{}, &raft.RequestVoteResponse{})
		synctest.Wait()
		receiver.Close()
		select {
		case <-finished:
		default:
			t.Error("Close has returned while a request was being inspected")
			<-finished
		}
	})
}
