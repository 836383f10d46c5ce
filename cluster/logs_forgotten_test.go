package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/spool"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// One of three was off while mail came, and has none of it. Another has, and comes back
// with a disk of before. Those two are a majority, and could elect one of them: all that
// mail would be gone, though the third is there and has it.
func TestANodeWithOldDataElectsNobodyWhoLacksWhatItHad(t *testing.T) {
	s := newSeveral(t, 3, nil)
	a := s.leader()
	s.account(a, "jansen")
	s.equal()
	two := s.followers()
	b, f := two[0], two[1]
	old := f.disk.CrashClone(vfs.CrashCloneCfg{})
	s.crash(b, 1)
	for i := range 20 {
		if _, err := a.mail(t.Context(), fmt.Sprint("letter ", i), "jansen"); err != nil {
			t.Fatal(err)
		}
	}
	s.crash(f, 2)
	f.disk = old

	release := a.slow.stalled() // it answers, and leads nobody
	defer release()
	go a.Barrier(t.Context())
	for a.IsLeader() && !a.stalled() {
		time.Sleep(10 * time.Millisecond)
	}
	for _, o := range []*one{b, f} {
		fresh := &one{name: o.name, address: o.address, disk: o.disk}
		h, opts := s.options(fresh)
		opts.recall = time.Minute
		n, err := Open(h, opts)
		if err != nil {
			t.Fatal(err)
		}
		fresh.Node, s.nodes[o.name] = n, fresh
	}
	b, f = s.nodes[b.name], s.nodes[f.name]
	s.eventually("it knows that its data is old", func() error {
		if why, now := f.Forgetful(); !now || !strings.Contains(why, "restarted with old data") {
			return fmt.Errorf("%q", why)
		}
		return nil
	})
	if why, _ := b.Forgetful(); why != "" {
		t.Errorf("one that was off is not one that has forgotten: %s", why)
	}
	for range 100 {
		if b.IsLeader() || f.IsLeader() {
			t.Fatal("a node leads that lacks mail")
		}
		time.Sleep(30 * time.Millisecond)
	}

	release()
	s.equal()
	if m := f.messages(t, "account/jansen"); m != 20 {
		t.Errorf("%d of 20 letters are there", m)
	}
	s.eventually("it says that it has all again", func() error {
		if why, now := f.Forgetful(); now || !strings.Contains(why, "recovered the missing entries from its peers") {
			return fmt.Errorf("%q", why)
		}
		return nil
	})
}

func (o *one) messages(t *testing.T, queue string) int {
	q, _, err := o.Spool().Queue(spool.QueueName(queue))
	if err != nil {
		t.Fatal(err)
	}
	return int(q.Messages)
}

func TestWhatIsKnownOfAnothersLog(t *testing.T) {
	w := witness{nodes: map[string]seen{}}
	first, second := []byte("key"), []byte("another key")
	expect := func(what string, term uint64, want standing) {
		t.Helper()
		if got := w.nodes["n"].owes(term); got != want {
			t.Errorf("%s: it must have %v, got %v", what, want, got)
		}
	}
	w.note("n", first, 3, standing{10, 3}, 8)
	expect("the leader counts on it", 3, standing{10, 3})
	expect("nobody agreed on that, and its term is over", 4, standing{})
	w.note("n", first, 3, standing{12, 3}, 11)
	expect("what was agreed on stays", 4, standing{10, 3})
	w.note("n", first, 5, standing{11, 5}, 11)
	expect("a later leader has cut off the rest", 5, standing{11, 5})
	w.note("n", first, 3, standing{99, 3}, 99)
	expect("a late answer to one that leads no more", 6, standing{11, 5})
	w.learn(testimony{Nodes: map[string]seen{"n": {Key: first, In: 6, Kept: standing{20, 6}}}}, func(string) []byte { return first })
	expect("others know more", 7, standing{20, 6})
	w.note("n", second, 7, standing{1, 1}, 1)
	expect("a new node that has the name of an old one", 8, standing{1, 1})
	w.learn(testimony{Nodes: map[string]seen{"n": {Key: first, In: 6, Kept: standing{20, 6}}}}, func(string) []byte { return second })
	expect("and others tell of the old one", 8, standing{1, 1})
}
