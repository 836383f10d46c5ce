package cluster

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// boot starts a node on its disk without waiting for a leader.
func (tc *testCluster) boot(tn *testNode) *testNode {
	tc.t.Helper()
	fresh := &testNode{name: tn.name, address: tn.address, disk: tn.disk}
	tc.eventually(tn.name+" starts", func() (err error) {
		fresh.Node, err = tc.open(tc.options(fresh))
		return err
	})
	tc.nodes[tn.name] = fresh
	return fresh
}

// kill ends a node like SIGKILL: the disk keeps all writes, and the state store loses its memory table.
func (tc *testCluster) kill(tn *testNode) {
	tn.link.Close()
	disk := tn.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))})
	tc.closeInBackground(tn.Node)
	tn.disk = disk
	delete(tc.nodes, tn.name)
}

func (tc *testCluster) waitWarning(tn *testNode, text string) {
	tc.t.Helper()
	tc.eventually(fmt.Sprintf("%s warns %q", tn.name, text), func() error {
		if all := strings.Join(tn.Warnings().Texts(), "\n"); !strings.Contains(all, text) {
			return fmt.Errorf("warnings: %s", all)
		}
		return nil
	})
}

// fork stops all three nodes. Only the one returned as holder has the changes that accept has made:
// one of the others was off, and the disk of the third is rolled back.
func (tc *testCluster) fork(accept func(*testNode)) (holder, off, rolledBack *testNode) {
	tc.waitConverged()
	followers := tc.followers()
	holder, off, rolledBack = tc.leader(), followers[0], followers[1]
	image := rolledBack.disk.CrashClone(vfs.CrashCloneCfg{})
	tc.kill(off)
	accept(holder)
	tc.kill(holder)
	tc.kill(rolledBack)
	rolledBack.disk = image
	return holder, off, rolledBack
}

func (tn *testNode) storeMessage(t *testing.T, queue spool.QueueName, body string) spool.Item {
	t.Helper()
	c := machine.EnqueueFiltered{Message: spool.EnqueueFiltered{
		Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: int64(len(body)), Targets: []spool.Target{{Queue: queue, To: []mail.Recipient{{Address: "info@example.com"}}}}},
		Copies:  []spool.Copy{{PrependHeaders: "X: y\r\n", Expires: tn.Now().Add(time.Hour), QuarantineLimit: 1 << 30}},
	}}
	out, err := tn.StoreMessage(t.Context(), intake.Message{Mail: c.Message, History: c.History}, strings.NewReader(body), nil)
	if err != nil || out.ID == 0 {
		t.Fatal(out, err)
	}
	return spool.Item{Queue: queue, ID: out.ID}
}

// contents counts all messages by queue, hold, beginning and size.
func (tn *testNode) contents(t *testing.T) map[string]int {
	t.Helper()
	all := map[string]int{}
	var err error
	for q := range tn.Spool().Queues("", &err) {
		for m := range tn.Spool().Messages(q.Name, 0, &err) {
			r, err := tn.Spool().Open(&m)
			if err != nil {
				t.Fatal(err)
			}
			data, err := io.ReadAll(r)
			if err != nil {
				t.Fatal(err)
			}
			all[fmt.Sprintf("%s held=%t %.20q %d", q.Name, m.Hold != nil, data, len(data))]++
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestADivergedNodeRaisesAnAlarmAndRequeuesItsMail(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	for _, by := range []string{"log", "snapshot"} {
		t.Run(by, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				tc := newTestCluster(t, 3, func(o *Options) { o.SegmentBytes = 4 << 10 })
				tc.addAccount(tc.leader(), "jansen")
				tc.addAccount(tc.leader(), "paused")
				removedLater := tc.leader().storeMessage(t, "account/jansen", "before the fork")
				want := map[string]int{}
				holder, off, rolledBack := tc.fork(func(o *testNode) {
					for _, q := range []spool.QueueName{"account/jansen", "mailbox/jansen", "quarantine/jansen", "out/example.com"} {
						o.storeMessage(t, q, "acknowledged")
					}
					o.storeMessage(t, "account/jansen", strings.Repeat("large", spool.ChunkBytes/4))
					held := o.storeMessage(t, "account/jansen", "held")
					inHeldQueue := o.storeMessage(t, "account/paused", "queue on hold")
					tc.addAccount(o, "new")
					o.storeMessage(t, "account/new", "unknown account")
					_, err := o.Act(t.Context(), spool.Act{Action: spool.ActHold, Items: []spool.Item{held}, By: "test"})
					if err = errors.Join(err, o.HoldQueue(t.Context(), spool.HoldQueue{Queue: inHeldQueue.Queue, By: "test"})); err != nil {
						t.Fatal(err)
					}
					for m := range o.contents(t) {
						if !strings.Contains(m, "before") {
							// The account "new" of the cluster may belong to another customer.
							want[strings.NewReplacer("paused held=false", "paused held=true", "new held=false", "new held=true").Replace(m)] = 1
						}
					}
				})
				tc.boot(off)
				tc.boot(rolledBack)
				leader := tc.leader()
				if _, err := leader.Act(t.Context(), spool.Act{Action: spool.ActRemove, Items: []spool.Item{removedLater}, By: "test"}); err != nil {
					t.Fatal(err)
				}
				leader.storeMessage(t, "account/jansen", "after the fork")
				if by == "snapshot" {
					for _, o := range tc.nodes {
						tc.compactPast(o, holder.raft.LastIndex())
					}
				}
				maps.Copy(want, leader.contents(t))

				holder = tc.boot(holder)
				tc.eventually("the node finds the conflict", func() error {
					if err := holder.Failed(); !errors.Is(err, errDiverged) {
						return fmt.Errorf("its error is %v", err)
					}
					return nil
				})
				tc.waitWarning(tc.leader(), holder.name+" has diverged")
				tc.kill(holder)
				holder = tc.boot(holder)
				tc.waitWarning(holder, "7 messages were queued again. Keep /data/diverged-1: it holds the only copy of 1 more")
				tc.kill(holder)
				holder = tc.boot(holder)
				tc.waitWarning(holder, "there is no account new")
				tc.addAccount(holder, "new")
				tc.waitWarning(holder, "8 messages that only it held were queued again; none is left")
				tc.waitConverged()
				if got := leader.contents(t); !maps.Equal(got, want) {
					t.Errorf("the cluster has\n%v\nwant\n%v", got, want)
				}
				if err := holder.disk.RemoveAll("/data/diverged-1"); err != nil {
					t.Fatal(err)
				}
				tc.eventually("the warnings end", func() error {
					if all := slices.Concat(holder.Warnings(), tc.leader().Warnings()); strings.Contains(fmt.Sprint(all), "diverged") {
						return fmt.Errorf("%q", all)
					}
					return nil
				})
			})
		})
	}
}

// compactPast adds entries until the node's log begins after index.
func (tc *testCluster) compactPast(tn *testNode, index uint64) {
	tc.eventually(tn.name+" compacts its log", func() error {
		for range trailingLogs {
			tn.Barrier(tc.t.Context())
		}
		tn.RequestTruncation()
		if first, err := tn.logs.FirstIndex(); err != nil || first <= index+1 {
			return fmt.Errorf("it begins at %d: %v", first, err)
		}
		return nil
	})
}

func TestNoElectionWhileAMemberIsReachableButSilent(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		tc.addAccount(tc.leader(), "jansen")
		holder, off, rolledBack := tc.fork(func(tn *testNode) { tn.storeMessage(t, "account/jansen", "acknowledged") })
		paused, err := tc.net.Listen("tcp", holder.address)
		if err != nil {
			t.Fatal(err)
		}
		defer paused.Close()
		off, rolledBack = tc.boot(off), tc.boot(rolledBack)
		for range 50 {
			if host.Sleep(t.Context(), 100*time.Millisecond); off.IsLeader() || rolledBack.IsLeader() {
				t.Fatal("a node that lacks mail was elected")
			}
		}
	})
}

func TestConflictsWithTheLeadersEntries(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	defer fx.node.Close()
	fx.addAccount("jansen", 1<<20)
	n := fx.node
	var last raft.Log
	if err := n.logs.GetLog(n.progress().applied, &last); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		change  func(*raft.Log)
		applied uint64
		want    bool
	}{
		"the same entry":                  {func(*raft.Log) {}, last.Index, false},
		"an uncommitted entry":            {func(l *raft.Log) { l.Term++ }, last.Index - 1, false},
		"an applied entry, a later term":  {func(l *raft.Log) { l.Term++ }, last.Index, true},
		"an applied entry, a lower term":  {func(l *raft.Log) { l.Term-- }, last.Index, true},
		"a later entry with a lower term": {func(l *raft.Log) { l.Index, l.Term = l.Index+1, l.Term-1 }, last.Index, true},
		"the same term with other data":   {func(l *raft.Log) { l.Data = []byte("other") }, last.Index - 1, true},
	} {
		entry := last
		c.change(&entry)
		n.logGuard.applied.position.Store(&logPosition{c.applied, last.Term})
		if _, got := n.findConflict(&raft.AppendEntriesRequest{Entries: []*raft.Log{&entry}}); got != c.want {
			t.Errorf("%s: conflict is %t", name, got)
		}
	}
	if n.markDiverged(last.Index, last.Term-1, logPosition{}); n.Failed() != nil {
		t.Errorf("a former leader stopped the node: %v", n.Failed())
	}
}

func TestATermRecordExcludesEntriesOfOtherTerms(t *testing.T) {
	record := machine.Term{Number: 5, First: 11, Last: 20}
	for entry, want := range map[logPosition]bool{{9, 4}: false, {10, 4}: true, {15, 5}: false, {25, 5}: false, {20, 6}: true, {21, 6}: false} {
		if got := record.Excludes(entry.Index, entry.Term); got != want {
			t.Errorf("entry %+v: excluded is %t", entry, got)
		}
	}
}

func FuzzDecodeApplied(f *testing.F) {
	f.Add(encodeApplied(logPosition{7, 3}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if s := decodeApplied(b); s != (logPosition{}) && !slices.Equal(encodeApplied(s), b) {
			t.Errorf("%x decodes as %v", b, s)
		}
	})
}
