package cluster

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/spool"
)

func TestReplicaMismatchIsReported(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		tc.addAccount(tc.leader(), "jansen")
		for i := range 10 {
			if _, err := tc.anyNode().sendMail(t.Context(), fmt.Sprint("message ", i), "jansen"); err != nil {
				t.Fatal(err)
			}
		}
		compare := func() (after uint64) {
			t.Helper()
			l := tc.leader()
			after = l.progress().applied
			if err := l.Compare(t.Context()); err != nil {
				t.Fatal(err)
			}
			return after
		}
		// wantWarning waits until every node has finished a comparison and has the given warning.
		wantWarning := func(after uint64, want string) {
			t.Helper()
			for _, o := range tc.nodes {
				tc.eventually(o.name+" has compared", func() error {
					c := &o.comparer
					c.mu.Lock()
					defer c.mu.Unlock()
					if c.localDigest.Entry <= after || c.localDigest.Sum == "" || (c.mismatchWarning == "") != (want == "") || !strings.Contains(c.mismatchWarning, want) {
						return fmt.Errorf("%+v %q", c.localDigest, c.mismatchWarning)
					}
					return nil
				})
			}
		}
		wantWarning(compare(), "")

		mismatched := tc.followers()[0]
		write := func(do func(tx kv.Tx) error) {
			t.Helper()
			if err := mismatched.writeLocal(do); err != nil {
				t.Fatal(err)
			}
		}
		lost, err := mismatched.StateStore().Get([]byte("A/jansen"))
		if err != nil || lost == nil {
			t.Fatal(lost, err)
		}
		write(func(tx kv.Tx) error { return tx.Delete([]byte("A/jansen")) })
		wantWarning(compare(), "node "+mismatched.name+" differs from the majority")
		if w := strings.Join(tc.leader().Warnings().Texts(), " "); !strings.Contains(w, "cluster resync") {
			t.Errorf("warnings = %q", w)
		}

		write(func(tx kv.Tx) error { return tx.Set([]byte("A/jansen"), lost) })
		wantWarning(compare(), "")
	})
}

// Body chunks and node-local records may differ between replicas, so they do not affect the digest.
func TestDigestCoversOnlyReplicatedRecords(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	if _, err := fx.sendMail(testBody(1, spool.ChunkBytes*2), "jansen"); err != nil {
		t.Fatal(err)
	}
	before, err := digestState(t.Context(), fx.node.StateStore())
	if err != nil {
		t.Fatal(err)
	}
	set := func(key string) [32]byte {
		if err := fx.node.writeLocal(func(tx kv.Tx) error { return tx.Set([]byte(key), []byte("x")) }); err != nil {
			t.Fatal(err)
		}
		sum, err := digestState(t.Context(), fx.node.StateStore())
		if err != nil {
			t.Fatal(err)
		}
		return sum
	}
	if set(spool.LocalPrefix+"x") != before || set("b/x") != before {
		t.Error("what is this node's own counts")
	}
	if set("a/x") == before || set("l/x") == before {
		t.Error("what all share does not count")
	}
}
