package filter

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/filter/learned"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// cluster is one of a single node: it applies at once what it is told.
type cluster struct {
	t  *testing.T
	db *kv.Store

	mu   sync.Mutex // guards the rest
	told []learned.Learn
	at   []time.Time
	fail error
}

// commands is how many were applied.
func (c *cluster) commands() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.told)
}

func (c *cluster) attempts() []time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.at
}

func (c *cluster) fails(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fail = err
}

func newCluster(t *testing.T) *cluster {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	return &cluster{t: t, db: db}
}

func now() mail.Time { return mail.At(time.Now()) }

func everybody(mail.Login, mail.Domain) (bool, error) { return true, nil }

func (c *cluster) apply(do func(kv.Tx) error) error {
	tx := c.db.Begin()
	if err := do(tx); err != nil {
		return errors.Join(err, tx.Discard())
	}
	return tx.Commit()
}

// ProposeCommand implements command.Proposer.
func (c *cluster) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case learned.Learn:
		return nil, c.Learn(ctx, cmd)
	case learned.Expire:
		return c.ExpireMemory(ctx, cmd)
	}
	return nil, req.Unsupported()
}

// Learn implements Learner.
func (c *cluster) Learn(_ context.Context, l learned.Learn) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.at = append(c.at, time.Now())
	if c.fail != nil {
		return c.fail
	}
	c.told = append(c.told, l)
	return c.apply(func(tx kv.Tx) error { return l.Apply(tx, now(), everybody) })
}

// ExpireMemory implements Forgetter.
func (c *cluster) ExpireMemory(_ context.Context, e learned.Expire) (n int, err error) {
	err = c.apply(func(tx kv.Tx) error { n, err = e.Apply(tx, now()); return err })
	return n, err
}

func (c *cluster) notebook() *Notebook {
	return NewNotebook(learned.Reader{R: c.db}, c, now, slog.New(slog.DiscardHandler), metric.New())
}

// day lets a test live with a node's notebook.
func day(t *testing.T, story func(*cluster, *Notebook)) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		n := c.notebook()
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- n.Run(ctx) }()
		story(c, n)
		cancel()
		if err := errors.Join(<-done, c.db.Close()); err != nil {
			t.Error(err)
		}
	})
}

func (c *cluster) greets(n *Notebook, who learned.Who) learned.Greeting {
	c.t.Helper()
	g, err := n.Greylist("jansen", who)
	if err != nil {
		c.t.Fatal(err)
	}
	return g
}

func TestAllNodesHearOfASecondAtOnce(t *testing.T) {
	day(t, func(c *cluster, n *Notebook) {
		began := time.Now()
		for i := range 100 {
			c.greets(n, learned.Who(fmt.Sprintf("192.0.%d.0/24", i)))
			time.Sleep(25 * time.Millisecond)
		}
		time.Sleep(time.Hour)
		if c.commands() != 3 {
			t.Errorf("%d commands in two and a half seconds", c.commands())
		}
		if d := c.attempts()[0].Sub(began); d != time.Second {
			t.Errorf("the first came after %v", d)
		}
		if s, err := (learned.Reader{R: c.db}).Sizes(); err != nil || s.Met != 100 {
			t.Error(s, err)
		}
		synctest.Wait()
		if n.page.size() != 0 {
			t.Errorf("%d observations are kept for ever", n.page.size())
		}
	})
}

func TestASenderPassesAlsoWhileNobodyCanBeTold(t *testing.T) {
	day(t, func(c *cluster, n *Notebook) {
		c.fails(mail.Fail(mail.Unavailable, "no leader"))
		first := now()
		if g := c.greets(n, "bank.example"); g.Pass {
			t.Error("a stranger passes")
		}
		time.Sleep(6 * time.Minute)
		if g := c.greets(n, "bank.example"); !g.Pass || g.Met.First != first {
			t.Errorf("%+v", g)
		}
		if g, err := n.Greylist("devries", "bank.example"); err != nil || !g.Pass {
			t.Errorf("a domain that passed is not known to others: %+v %v", g, err)
		}
		if len(c.attempts()) > 20 {
			t.Errorf("%d attempts to tell in six minutes without a leader", len(c.attempts()))
		}
		c.fails(nil)
		time.Sleep(2 * time.Minute)
		if m, err := (learned.Reader{R: c.db}).Met("other", "bank.example", now()); err != nil || m.First != first || m.Passed == 0 {
			t.Errorf("%+v %v", m, err)
		}
	})
}

func TestWhoCannotBeRememberedIsNotDelayed(t *testing.T) {
	day(t, func(c *cluster, n *Notebook) {
		c.fails(mail.Fail(mail.Unavailable, "no leader"))
		delayed := 0
		for i := range maxPage + 10 {
			if !c.greets(n, learned.Who(fmt.Sprintf("%d.%d.0/24", i/256, i%256))).Pass {
				delayed++
			}
		}
		if delayed != maxPage {
			t.Errorf("%d of %d are delayed; %d can be remembered", delayed, maxPage+10, maxPage)
		}
	})
}

func TestWhatAServerSaidIsToldOnce(t *testing.T) {
	day(t, func(c *cluster, n *Notebook) {
		hear := func(s learned.Standing) {
			t.Helper()
			if err := n.Heard("jansen", "Piet@jansen.example", s, "550 5.1.1 who?"); err != nil {
				t.Fatal(err)
			}
		}
		hear(learned.Unknown)
		if r, err := n.Recipient("jansen", "piet@jansen.example"); err != nil || r.Standing() != learned.Unknown {
			t.Errorf("not known here at once: %+v %v", r, err)
		}
		time.Sleep(time.Minute)
		hear(learned.Known) // somebody has made his mailbox
		for range 200 {
			time.Sleep(time.Minute)
			hear(learned.Known)
		}
		if c.commands() != 2 {
			t.Errorf("%d commands for two things to know", c.commands())
		}
		if r, err := n.Recipient("jansen", "piet@jansen.example"); err != nil || r.Standing() != learned.Known {
			t.Errorf("%+v %v", r, err)
		}
		if err := n.Shown("jansen", "jansen.example", learned.TakesAll, ""); err != nil {
			t.Fatal(err)
		}
		if r, _ := n.Recipient("jansen", "piet@jansen.example"); r.Domain.Server.Habit != learned.TakesAll {
			t.Errorf("%+v", r)
		}
	})
}

func TestHonestClientsAreNobodysBusiness(t *testing.T) {
	day(t, func(c *cluster, n *Notebook) {
		client := netip.MustParseAddr("192.0.2.1")
		harvests := func() bool {
			is, _, err := n.Harvests(client, "jansen", "jansen.example")
			if err != nil {
				t.Fatal(err)
			}
			return is
		}
		for range 20 {
			n.Tried(client, "jansen", "jansen.example", true)
			time.Sleep(time.Second)
		}
		if c.commands() != 0 || harvests() {
			t.Errorf("%d commands about known recipients", c.commands())
		}
		for range learned.HarvestNetwork {
			n.Tried(client, "jansen", "jansen.example", false)
		}
		if harvests() {
			t.Error("one in three is too many")
		}
		for range learned.HarvestNetwork {
			n.Tried(client, "jansen", "jansen.example", false)
		}
		if !harvests() {
			t.Error("half are not too many")
		}
		time.Sleep(2 * time.Second)
		other := c.notebook() // of another node
		if is, _, err := other.Harvests(client, "jansen", "jansen.example"); err != nil || !is {
			t.Error("nobody else knows", err)
		}
		if !harvests() || c.commands() != 1 {
			t.Errorf("told %d times", c.commands())
		}
		time.Sleep(2 * learned.HarvestWindow)
		if harvests() {
			t.Error("held for ever")
		}
	})
}

// Of all who come once only so many are remembered, and a large server's good name is not forgotten
// for them.
func TestAFloodOfNetworksIsCountedInBoundedMemory(t *testing.T) {
	p := newPage()
	at := func(i int) triedKey { return triedKey{of: fmt.Sprint(i)} }
	for range 100 {
		p.count(now(), at(-1), true)
	}
	for i := range 5 * maxPageHost {
		p.count(now(), at(i), true)
	}
	if len(p.tried) > maxPageHost || p.tried[at(-1)].Known != 100 {
		t.Errorf("%d are remembered, and of a large server %+v", len(p.tried), p.tried[at(-1)])
	}
	for i := range 2 * maxPageHost {
		p.count(now(), at(i), false)
	}
	if len(p.tried) > maxPageHost {
		t.Errorf("%d harvesters are remembered", len(p.tried))
	}
}

func TestTaughtWordsAreKnownAtOnceAndCopiesAreBounded(t *testing.T) {
	day(t, func(c *cluster, n *Notebook) {
		lessons := []learned.Taught{{Login: "jansen", Marks: []uint64{7}, Spam: true}, {Login: "jansen", Marks: []uint64{7, 8}, Spam: true}, {Login: "jansen", Marks: []uint64{8}}}
		for _, l := range lessons {
			if err := n.Teach(t.Context(), l); err != nil {
				t.Fatal(err)
			}
		}
		tally := func(login mail.Login, features ...uint64) (said string) {
			t.Helper()
			tallies, err := n.Tallies(login, features)
			if err != nil {
				t.Fatal(err)
			}
			for i, y := range tallies {
				said += fmt.Sprint(i, ":", y.Spam, "/", y.Ham, " ")
			}
			return said
		}
		if got := tally("jansen", 8, 9, 7); got != "0:1/1 1:0/0 2:2/0 " {
			t.Error(got)
		}
		if got := tally("", 7); got != "" {
			t.Error("the provider has taught nothing", got)
		}
		b := n.library.books["jansen"]
		n.library.grown("jansen", b, maxLibrary)
		n.library.grown("devries", n.library.take("devries"), 10)
		if n.library.books["jansen"] != nil || n.library.books["devries"] == nil {
			t.Error("the copy that was not asked for did not leave")
		}
		if got := tally("jansen", 8); got != "0:1/1 " {
			t.Error(got)
		}
		if err := n.Teach(t.Context(), learned.Taught{Login: "jansen", Marks: []uint64{7, 8}, Spam: true, Back: true}); err != nil {
			t.Fatal(err)
		}
		if got := tally("jansen", 8, 7); got != "0:0/1 1:1/0 " {
			t.Error("a lesson was not taken back:", got)
		}
	})
}

func TestATidyHouseProposesNothing(t *testing.T) {
	day(t, func(c *cluster, n *Notebook) {
		for i := range 3000 {
			c.greets(n, learned.Who(fmt.Sprintf("%d.%d.0/24", i/256, i%256)))
		}
		time.Sleep(time.Minute)
		asked := 0
		tidier := Tidier{Rows: learned.Reader{R: c.db}, Now: now, To: forgets(func(e learned.Expire) (int, error) {
			asked++
			return c.ExpireMemory(t.Context(), e)
		})}
		tidy := func() {
			t.Helper()
			if err := tidier.Tidy(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if tidy(); asked != 0 {
			t.Errorf("%d commands, and nothing was due", asked)
		}
		time.Sleep(learned.GreylistRetry)
		tidy()
		if s, _ := (learned.Reader{R: c.db}).Sizes(); s.Met != 0 || asked != 3 {
			t.Errorf("%d senders are left after %d commands", s.Met, asked)
		}
	})
}

type forgets func(learned.Expire) (int, error)

// ProposeCommand implements command.Proposer.
func (f forgets) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case learned.Expire:
		return f.ExpireMemory(ctx, cmd)
	}
	return nil, req.Unsupported()
}

func (f forgets) ExpireMemory(_ context.Context, e learned.Expire) (int, error) { return f(e) }
