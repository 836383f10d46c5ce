package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/spool"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// One of three nodes was down while mail arrived. Another stored the mail, but restarts from an older disk image.
// Together they are a majority, but must not elect a leader, because that would discard the mail that the third
// node still has.
func TestRolledBackNodeWithholdsVoteFromShorterLog(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		a := tc.leader()
		tc.addAccount(a, "jansen")
		tc.waitConverged()
		followers := tc.others(a)
		b, f := followers[0], followers[1]
		old := f.disk.CrashClone(vfs.CrashCloneCfg{})
		tc.crash(b, 1)
		for i := range 20 {
			if _, err := a.sendMail(t.Context(), fmt.Sprint("letter ", i), "jansen"); err != nil {
				t.Fatal(err)
			}
		}
		tc.makeLeader(a) // only the leader records how much of the log f has
		if err := a.Barrier(t.Context()); err != nil {
			t.Fatal(err)
		}
		tc.crash(f, 2)
		f.disk = old

		release := a.slow.stall() // it still answers RPCs, but sends no heartbeats
		defer release()
		go a.Barrier(t.Context())
		for a.IsLeader() && !a.isDiskStalled() {
			time.Sleep(10 * time.Millisecond)
		}
		for _, o := range []*testNode{b, f} {
			fresh := &testNode{name: o.name, address: o.address, disk: o.disk}
			h, opts := tc.options(fresh)
			opts.rollbackTimeout = time.Minute
			n, err := tc.open(h, opts)
			if err != nil {
				t.Fatal(err)
			}
			fresh.Node, tc.nodes[o.name] = n, fresh
		}
		b, f = tc.nodes[b.name], tc.nodes[f.name]
		tc.eventually("it knows that its data is old", func() error {
			if warning, ongoing := f.RollbackWarning(); !ongoing || !strings.Contains(warning, "restarted with old data") {
				return fmt.Errorf("%q", warning)
			}
			return nil
		})
		if warning, _ := b.RollbackWarning(); warning != "" {
			t.Errorf("an offline node was mistaken for a rolled-back node: %s", warning)
		}
		for range 100 {
			if b.IsLeader() || f.IsLeader() {
				t.Fatal("a node leads that lacks mail")
			}
			time.Sleep(30 * time.Millisecond)
		}

		release()
		tc.waitConverged()
		if m := f.countMessages(t, "account/jansen"); m != 20 {
			t.Errorf("found %d of 20 messages", m)
		}
		tc.eventually("it says that it has all again", func() error {
			if warning, ongoing := f.RollbackWarning(); ongoing || !strings.Contains(warning, "recovered the missing entries from its peers") {
				return fmt.Errorf("%q", warning)
			}
			return nil
		})
	})
}

func (tn *testNode) countMessages(t *testing.T, queue string) int {
	q, _, err := tn.Spool().Queue(spool.QueueName(queue))
	if err != nil {
		t.Fatal(err)
	}
	return int(q.Messages)
}

func TestPeerLogTable(t *testing.T) {
	table := peerLogTable{nodes: map[string]peerLog{}}
	first, second := []byte("key"), []byte("another key")
	expect := func(what string, term uint64, want logPosition) {
		t.Helper()
		if got := table.nodes["n"].requiredEnd(term); got != want {
			t.Errorf("%s: it must have %v, got %v", what, want, got)
		}
	}
	table.record("n", first, 3, logPosition{10, 3}, 8)
	expect("the leader counts on it", 3, logPosition{10, 3})
	expect("an uncommitted position from a past term", 4, logPosition{})
	table.record("n", first, 3, logPosition{12, 3}, 11)
	expect("what was agreed on stays", 4, logPosition{10, 3})
	table.record("n", first, 5, logPosition{11, 5}, 11)
	expect("a later leader has cut off the rest", 5, logPosition{11, 5})
	table.record("n", first, 3, logPosition{99, 3}, 99)
	expect("a late reply to a former leader", 6, logPosition{11, 5})
	table.merge(peerLogReport{Nodes: map[string]peerLog{"n": {Key: first, Term: 6, Committed: logPosition{20, 6}}}}, func(string) []byte { return first })
	expect("others know more", 7, logPosition{20, 6})
	table.record("n", second, 7, logPosition{1, 1}, 1)
	expect("a new node that has the name of an old one", 8, logPosition{1, 1})
	table.merge(peerLogReport{Nodes: map[string]peerLog{"n": {Key: first, Term: 6, Committed: logPosition{20, 6}}}}, func(string) []byte { return second })
	expect("and others tell of the old one", 8, logPosition{1, 1})
}
