package cluster

import (
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/mail"

	"github.com/hashicorp/raft"
)

// rewindTransport is a leader's transport that can reset the leader's next index for a
// follower. This has the effect of lost responses: the leader resends what the follower has.
type rewindTransport struct {
	*raft.InmemTransport
	rewind    atomic.Bool  // the next response of n2 is replaced by that of a follower with an empty log
	snapshots atomic.Int64 // InstallSnapshot requests sent
}

func (r *rewindTransport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

func (r *rewindTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if id == "n2" && args.PrevLogEntry > 0 && r.rewind.Swap(false) {
		*resp = raft.AppendEntriesResponse{Term: args.Term, NoRetryBackoff: true}
		return nil
	}
	return r.InmemTransport.AppendEntries(id, target, args, resp)
}

func (r *rewindTransport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	r.snapshots.Add(1)
	return r.InmemTransport.InstallSnapshot(id, target, args, resp, data)
}

// catchUpFixture is a leader that takes snapshots only on request.
type catchUpFixture struct {
	*pair
	rewinder *rewindTransport
	bodies   map[mail.ID]string
}

func newCatchUpFixture(t *testing.T) *catchUpFixture {
	c := &catchUpFixture{pair: newPair(t), bodies: map[mail.ID]string{}}
	c.node.Close()
	c.rewinder = &rewindTransport{InmemTransport: c.leaderTrans}
	c.transport = c.rewinder
	c.startLeader() // in a later term
	return c
}

func (c *catchUpFixture) enqueue(count int) {
	c.t.Helper()
	for range count {
		body := testBody(len(c.bodies), 1000)
		got, err := c.sendMail(body, "jansen")
		if err != nil {
			c.t.Fatal(err)
		}
		c.bodies[got.ID] = body
	}
}

// compact makes a node take a snapshot and delete a log entry. It returns the snapshot's index.
func (c *catchUpFixture) compact(fx *fixture, entry uint64, wait func()) uint64 {
	c.t.Helper()
	for fx.firstIndex() <= entry {
		c.enqueue(trailingLogs / 2)
		wait()
		fx.truncateLog()
	}
	metas, err := fx.node.snaps.List()
	if err != nil {
		c.t.Fatal(err)
	}
	return snapshots.LastIndex(metas)
}

func (c *catchUpFixture) addFollower(entries ...*raft.Log) *follower {
	f := c.newFollower("n2", entries...)
	c.t.Cleanup(func() {
		c.node.Close() // first, or it waits for a request to the follower to time out
		f.node.Close()
	})
	c.addNonvoter("n2")
	return f
}

// wantReplicates checks that the follower appends a new entry and has the leader's state.
func (c *catchUpFixture) wantReplicates(f *follower) {
	c.t.Helper()
	const maxSnapshots = 5
	c.enqueue(1)
	want := c.node.raft.LastIndex()
	for start := time.Now(); ; time.Sleep(5 * time.Millisecond) {
		got, err := f.node.logs.LastIndex()
		if err == nil && got >= want {
			break
		}
		if sent := c.rewinder.snapshots.Load(); err != nil || sent > maxSnapshots || time.Since(start) > time.Minute {
			c.t.Fatalf("after %d snapshots the follower's log ends at %d, want %d (error: %v)", sent, got, want, err)
		}
	}
	f.wantSameState(c.pair, c.bodies)
}

// wantSurvivesRewind checks that replication resumes after a rewind without replacing the
// follower's log or state, and again after a crash.
func (c *catchUpFixture) wantSurvivesRewind(f *follower) {
	c.t.Helper()
	first := f.firstIndex()
	origin, err := datadir.LoadOrigin(f.node.db)
	if err != nil {
		c.t.Fatal(err)
	}
	for c.rewinder.rewind.Store(true); c.rewinder.rewind.Load(); {
		time.Sleep(time.Millisecond)
	}
	c.wantReplicates(f)
	if now, err := datadir.LoadOrigin(f.node.db); err != nil || now != origin || f.firstIndex() != first {
		c.t.Errorf("origin %+v, first entry %d; want %+v, %d (error: %v)", now, f.firstIndex(), origin, first, err)
	}
	f.crash(1)
	f.join(c.pair)
	c.wantReplicates(f)
}

func TestFollowerLogEndsAtSnapshotIndexWithAnotherTerm(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCatchUpFixture(t)
		index := c.compact(c.fixture, 1, func() {})
		conf := raft.Configuration{Servers: []raft.Server{{ID: "n1", Address: "n1"}}}
		entries := []*raft.Log{{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(conf)}}
		for i := uint64(2); i <= index; i++ {
			entries = append(entries, &raft.Log{Index: i, Term: 1, Data: []byte("never committed")})
		}
		c.wantReplicates(c.addFollower(entries...))
	})
}

func TestFollowerHasConfigurationEntryAfterLeaderSnapshot(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCatchUpFixture(t)
		f := c.addFollower()
		c.compact(c.fixture, 1, func() { f.waitCaughtUp(c.pair) })
		c.addNonvoter("n3")
		c.wantReplicates(f)
		c.wantSurvivesRewind(f)
		if servers := f.node.raft.GetConfiguration().Configuration().Servers; len(servers) != 3 {
			t.Errorf("the follower's configuration is %v, want three servers", servers)
		}
	})
}

func TestFollowerCompactedBeyondLeaderSnapshot(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCatchUpFixture(t)
		f := c.addFollower()
		wait := func() { f.waitCaughtUp(c.pair) }
		index := c.compact(c.fixture, 1, wait)
		c.compact(f.fixture, index+trailingLogs+1, wait) // more than one batch of entries
		c.wantSurvivesRewind(f)
	})
}

func TestFollowerCompactedWhileLeaderHasWholeLog(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCatchUpFixture(t)
		f := c.addFollower()
		c.compact(f.fixture, 1, func() { f.waitCaughtUp(c.pair) })
		c.wantSurvivesRewind(f)
	})
}

func TestFollowerLogBeginsRightAfterLeaderSnapshot(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCatchUpFixture(t)
		c.compact(c.fixture, 1, func() {})
		f := c.addFollower()
		c.wantReplicates(f)
		c.wantSurvivesRewind(f)
	})
}

// A follower must not acknowledge the entries of a leader with a different history.
func TestFollowerDivergesOnConflictWithCompactedEntries(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCatchUpFixture(t)
		f := c.addFollower()
		c.compact(f.fixture, 20, func() { f.waitCaughtUp(c.pair) })
		c.enqueue(2)
		f.waitCaughtUp(c.pair)
		first, last, oldTerm, before := f.firstIndex(), c.node.raft.LastIndex(), c.node.raft.CurrentTerm(), hashOf(t, f.node.Spool())
		c.node.Close()
		header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("n1"), Addr: []byte("n1")}
		appends := func(term, index, entryTerm uint64) (bool, error) {
			var resp raft.AppendEntriesResponse
			req := raft.AppendEntriesRequest{RPCHeader: header, Term: term, PrevLogEntry: index - 1, PrevLogTerm: 1, Entries: []*raft.Log{{Index: index, Term: entryTerm}}}
			err := c.leaderTrans.AppendEntries("n2", "n2", &req, &resp)
			return resp.Success, err
		}
		installs := func(term, index, entryTerm uint64) (bool, error) {
			var resp raft.InstallSnapshotResponse
			req := raft.InstallSnapshotRequest{RPCHeader: header, SnapshotVersion: 1, Term: term, LastLogIndex: index, LastLogTerm: entryTerm, Size: 4,
				Configuration: raft.EncodeConfiguration(raft.Configuration{})}
			err := c.leaderTrans.InstallSnapshot("n2", "n2", &req, &resp, strings.NewReader("data"))
			return resp.Success, err
		}
		c.leaderTrans.Connect("n2", f.trans)
		term := oldTerm + 10
		for _, step := range []struct {
			name                   string
			send                   func(term, index, entryTerm uint64) (bool, error)
			term, index, entryTerm uint64
			acknowledged, diverged bool
		}{
			{"compacted entry", appends, term, first - 2, oldTerm, true, false},
			{"compacted snapshot", installs, term, first - 2, oldTerm, true, false},
			{"entry from a deposed leader", appends, oldTerm, first - 2, oldTerm, false, false},
			{"snapshot from a deposed leader", installs, oldTerm, first - 2, oldTerm, false, false},
			{"conflict with a deposed leader", appends, oldTerm, first, oldTerm - 1, false, false},
			{"snapshot with a lower term at an entry after the follower's snapshot", installs, term, last - 1, oldTerm - 1, false, true},
			{"lower term at the first entry", appends, term, first, oldTerm - 1, false, true},
			{"later term at the first entry", appends, term, first, term, false, true},
			{"compacted entry with a later term", appends, term, first - 2, term, false, true},
			{"compacted snapshot with a later term", installs, term, first - 2, term, false, true},
		} {
			got, err := step.send(step.term, step.index, step.entryTerm)
			if got != step.acknowledged || errors.Is(err, errDiverged) != step.diverged || errors.Is(f.node.Failed(), errDiverged) != step.diverged {
				t.Errorf("%s: acknowledged = %v with error %v; the node's error is %v", step.name, got, err, f.node.Failed())
			}
			if hashOf(t, f.node.Spool()) != before || f.firstIndex() != first {
				t.Fatalf("%s: the follower's state or log changed", step.name)
			}
			if !step.diverged {
				continue
			}
			if r, err := datadir.LoadResync(f.node.host, "/data"); r == nil || !r.IsForked() {
				t.Fatalf("%s: the resync request is %+v (error: %v)", step.name, r, err)
			}
			f.node.Close()
			f.join(c.pair)                     // cancels the resync, because the fixture has no member list
			before = hashOf(t, f.node.Spool()) // a failed node does not flush its state
			if ok, err := appends(term, first-2, oldTerm); !ok {
				t.Fatalf("%s: no acknowledgement after the restart: %v", step.name, err)
			}
		}
	})
}

// Entries after the end of a request have not been compared with the leader's log.
func TestFollowerCommitsOnlyComparedEntries(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCatchUpFixture(t)
		conf := raft.Configuration{Servers: []raft.Server{{ID: "n1", Address: "n1"}}}
		f := c.newFollower("n2", &raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(conf)},
			&raft.Log{Index: 2, Term: 1, Type: raft.LogNoop})
		defer f.node.Close()
		var resp raft.AppendEntriesResponse
		req := raft.AppendEntriesRequest{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("n1"), Addr: []byte("n1"),
			Term: 2, PrevLogEntry: 1, PrevLogTerm: 1, LeaderCommitIndex: 2}
		if err := c.leaderTrans.AppendEntries("n2", "n2", &req, &resp); err != nil || !resp.Success || f.node.raft.CommitIndex() != 1 {
			t.Errorf("commit index %d, want 1 (response %+v, error %v)", f.node.raft.CommitIndex(), resp, err)
		}
	})
}
