package cluster

import (
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/cluster/bodies/bodysync"
	"bsmtpd/cluster/bodies/prefetch"
	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/crashfs"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

const catchUpBodyBytes = 2000

// newLaggingCluster returns three nodes, of which one was killed after it had stored some mail. It has missed the
// given number of messages, and needs a snapshot.
func newLaggingCluster(t *testing.T, missed int) (tc *testCluster, lagging *testNode) {
	tc = newTestCluster(t, 3, func(o *Options) { o.SegmentBytes = 16 << 10 })
	tc.addAccount(tc.leader(), "jansen")
	send := func(count int) {
		for i := range count {
			if _, err := tc.leader().sendMail(t.Context(), testBody(i, catchUpBodyBytes)[:catchUpBodyBytes], "jansen"); err != nil {
				t.Fatal(err)
			}
		}
	}
	send(20)
	tc.waitConverged()
	lagging = tc.followers()[0]
	last := lagging.raft.LastIndex()
	tc.kill(lagging)
	send(missed)
	for _, o := range tc.nodes {
		tc.compactPast(o, last)
	}
	return tc, lagging
}

func (tc *testCluster) wantSnapshotInstalled(tn *testNode, fetched int64) {
	tc.t.Helper()
	tc.waitConverged()
	origin, err := datadir.LoadOrigin(tn.db)
	if got := tn.bodySync.follower.Received(); err != nil || origin.ID == "" || got != fetched {
		tc.t.Errorf("fetched %d bytes, want %d; the snapshot is %+v, %v", got, fetched, origin, err)
	}
	if p := tn.SelfStatus().CatchUp; p != nil {
		tc.t.Errorf("the node still reports %+v", p)
	}
}

// The node's earlier mail is only in its log, because it was killed before a flush.
func TestCatchUpFetchesOnlyMissedMail(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc, lagging := newLaggingCluster(t, 10)
		tc.wantSnapshotInstalled(tc.boot(lagging), 10*catchUpBodyBytes)
	})
}

func TestOlderFollowerGetsAllBodiesInTheSnapshot(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc, lagging := newLaggingCluster(t, 10)
		tc.tweak = func(o *Options) {
			o.RPCHandlers = map[string]http.Handler{bodysync.PathPrepare: http.NotFoundHandler()}
		}
		tc.wantSnapshotInstalled(tc.boot(lagging), 0)
	})
}

// bootWithFullDisk starts a node whose disk reports no free space, and waits until the leader shows that cause.
func (tc *testCluster) bootWithFullDisk(tn *testNode) (fresh *testNode, disk *usageFS) {
	fresh = &testNode{name: tn.name, address: tn.address, disk: tn.disk}
	h, o := tc.options(fresh)
	disk = &usageFS{FS: h.FS}
	h.FS = disk
	tc.eventually(tn.name+" starts", func() (err error) {
		fresh.Node, err = tc.open(h, o)
		return err
	})
	tc.nodes[tn.name] = fresh
	tc.waitStuckFetching(fresh)
	return fresh, disk
}

// waitStuckFetching waits until a node lacks the space to fetch mail from the current leader.
func (tc *testCluster) waitStuckFetching(tn *testNode) {
	tc.eventually("the status names the cause", func() error {
		leader := tc.leader()
		s, err := leader.fetchStatus(tc.t.Context(), tn.name)
		if p := s.CatchUp; err == nil && (p == nil || p.Cause != bodysync.CauseDiskSpace || p.Source != leader.name) {
			err = fmt.Errorf("the progress is %+v", p)
		}
		return err
	})
}

// usageFS reports a given amount of free space.
type usageFS struct {
	host.FS
	free atomic.Uint64
}

func (fs *usageFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: 1 << 40, AvailBytes: fs.free.Load()}, nil
}

// A leader that waits for a follower can still hand over and stop, and the next leader completes the catch-up.
func TestCatchUpWaitsForSpaceAcrossLeaders(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc, lagging := newLaggingCluster(t, 10)
		lagging, disk := tc.bootWithFullDisk(lagging)
		for _, next := range tc.followers() {
			if next != lagging {
				tc.makeLeader(next)
				tc.waitStuckFetching(lagging)
				if err := next.Close(); err != nil {
					t.Fatal(err)
				}
				tc.boot(next)
				break
			}
		}
		disk.free.Store(1 << 39)
		tc.wantSnapshotInstalled(lagging, 10*catchUpBodyBytes)
	})
}

// A node can raise its term while it is cut off from the leader. Its log is too short to win an election.
func TestFollowerWithAHigherTermCatchesUp(t *testing.T) {
	t.Parallel()
	for _, isVoter := range []bool{true, false} {
		t.Run(fmt.Sprint("voter=", isVoter), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				tc, lagging := newLaggingCluster(t, 10)
				if !isVoter {
					tc.eventually("the node is demoted", func() error { return tc.leader().raft.DemoteVoter(raft.ServerID(lagging.name), 0, 0).Error() })
				}
				lagging, _ = tc.bootWithFullDisk(lagging)
				if err := errors.Join(lagging.logs.SetUint64([]byte(raftlog.CurrentTermKey), 1<<40), lagging.Close()); err != nil {
					t.Fatal(err)
				}
				tc.boot(lagging)
				tc.waitConverged()
			})
		})
	}
}

func TestWaitForAFollowerEndsWhenItIsRemoved(t *testing.T) {
	simulate(t, func(t *testing.T) {
		l := newTestCluster(t, 1, nil).leader()
		_, term := l.leaderAndTerm()
		args := raft.InstallSnapshotRequest{Term: term}
		err := (&guardedTransport{l.trans, l.Node}).InstallSnapshot("n9", "n9", &args, &raft.InstallSnapshotResponse{}, deferredStream{})
		if !errors.Is(err, errNotReplicating) {
			t.Errorf("got %v", err)
		}
	})
}

func TestLogIsKeptForAFollowerWithinTheFreeSpace(t *testing.T) {
	t.Parallel()
	fx := &fixture{t: t, disk: crashfs.New()}
	h, o := fx.options(true)
	disk := &usageFS{FS: h.FS}
	h.FS, o.SegmentBytes, o.LogBytes = disk, 4<<10, 8<<10
	disk.free.Store(1 << 39)
	var err error
	if fx.node, err = Open(h, o); err != nil {
		t.Fatal(err)
	}
	defer fx.node.Close()
	fx.must(fx.node.WaitReady(t.Context()))
	fx.addAccount("jansen", 1<<30)
	truncate := func() uint64 {
		for n := range trailingLogs {
			if _, err := fx.sendMail(testBody(n, 1000), "jansen"); err != nil {
				t.Fatal(err)
			}
		}
		fx.node.takeSnapshot()
		return fx.firstIndex()
	}
	fx.node.pins.Hold("n2", 1)
	truncate()
	if first := truncate(); first != 1 {
		t.Errorf("the pinned log begins at %d", first)
	}
	fx.node.pins.Accepted(time.Now(), "n2", 50, 1000)
	if first := truncate(); first == 1 || first > 50 {
		t.Errorf("the follower has entry 50, and the log begins at %d", first)
	}
	disk.free.Store(32 << 10)
	if first := truncate(); first <= 50 {
		t.Errorf("the disk is nearly full, and the log begins at %d", first)
	}
}

// Raft rejects all commands during a transfer, and a second one would last until the follower has caught up.
func TestLeadershipIsNotTransferredToANodeThatIsCatchingUp(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc, lagging := newLaggingCluster(t, 10)
		lagging, disk := tc.bootWithFullDisk(lagging)
		for range 3 {
			tc.eventually("the transfer is refused, and the cluster still commits", func() error {
				leader := tc.leader() // a busy machine can cause an election at any time
				if term, _ := leader.catchingUp.Load(lagging.name); term != leader.raft.CurrentTerm() {
					return errors.New("the catch-up has not begun in this term")
				}
				if err := leader.TransferLeadership(t.Context(), lagging.name); mail.KindOf(err) != mail.Conflict {
					return fmt.Errorf("the transfer returned %v", err)
				}
				return leader.Barrier(t.Context())
			})
		}
		disk.free.Store(1 << 39)
		tc.makeLeader(lagging)
	})
}

// A new leader that has applied less than the previous one can apply no more until the follower completes its quorum.
func TestCatchUpFromALeaderThatIsBehindThePrefetchedMail(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc, lagging := newLaggingCluster(t, 10)
		lagging, disk := tc.bootWithFullDisk(lagging)
		first := tc.leader()
		at, err := bodysync.PositionOf(first.db)
		at.Index += 1000
		if err := errors.Join(err, lagging.writeLocal(prefetch.Marker(at).Write)); err != nil {
			t.Fatal(err)
		}
		tc.kill(first)
		disk.free.Store(1 << 39)
		tc.wantSnapshotInstalled(lagging, 10*catchUpBodyBytes)
	})
}
