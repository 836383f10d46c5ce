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

	"bsmtpd/filter/classifier"
	"bsmtpd/filter/learned"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// fakeCluster is a single-node cluster that applies each command immediately.
type fakeCluster struct {
	t  *testing.T
	db *kv.Store

	mu           sync.Mutex // guards the fields below
	applied      []learned.Learn
	attemptTimes []time.Time
	err          error
}

// commandCount returns the number of applied Learn commands.
func (c *fakeCluster) commandCount() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.applied)
}

func (c *fakeCluster) attempts() []time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.attemptTimes
}

func (c *fakeCluster) setError(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.err = err
}

func newFakeCluster(t *testing.T) *fakeCluster {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	return &fakeCluster{t: t, db: db}
}

func now() mail.Time { return mail.At(time.Now()) }

func alwaysOwned(mail.Login, mail.Domain) (bool, error) { return true, nil }

func (c *fakeCluster) apply(do func(kv.Tx) error) error {
	tx := c.db.Begin()
	if err := do(tx); err != nil {
		return errors.Join(err, tx.Discard())
	}
	return tx.Commit()
}

// ProposeCommand implements command.Proposer.
func (c *fakeCluster) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case learned.Learn:
		return nil, c.Learn(ctx, cmd)
	case learned.Expire:
		return c.Expire(ctx, cmd)
	}
	return nil, req.Unsupported()
}

// Learn applies a learned.Learn command, or fails with c.err.
func (c *fakeCluster) Learn(_ context.Context, l learned.Learn) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.attemptTimes = append(c.attemptTimes, time.Now())
	if c.err != nil {
		return c.err
	}
	c.applied = append(c.applied, l)
	return c.apply(func(tx kv.Tx) error { return l.Apply(tx, now(), alwaysOwned) })
}

// Expire applies a learned.Expire command.
func (c *fakeCluster) Expire(_ context.Context, e learned.Expire) (count int, err error) {
	err = c.apply(func(tx kv.Tx) error { count, err = e.Apply(tx, now()); return err })
	return count, err
}

func (c *fakeCluster) newRecorder() *Recorder {
	return NewRecorder(learned.Reader{R: c.db}, c, now, slog.New(slog.DiscardHandler), metric.New())
}

// withRecorder runs test in a synctest bubble with a running Recorder.
func withRecorder(t *testing.T, test func(*fakeCluster, *Recorder)) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t)
		rec := c.newRecorder()
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- rec.Run(ctx) }()
		test(c, rec)
		cancel()
		if err := errors.Join(<-done, c.db.Close()); err != nil {
			t.Error(err)
		}
	})
}

func (c *fakeCluster) greylist(rec *Recorder, sender learned.SenderKey) learned.GreylistResult {
	c.t.Helper()
	g, err := rec.Greylist("jansen", sender)
	if err != nil {
		c.t.Fatal(err)
	}
	return g
}

func TestObservationsAreBatchedPerSecond(t *testing.T) {
	withRecorder(t, func(c *fakeCluster, rec *Recorder) {
		start := time.Now()
		for i := range 100 {
			c.greylist(rec, learned.SenderKey(fmt.Sprintf("192.0.%d.0/24", i)))
			time.Sleep(25 * time.Millisecond)
		}
		time.Sleep(time.Hour)
		if c.commandCount() != 3 {
			t.Errorf("%d commands in two and a half seconds", c.commandCount())
		}
		if d := c.attempts()[0].Sub(start); d != time.Second {
			t.Errorf("the first came after %v", d)
		}
		if s, err := (learned.Reader{R: c.db}).Sizes(); err != nil || s.Greylist != 100 {
			t.Error(s, err)
		}
		synctest.Wait()
		if rec.pending.size() != 0 {
			t.Errorf("%d observations are kept for ever", rec.pending.size())
		}
	})
}

func TestGreylistingWorksWithoutLeader(t *testing.T) {
	withRecorder(t, func(c *fakeCluster, rec *Recorder) {
		c.setError(mail.Fail(mail.Unavailable, "no leader"))
		first := now()
		if g := c.greylist(rec, "bank.example"); g.Pass {
			t.Error("an unknown sender passed greylisting")
		}
		time.Sleep(6 * time.Minute)
		if g := c.greylist(rec, "bank.example"); !g.Pass || g.Entry.FirstSeen != first {
			t.Errorf("%+v", g)
		}
		if g, err := rec.Greylist("devries", "bank.example"); err != nil || !g.Pass {
			t.Errorf("a domain that passed is not known to others: %+v %v", g, err)
		}
		if len(c.attempts()) > 20 {
			t.Errorf("%d commit attempts in six minutes without a leader", len(c.attempts()))
		}
		c.setError(nil)
		time.Sleep(2 * time.Minute)
		if m, err := (learned.Reader{R: c.db}).GreylistEntry("other", "bank.example", now()); err != nil || m.FirstSeen != first || m.PassedAt == 0 {
			t.Errorf("%+v %v", m, err)
		}
	})
}

func TestSenderThatCannotBeRecordedIsNotGreylisted(t *testing.T) {
	withRecorder(t, func(c *fakeCluster, rec *Recorder) {
		c.setError(mail.Fail(mail.Unavailable, "no leader"))
		delayed := 0
		for i := range maxPending + 10 {
			if !c.greylist(rec, learned.SenderKey(fmt.Sprintf("%d.%d.0/24", i/256, i%256))).Pass {
				delayed++
			}
		}
		if delayed != maxPending {
			t.Errorf("%d of %d are delayed; %d can be remembered", delayed, maxPending+10, maxPending)
		}
	})
}

func TestVerificationResultIsReplicatedOnce(t *testing.T) {
	withRecorder(t, func(c *fakeCluster, rec *Recorder) {
		record := func(s learned.Status) {
			t.Helper()
			if err := rec.RecordRecipient("jansen", "Piet@jansen.example", s, "550 5.1.1 who?"); err != nil {
				t.Fatal(err)
			}
		}
		record(learned.Unknown)
		if r, err := rec.Recipient("jansen", "piet@jansen.example"); err != nil || r.Status() != learned.Unknown {
			t.Errorf("not known here at once: %+v %v", r, err)
		}
		time.Sleep(time.Minute)
		record(learned.Known) // the mailbox has been created
		for range 200 {
			time.Sleep(time.Minute)
			record(learned.Known)
		}
		if c.commandCount() != 2 {
			t.Errorf("%d commands for two things to know", c.commandCount())
		}
		if r, err := rec.Recipient("jansen", "piet@jansen.example"); err != nil || r.Status() != learned.Known {
			t.Errorf("%+v %v", r, err)
		}
		if err := rec.RecordServer("jansen", "jansen.example", learned.CatchAll, ""); err != nil {
			t.Fatal(err)
		}
		if r, _ := rec.Recipient("jansen", "piet@jansen.example"); r.Domain.Server.Behavior != learned.CatchAll {
			t.Errorf("%+v", r)
		}
	})
}

func TestKnownRecipientCountsAreNotReplicated(t *testing.T) {
	withRecorder(t, func(c *fakeCluster, rec *Recorder) {
		client := netip.MustParseAddr("192.0.2.1")
		isHarvesting := func() bool {
			detected, _, err := rec.DetectHarvest(client, "jansen", "jansen.example")
			if err != nil {
				t.Fatal(err)
			}
			return detected
		}
		for range 20 {
			rec.CountRecipient(client, "jansen", "jansen.example", true)
			time.Sleep(time.Second)
		}
		if c.commandCount() != 0 || isHarvesting() {
			t.Errorf("%d commands about known recipients", c.commandCount())
		}
		for range learned.HarvestNetworkThreshold {
			rec.CountRecipient(client, "jansen", "jansen.example", false)
		}
		if isHarvesting() {
			t.Error("one in three is too many")
		}
		for range learned.HarvestNetworkThreshold {
			rec.CountRecipient(client, "jansen", "jansen.example", false)
		}
		if !isHarvesting() {
			t.Error("half are not too many")
		}
		time.Sleep(2 * time.Second)
		other := c.newRecorder() // as on another node
		if detected, _, err := other.DetectHarvest(client, "jansen", "jansen.example"); err != nil || !detected {
			t.Error("another node did not detect the harvesting:", err)
		}
		if !isHarvesting() || c.commandCount() != 1 {
			t.Errorf("want harvesting to be detected with one command; got %d commands", c.commandCount())
		}
		time.Sleep(2 * learned.HarvestWindow)
		if isHarvesting() {
			t.Error("held for ever")
		}
	})
}

// The number of counters is bounded, and one-time clients do not evict the counts of a busy legitimate server.
func TestAFloodOfNetworksIsCountedInBoundedMemory(t *testing.T) {
	p := newObservations()
	key := func(i int) counterKey { return counterKey{scope: fmt.Sprint(i)} }
	for range 100 {
		p.count(now(), key(-1), true)
	}
	for i := range 5 * maxRcptCounters {
		p.count(now(), key(i), true)
	}
	if len(p.counters) > maxRcptCounters || p.counters[key(-1)].Known != 100 {
		t.Errorf("%d are remembered, and of a large server %+v", len(p.counters), p.counters[key(-1)])
	}
	for i := range 2 * maxRcptCounters {
		p.count(now(), key(i), false)
	}
	if len(p.counters) > maxRcptCounters {
		t.Errorf("%d harvesters are remembered", len(p.counters))
	}
}

func TestTokenCacheIsCurrentAndBounded(t *testing.T) {
	withRecorder(t, func(c *fakeCluster, rec *Recorder) {
		samples := []learned.Sample{{Login: "jansen", Tokens: []uint64{7}, Spam: true}, {Login: "jansen", Tokens: []uint64{7, 8}, Spam: true}, {Login: "jansen", Tokens: []uint64{8}}}
		for _, l := range samples {
			if err := rec.Train(t.Context(), l); err != nil {
				t.Fatal(err)
			}
		}
		formatCounts := func(login mail.Login, features ...uint64) (out string) {
			t.Helper()
			store, counts := rec.trainingOf(login), make([]classifier.Count, len(features))
			if store == nil {
				return ""
			}
			store.Counts(features, counts)
			for i, y := range counts {
				out += fmt.Sprint(i, ":", y.Spam, "/", y.Ham, " ")
			}
			return out
		}
		if got := formatCounts("jansen", 8, 9, 7); got != "0:1/1 1:0/0 2:2/0 " {
			t.Error(got)
		}
		if got := formatCounts("", 7); got != "" {
			t.Error("the provider trained nothing, but has token counts:", got)
		}
		b := rec.tokens.entries["jansen"]
		rec.tokens.resize("jansen", b, maxTokenCacheBytes)
		rec.tokens.resize("devries", rec.tokens.get("devries"), 10)
		if rec.tokens.entries["jansen"] != nil || rec.tokens.entries["devries"] == nil {
			t.Error("the copy that was not asked for did not leave")
		}
		if got := formatCounts("jansen", 8); got != "0:1/1 " {
			t.Error(got)
		}
		if err := rec.Train(t.Context(), learned.Sample{Login: "jansen", Tokens: []uint64{7, 8}, Spam: true, Undo: true}); err != nil {
			t.Fatal(err)
		}
		if got := formatCounts("jansen", 8, 7); got != "0:0/1 1:1/0 " {
			t.Error("a training sample was not untrained:", got)
		}
	})
}

func TestPrunerProposesOnlyExpiredRecords(t *testing.T) {
	withRecorder(t, func(c *fakeCluster, rec *Recorder) {
		for i := range 3000 {
			c.greylist(rec, learned.SenderKey(fmt.Sprintf("%d.%d.0/24", i/256, i%256)))
		}
		time.Sleep(time.Minute)
		proposals := 0
		pruner := Pruner{State: learned.Reader{R: c.db}, Now: now, Proposer: expireFunc(func(e learned.Expire) (int, error) {
			proposals++
			return c.Expire(t.Context(), e)
		})}
		prune := func() {
			t.Helper()
			if err := pruner.Prune(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if prune(); proposals != 0 {
			t.Errorf("%d commands, and nothing was due", proposals)
		}
		time.Sleep(learned.GreylistRetryWindow)
		prune()
		if s, _ := (learned.Reader{R: c.db}).Sizes(); s.Greylist != 0 || proposals != 3 {
			t.Errorf("%d senders are left after %d commands", s.Greylist, proposals)
		}
	})
}

type expireFunc func(learned.Expire) (int, error)

// ProposeCommand implements command.Proposer.
func (f expireFunc) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case learned.Expire:
		return f.Expire(ctx, cmd)
	}
	return nil, req.Unsupported()
}

func (f expireFunc) Expire(_ context.Context, e learned.Expire) (int, error) { return f(e) }
