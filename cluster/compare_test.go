package cluster

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/spool"
)

func TestANodeWithOtherRowsIsFoundAndNamed(t *testing.T) {
	s := newSeveral(t, 3, nil)
	s.account(s.leader(), "jansen")
	for i := range 10 {
		if _, err := s.any().mail(t.Context(), fmt.Sprint("message ", i), "jansen"); err != nil {
			t.Fatal(err)
		}
	}
	compared := func() (behind uint64) {
		t.Helper()
		l := s.leader()
		behind = l.place().applied
		if err := l.Compare(t.Context()); err != nil {
			t.Fatal(err)
		}
		return behind
	}
	// told waits until all nodes have compared their rows with all others.
	told := func(behind uint64, want string) {
		t.Helper()
		for _, o := range s.nodes {
			s.eventually(o.name+" has compared", func() error {
				c := &o.comparing
				c.mu.Lock()
				defer c.mu.Unlock()
				if c.mine.Entry <= behind || c.mine.Sum == "" || (c.told == "") != (want == "") || !strings.Contains(c.told, want) {
					return fmt.Errorf("%+v %q", c.mine, c.told)
				}
				return nil
			})
		}
	}
	told(compared(), "")

	odd := s.followers()[0]
	plant := func(do func(tx kv.Tx) error) {
		t.Helper()
		if err := odd.writeOwn(do); err != nil {
			t.Fatal(err)
		}
	}
	lost, err := odd.Rows().Get([]byte("A/jansen"))
	if err != nil || lost == nil {
		t.Fatal(lost, err)
	}
	plant(func(tx kv.Tx) error { return tx.Delete([]byte("A/jansen")) })
	told(compared(), "node "+odd.name+" differs from the majority")
	if w := strings.Join(s.leader().Warnings(), " "); !strings.Contains(w, "cluster resync") {
		t.Errorf("an operator hears %q", w)
	}

	plant(func(tx kv.Tx) error { return tx.Set([]byte("A/jansen"), lost) })
	told(compared(), "")
}

// What a replica has its own way, the texts of mail and its own rows, makes no difference.
func TestADigestLooksAtWhatReplicasShare(t *testing.T) {
	w := newWorld(t)
	w.account("jansen", 1<<20)
	if _, err := w.mail(text(1, spool.ChunkBytes*2), "jansen"); err != nil {
		t.Fatal(err)
	}
	before, err := digestRows(t.Context(), w.node.Rows())
	if err != nil {
		t.Fatal(err)
	}
	set := func(key string) [32]byte {
		if err := w.node.writeOwn(func(tx kv.Tx) error { return tx.Set([]byte(key), []byte("x")) }); err != nil {
			t.Fatal(err)
		}
		sum, err := digestRows(t.Context(), w.node.Rows())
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
