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

type nothing struct{}

func (nothing) Apply(*raft.Log) any                 { return nil }
func (nothing) Snapshot() (raft.FSMSnapshot, error) { return nil, raft.ErrNothingNewToSnapshot }
func (nothing) Restore(r io.ReadCloser) error       { return r.Close() }

// pipes carries raft between two ends in one process.
type pipes struct {
	name  raft.ServerAddress
	calls chan net.Conn
	all   map[raft.ServerAddress]*pipes
	over  chan struct{}

	mu   sync.Mutex
	near []net.Conn // were dialled from here
}

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case c := <-p.calls:
		return c, nil
	case <-p.over:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Dial(a raft.ServerAddress, _ time.Duration) (net.Conn, error) {
	near, far := net.Pipe()
	select {
	case p.all[a].calls <- far:
		p.mu.Lock()
		p.near = append(p.near, near)
		p.mu.Unlock()
		return near, nil
	case <-p.all[a].over:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Close() error {
	close(p.over)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.near {
		c.Close()
	}
	return nil
}

func (p *pipes) Addr() net.Addr  { return p }
func (p *pipes) Network() string { return "pipe" }
func (p *pipes) String() string  { return string(p.name) }

// A leader that never tells what it has committed, but with the next entry: its
// follower believes what it is told of a batch of its own, and nothing that cannot be.
func TestAFollowerIsToldThatItsBatchIsCommitted(t *testing.T) {
	synctest.Test(t, followerIsTold)
}

func followerIsTold(t *testing.T) {
	all := map[raft.ServerAddress]*pipes{}
	var trans [2]*Transport
	var conf raft.Configuration
	for i := range trans {
		l := &pipes{name: raft.ServerAddress("node" + strconv.Itoa(i)), calls: make(chan net.Conn), all: all, over: make(chan struct{})}
		all[l.name] = l
		trans[i] = New(raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream: l, MaxPool: 3, Timeout: 10 * time.Second, MaxRPCsInFlight: 1, Logger: hclog.NewNullLogger()}), func(raft.RPC) bool { return false })
		trans[i].Start()
		at := trans[i].LocalAddr()
		conf.Servers = append(conf.Servers, raft.Server{ID: raft.ServerID(at), Address: at})
	}
	var nodes [2]*raft.Raft
	for i, tr := range trans {
		c := raft.DefaultConfig()
		c.LocalID, c.Logger = conf.Servers[i].ID, hclog.NewNullLogger()
		c.CommitTimeout, c.LeaderLeaseTimeout = time.Hour, 50*time.Millisecond
		c.HeartbeatTimeout, c.ElectionTimeout = 50*time.Millisecond, 50*time.Millisecond
		if i == 1 { // it never stands for election
			c.HeartbeatTimeout, c.ElectionTimeout = time.Hour, time.Hour
		}
		store := raft.NewInmemStore()
		snaps := raft.NewDiscardSnapshotStore()
		if err := raft.BootstrapCluster(c, store, store, snaps, tr, conf); err != nil {
			t.Fatal(err)
		}
		r, err := raft.NewRaft(c, nothing{}, store, store, snaps, tr)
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
	wait := func(what string, ok func() bool) {
		t.Helper()
		for end := time.Now().Add(time.Minute); !ok(); time.Sleep(time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("not within a minute: %s", what)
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
	for what, say := range map[string][2]uint64{"an entry of an earlier term": {term - 1, index}, "an entry that is not there": {term, index + 1}} {
		trans[1].Tell(t.Context(), name, say[0], say[1])
		// raft takes one call after the other: the second says that the first is over.
		trans[1].Tell(t.Context(), name, term-1, index)
		if follower.CommitIndex() >= index {
			t.Error("the follower believes", what)
		}
	}
	trans[1].Tell(t.Context(), name, term, index)
	wait("the follower has applied the batch", func() bool { return follower.AppliedIndex() >= index })

	trans[1].Close()
	over, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if trans[1].Tell(over, name, term, index); over.Err() != nil {
		t.Error("a notice waits for a transport that is closed")
	}
}
