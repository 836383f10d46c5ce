package cluster

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/spool"
	"bsmtpd/test/crashfs"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/hashicorp/raft"
)

// With two nodes, the leader can be elected only with the vote of the node in the resync.
func TestAResyncReplacesUnreadableFiles(t *testing.T) {
	t.Parallel()
	for _, lost := range []string{datadir.StateDir, datadir.LogDir} {
		t.Run(lost, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				tc := newTestCluster(t, 2, nil)
				tc.addAccount(tc.leader(), "jansen")
				first := tc.nodes["n1"]
				first.storeMessage(t, "account/jansen", "acknowledged")
				tc.waitConverged()
				end, _ := first.lastLogPosition()
				term := first.raft.CurrentTerm()
				tc.kill(first)
				h, _ := tc.options(first)
				if err := first.disk.RemoveAll("/data/" + lost); err != nil {
					t.Fatal(err)
				}
				if err := datadir.RequestResync(h, "/data", "test"); err != nil {
					t.Fatal(err)
				}
				first = tc.boot(first)
				tc.waitConverged()
				tc.eventually("the resync ends", func() error {
					r, err := datadir.LoadResync(first.host, "/data")
					if old, _ := datadir.OldDirs(first.host, "/data", datadir.DamagedPrefix); err != nil || r != nil || len(old) > 0 {
						return fmt.Errorf("marker %+v, old state %q, %v", r, old, err)
					}
					return nil
				})
				if now, _ := first.lastLogPosition(); now.before(end) || first.raft.CurrentTerm() < term || first.countMessages(t, "account/jansen") != 1 {
					t.Errorf("the log ends at %v in term %d; it ended at %v in term %d", now, first.raft.CurrentTerm(), end, term)
				}
			})
		})
	}
}

func TestANodeInAResyncKeepsItsPromises(t *testing.T) {
	t.Parallel()
	for _, voters := range []int{2, 3} {
		t.Run(fmt.Sprint(voters, " voters"), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				tc := newTestCluster(t, voters, nil)
				node, others, committed, end := tc.stopWithUncommittedEntry()
				term, required := node.raft.CurrentTerm(), end // a third voter may have committed the last entry
				if voters == 2 {
					required = committed
				}
				h, _ := tc.options(node)
				if err := datadir.RequestResync(h, "/data", "test"); err != nil {
					t.Fatal(err)
				}
				for range 2 { // the promises must survive a restart
					node = tc.boot(node)
					if !node.withholdsVote(others[0].name, logPosition{required.Index - 1, required.Term}) || node.withholdsVote(others[0].name, required) || !node.withholdsVote("n9", committed) {
						t.Errorf("it votes by %+v and %+v; its log ended at %v, and %v was committed", node.rollback.Load(), node.soleVoter.Load(), end, committed)
					}
					if voted, _ := node.logs.GetUint64([]byte("LastVoteTerm")); voted < term {
						t.Errorf("it may vote again in term %d", term)
					}
					if node.stableStore().Set([]byte("LastVoteCand"), []byte(node.name)) == nil {
						t.Error("it may vote for itself")
					}
					tc.kill(node)
				}
			})
		})
	}
}

// stopWithUncommittedEntry stops all nodes, so that the leader's log is longer than all others.
func (tc *testCluster) stopWithUncommittedEntry() (leader *testNode, others []*testNode, committed, end logPosition) {
	tc.t.Helper()
	tc.eventually("the leader appends an entry alone", func() error {
		tc.waitConverged()
		leader, others = tc.leader(), tc.followers()
		for _, o := range others {
			tc.kill(o)
		}
		before := leader.raft.LastIndex()
		leader.raft.Barrier(0).Error() // fails when the leader's lease ends
		committed = leader.logGuard.applied.load()
		if end, _ = leader.lastLogPosition(); end.Index > before && committed.Term == end.Term {
			return nil
		}
		for _, o := range others {
			tc.boot(o)
		}
		return errors.New("its lease ended too early")
	})
	tc.kill(leader)
	return leader, others, committed, end
}

// The other voter lacks the last entry of the node in the resync, and cannot be elected without its vote.
func TestAResyncOfTheLongerOfTwoLogsEndsWithALeader(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 2, nil)
		tc.addAccount(tc.leader(), "jansen")
		tc.leader().storeMessage(t, "account/jansen", "on both nodes")
		want := tc.leader().contents(t)
		node, others, _, _ := tc.stopWithUncommittedEntry()
		h, _ := tc.options(node)
		if err := RequestResync(h, "/data", node.name); err != nil {
			t.Fatal(err)
		}
		other, resyncing := tc.boot(others[0]), tc.boot(node)
		tc.waitWarning(resyncing, "0 messages that only it held were queued again; none is left")
		tc.waitConverged()
		if got := other.contents(t); !maps.Equal(got, want) {
			t.Errorf("the cluster has\n%v\nwant\n%v", got, want)
		}
	})
}

func TestAManualResyncRequeuesTheMailThatOnlyThatNodeHeld(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 2, nil)
		tc.addAccount(tc.leader(), "jansen")
		tc.leader().storeMessage(t, "account/jansen", "on both nodes")
		missing := tc.leader().storeMessage(t, "mailbox/jansen", "on one node")
		tc.waitConverged()
		node, other := tc.nodes["n1"], tc.nodes["n2"]
		want := node.contents(t)
		image := node.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))})
		if _, err := tc.leader().Act(t.Context(), spool.Act{Action: spool.ActRemove, Items: []spool.Item{missing}, By: "test"}); err != nil {
			t.Fatal(err)
		}
		tc.waitConverged()
		tc.kill(node)
		node.disk = image // it still has the message
		h, _ := tc.options(node)
		if err := RequestResync(h, "/data", node.name); err != nil {
			t.Fatal(err)
		}
		tc.waitWarning(tc.boot(node), "1 messages that only it held were queued again; none is left")
		tc.waitConverged()
		if got := other.contents(t); !maps.Equal(got, want) {
			t.Errorf("the cluster has\n%v\nwant\n%v", got, want)
		}
	})
}

// A node with an unreadable log learns its promises from all other members. A vote request that
// arrives meanwhile must be checked against them.
func TestAVoteRequestDuringTheStartOfAResyncIsChecked(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		tc.waitConverged()
		node, candidate, late := tc.nodes["n1"], tc.nodes["n2"], tc.nodes["n3"]
		tc.kill(node)
		tc.kill(late)
		node = &testNode{name: node.name, address: node.address, disk: node.disk}
		h, opts := tc.options(node)
		if err := errors.Join(node.disk.RemoveAll("/data/"+datadir.LogDir), datadir.RequestResync(h, "/data", "test")); err != nil {
			t.Fatal(err)
		}
		var wg sync.WaitGroup
		var resp raft.RequestVoteResponse
		wg.Go(func() {
			req := raft.RequestVoteRequest{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("n2"), Addr: []byte("n2"),
				Term: 1 << 40, LastLogIndex: 1, LastLogTerm: 1, LeadershipTransfer: true}
			for candidate.trans.RequestVote("n1", "n1", &req, &resp) != nil && host.Sleep(t.Context(), 10*time.Millisecond) == nil {
			}
		})
		wg.Go(func() {
			for t.Context().Err() == nil && node.Node == nil { // the port may still be in use
				node.Node, _ = tc.open(h, opts)
				time.Sleep(10 * time.Millisecond)
			}
		})
		time.Sleep(time.Second) // only makes it likely that the request arrives during the start
		tc.boot(late)
		wg.Wait()
		if tc.nodes[node.name] = node; resp.Granted {
			t.Error("the node voted for a candidate that lacks committed entries")
		}
	})
}

func TestANodeWithoutPeersIgnoresAResync(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	fx.node.Close()
	if err := datadir.RequestResync(fx.node.host, "/data", "test"); err != nil {
		t.Fatal(err)
	}
	if r, err := beginResync(fx.node.host, fx.node.opts); r != nil || err != nil {
		t.Fatal(r, err)
	}
	if _, err := fx.disk.Stat("/data/" + datadir.StateDir); err != nil {
		t.Error(err)
	}
}

func TestAResyncKeepsTheOldStateAcrossACrashAtEveryStep(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	if _, err := fx.sendMail("acknowledged", "jansen"); err != nil {
		t.Fatal(err)
	}
	fx.node.Close()
	h, rng := fx.node.host, rand.New(rand.NewPCG(1, 2))
	if err := (datadir.Resync{Diverged: true, Manual: true}).Request(h, "/data"); err != nil {
		t.Fatal(err)
	}
	begin := func(files vfs.FS) *datadir.Resync {
		h.FS = host.MemFS(files)
		r, err := datadir.LoadResync(h, "/data")
		if err == nil {
			err = r.Begin(h, "/data", "", atrest.Keyring{})
		}
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	var crashed []*crashfs.FS
	want := begin(errorfs.Wrap(fx.disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileSync {
			crashed = append(crashed, fx.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rng}))
		}
		return nil
	})))
	for step, disk := range crashed {
		if got := begin(disk); *got != *want || got.Unknown || got.LastIndex == 0 {
			t.Fatalf("step %d: the marker is %+v, want %+v", step, got, want)
		}
		old, err := openOffline(h, Options{Dir: "/data/" + want.OldDir, Log: slog.New(slog.DiscardHandler), Registry: metric.New(), SegmentBytes: 4 << 10})
		if err != nil {
			t.Fatalf("step %d: %v", step, err)
		}
		if got := (&testNode{Node: old}).contents(t); len(got) != 1 {
			t.Errorf("step %d: the old state has %v", step, got)
		}
		old.closeStores()
	}
}
