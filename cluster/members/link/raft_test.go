package link_test

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"bsmtpd/test/tier"
)

// hashFSM is a state machine whose state is the hash of all applied entries.
type hashFSM struct {
	mu sync.Mutex // guards the fields below
	n  uint64
	h  uint64
}

func (s *hashFSM) Apply(l *raft.Log) any {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := fnv.New64a()
	h.Write(binary.BigEndian.AppendUint64(nil, s.h))
	h.Write(l.Data)
	s.n, s.h = s.n+1, h.Sum64()
	return s.n
}

func (s *hashFSM) state() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return fmt.Sprintf("%d entries, %016x", s.n, s.h)
}

func (s *hashFSM) Snapshot() (raft.FSMSnapshot, error) { return nil, fmt.Errorf("none") }
func (s *hashFSM) Restore(io.ReadCloser) error         { return fmt.Errorf("none") }

// member is a node that runs Raft over its Link.
type member struct {
	*node
	raft      *raft.Raft
	transport *raft.NetworkTransport
	fsm       *hashFSM
}

func (f *fixture) startMembers(timeout time.Duration, names ...string) (out []*member) {
	var conf raft.Configuration
	for _, name := range names {
		conf.Servers = append(conf.Servers, raft.Server{ID: raft.ServerID(name), Address: raft.ServerAddress(name)})
		out = append(out, &member{node: f.start(name), fsm: &hashFSM{}})
	}
	for _, m := range out {
		m.transport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{Stream: m.Raft(), MaxPool: 3, Timeout: timeout, Logger: hclog.NewNullLogger()})
		c := raft.DefaultConfig()
		c.LocalID, c.Logger = raft.ServerID(m.name), hclog.NewNullLogger()
		c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = timeout, timeout, timeout/2
		logs := raft.NewInmemStore()
		snaps := raft.NewInmemSnapshotStore()
		f.must(raft.BootstrapCluster(c, logs, logs, snaps, m.transport, conf))
		r, err := raft.NewRaft(c, m.fsm, logs, logs, snaps, m.transport)
		f.must(err)
		m.raft = r
	}
	return out
}

func (m *member) stop() {
	m.raft.Shutdown().Error()
	m.transport.Close()
	m.Close()
}

// waitLeader waits for a leader and returns it.
func (f *fixture) waitLeader(all []*member) *member {
	for range 2000 {
		for _, m := range all {
			if m.raft.State() == raft.Leader && m.raft.VerifyLeader().Error() == nil {
				return m
			}
		}
		time.Sleep(20 * time.Millisecond)
	}
	f.t.Fatal("no leader")
	return nil
}

func (f *fixture) waitConverged(all []*member, n uint64) {
	f.t.Helper()
	for range 2000 {
		equal := true
		for _, m := range all {
			equal = equal && m.fsm.state() == all[0].fsm.state()
		}
		if equal {
			break
		}
		time.Sleep(20 * time.Millisecond)
	}
	for _, m := range all {
		if s := m.fsm.state(); s != all[0].fsm.state() || m.fsm.n < n {
			f.t.Errorf("%s: %s; %s: %s; want %d", m.name, s, all[0].name, all[0].fsm.state(), n)
		}
	}
}

// apply commits n entries and returns the leader that did so. If a slow leader loses leadership meanwhile, its
// successor writes all n entries again.
func (f *fixture) apply(all []*member, n int) *member {
	f.t.Helper()
	for {
		leader := f.waitLeader(all)
		var futures []raft.ApplyFuture
		for i := range n {
			futures = append(futures, leader.raft.Apply(fmt.Appendf(make([]byte, 0, 4<<10), "entry %d of %s%*d", i, leader.name, 4000, 0), time.Minute))
		}
		var err error
		for _, future := range futures {
			err = cmp.Or(err, future.Error())
		}
		if errors.Is(err, raft.ErrLeadershipLost) || errors.Is(err, raft.ErrNotLeader) {
			continue
		}
		f.must(err)
		return leader
	}
}

// runFailover replicates entries among three nodes, checks that RPCs work alongside Raft, stops the leader, and
// checks that the other two continue.
func (f *fixture) runFailover() {
	all := f.startMembers(500*time.Millisecond, "a", "b", "c")
	defer func() {
		for _, m := range all {
			m.stop()
		}
	}()
	leader := f.apply(all, 200)
	f.waitConverged(all, 200)
	for _, m := range all {
		if m == leader {
			continue
		}
		if _, caller, err := m.call(leader.name, "x"); err != nil || caller != m.name {
			f.t.Errorf("%s calls %s: %q, %v", m.name, leader.name, caller, err)
		}
	}
	leader.stop()
	var rest []*member
	for _, m := range all {
		if m != leader {
			rest = append(rest, m)
		}
	}
	f.apply(rest, 200)
	f.waitConverged(rest, 400)
}

func TestRaftOnLoopback(t *testing.T) { newFixture(t, nil).runFailover() }

func TestRaftInABubble(t *testing.T) { withFixture(t, func(f *fixture) { f.runFailover() }) }

// After many minutes of repeated network partitions and resets, the nodes converge and none exceeds its connection
// limits.
func TestRaftSurvivesPartitions(t *testing.T) {
	withFixture(t, func(f *fixture) {
		all := f.startMembers(time.Second, "a", "b", "c")
		defer func() {
			for _, m := range all {
				m.stop()
			}
		}()
		rng := newRNG("cuts")
		n := uint64(0)
		rounds := 25
		if tier.Race {
			rounds = tier.Pick(6, 6, rounds)
		}
		for range rounds {
			x, y := all[rng.IntN(3)], all[rng.IntN(3)]
			switch rng.IntN(3) {
			case 0:
				f.net.SetBlackhole(x.addr, true)
			case 1:
				f.net.SetBlocked(x.addr, y.addr, true)
			case 2:
				f.net.Reset(x.addr)
			}
			time.Sleep(time.Duration(rng.IntN(40)) * time.Second)
			f.net.Heal()
			time.Sleep(20 * time.Second)
			f.must(f.waitLeader(all).raft.Apply([]byte("x"), time.Minute).Error())
			n++
		}
		f.waitConverged(all, n)
		for _, m := range all {
			for _, p := range m.Peers() {
				if p.Conns > 2*16+2*8 {
					t.Errorf("%s knows %+v", m.name, p)
				}
			}
		}
	})
}
