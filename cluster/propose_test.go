package cluster

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/goleak"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// slowFS blocks syncs of log segments while it is stalled. In simulated time, a test must neither fill a segment of
// a slow or stalled disk nor close a stalled node, because both wait for the log's mutex.
type slowFS struct {
	host.FS
	mu       sync.Mutex // guards the fields below
	gate     chan struct{}
	syncTime time.Duration
}

// setSyncTime sets how long each sync takes.
func (s *slowFS) setSyncTime(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.syncTime = d
}

// stall blocks syncs until release is called.
func (s *slowFS) stall() (release func()) {
	c := make(chan struct{})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.gate = c
	return sync.OnceFunc(func() {
		s.mu.Lock()
		s.gate = nil
		s.mu.Unlock()
		close(c)
	})
}

func (s *slowFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	file, err := s.FS.OpenReadWrite(name, c, o...)
	if err != nil || !strings.HasSuffix(name, raftlog.Suffix) {
		return file, err
	}
	return &slowFile{file, s}, nil
}

type slowFile struct {
	vfs.File
	fs *slowFS
}

func (f *slowFile) SyncData() error {
	f.fs.mu.Lock()
	c, syncTime := f.fs.gate, f.fs.syncTime
	f.fs.mu.Unlock()
	time.Sleep(syncTime)
	if c != nil {
		<-c
	}
	return f.File.SyncData()
}

// restartWith restarts the node with a modified host and options.
func (fx *fixture) restartWith(change func(*host.Host, *Options)) {
	fx.t.Helper()
	fx.node.Close()
	h, o := fx.options(false)
	change(&h, &o)
	n, err := fx.openNode(h, o)
	if err != nil {
		fx.t.Fatal(err)
	}
	if err := n.WaitReady(fx.t.Context()); err != nil {
		fx.t.Fatal(err)
	}
	fx.node = n
}

func TestAProposalThatWaitsTooLongIsUnavailable(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	synctest.Test(t, func(t *testing.T) {
		fx := newFixture(t)
		fx.addAccount("jansen", 1<<20)
		disk := &slowFS{}
		fx.restartWith(func(h *host.Host, o *Options) { disk.FS, h.FS = h.FS, disk; o.ApplyTimeout = 3 * time.Second })
		release := disk.stall()
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		defer cancel()
		if _, err := fx.node.Claim(ctx, spool.Claim{Queue: "account/jansen"}); mail.KindOf(err) != mail.Unavailable || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the caller's time is over: %v, want unavailable", err)
		}
		if _, err := fx.sendMail("perhaps", "jansen"); mail.KindOf(err) != mail.Unavailable {
			t.Errorf("the node's time is over: %v, want unavailable", err)
		}
		release()
		if _, err := fx.sendMail("surely", "jansen"); err != nil {
			t.Errorf("the disk is back: %v", err)
		}
		if u, _ := fx.node.Quota().Usage("jansen"); u.Messages != 1 && u.Messages != 2 {
			t.Errorf("%d messages are kept; one is sure, one is open", u.Messages)
		}
		if err := fx.node.Close(); err != nil {
			t.Error(err)
		}
	})
}

// queueBehindStalledWrite calls send, which proposes a command in another goroutine, 1+queued times. It returns when
// the first command is being written to the stalled disk and the others are queued.
func (fx *fixture) queueBehindStalledWrite(queued int, send func()) {
	send()
	for !fx.node.logs.Writing.HasRunFor(0) {
		time.Sleep(time.Millisecond)
	}
	for range queued {
		send()
	}
	for start := time.Now(); len(fx.node.proposer.proposals) < queued; time.Sleep(time.Millisecond) {
		if time.Since(start) > time.Minute {
			fx.t.Fatalf("%d of %d commands are queued", len(fx.node.proposer.proposals), queued)
		}
	}
}

func TestWaitingProposalsShareNextBatch(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fx := newFixture(t)
		fx.addAccount("jansen", 1<<20)
		disk := &slowFS{}
		fx.restartWith(func(h *host.Host, o *Options) { disk.FS, h.FS = h.FS, disk; o.ApplyTimeout = time.Hour })
		before := fx.node.progress().applied
		release := disk.stall()
		defer release()
		var senders sync.WaitGroup
		send := func() {
			senders.Go(func() {
				if _, err := fx.sendMail("x", "jansen"); err != nil {
					t.Error(err)
				}
			})
		}
		fx.queueBehindStalledWrite(20, send)
		release()
		senders.Wait()
		if entries := fx.node.progress().applied - before; entries != 2 {
			t.Errorf("21 messages took %d entries, want 2: the first, and all that came meanwhile", entries)
		}
	})
}

func TestCloseFailsPendingProposals(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	disk := &slowFS{}
	fx.restartWith(func(h *host.Host, o *Options) { disk.FS, h.FS = h.FS, disk; o.ApplyTimeout = time.Hour })
	release := disk.stall()
	var waiting sync.WaitGroup
	errs := make(chan error, 100)
	fx.queueBehindStalledWrite(cap(errs)-1, func() {
		waiting.Go(func() {
			_, err := fx.sendMail("x", "jansen")
			errs <- err
		})
	})
	closed := make(chan error)
	go func() { closed <- fx.node.Close() }()
	all := make(chan struct{})
	go func() { waiting.Wait(); close(errs); close(all) }()
	select {
	case <-all: // although the disk is still stalled
	case <-time.After(time.Minute):
		t.Error("closing left proposals waiting")
		release()
	}
	for err := range errs {
		if mail.KindOf(err) != mail.Unavailable {
			t.Errorf("the waiting caller got %v, want unavailable", err)
		}
	}
	release()
	if err := <-closed; err != nil {
		t.Errorf("close: %v", err)
	}
	if _, err := fx.sendMail("late", "jansen"); mail.KindOf(err) != mail.Unavailable {
		t.Errorf("a closed node answers %v, want unavailable", err)
	}
}

func TestStateIsReadableWhenEffectArrives(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	var mu sync.Mutex
	var node *Node
	seen := map[int64]bool{}
	fx.restartWith(func(_ *host.Host, o *Options) {
		o.OnEffects = func(effects []spool.Effect) {
			mu.Lock()
			defer mu.Unlock()
			for _, e := range effects {
				q, ok, err := node.Spool().Queue(e.Queue)
				if e.Kind != spool.EffectDue || err != nil || !ok || q.Next == 0 {
					t.Errorf("effect %+v came before its rows: %+v, %v", e, q, err)
				}
				seen[q.Messages] = true
			}
		}
	})
	mu.Lock()
	node = fx.node
	mu.Unlock()
	for range 5 {
		if _, err := fx.sendMail("x", "jansen"); err != nil {
			t.Fatal(err)
		}
	}
	mu.Lock()
	if len(seen) != 5 {
		t.Errorf("effects showed queues of %v messages, want 1 to 5", seen)
	}
	mu.Unlock()
	fx.node.Close()
}

// Every command in the log must be decodable, because it would be replayed at every start.
func TestACommandThatIsTooLargeDoesNotReachTheLog(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	act := spool.Act{Action: spool.ActRetry, By: "op"}
	for i := range 1 << 18 {
		act.Items = append(act.Items, spool.Item{Queue: "account/jansen", ID: mail.ID(i)})
	}
	if _, err := fx.node.Act(t.Context(), act); mail.KindOf(err) != mail.Invalid {
		t.Errorf("an action on %d messages: %v, want invalid", len(act.Items), err)
	}
	aliases := directory.Account{Login: "aliases", Aliases: make([]string, 1<<18)}
	if _, err := command.Propose(t.Context(), fx.node, directory.PutAccounts{Items: []directory.PutAccount{{Account: aliases}}}); mail.KindOf(err) == mail.Other {
		t.Errorf("an account with %d aliases: %v", len(aliases.Aliases), err)
	}
	if err := fx.node.Failed(); err != nil {
		t.Errorf("the node failed: %v", err)
	}
	fx.node.Close()
	fx.start(false)
	fx.node.Close()
}

// The audit log must show the filter that selected the messages, not just their number.
func TestTheAuditSaysHowMessagesWereChosen(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	if _, err := fx.sendMail("x", "jansen"); err != nil {
		t.Fatal(err)
	}
	act := spool.Act{Action: spool.ActHold, By: "op", Filter: "sender=@spam.example"}
	var err error
	for m := range fx.node.Spool().AllMessages(spool.Item{}, &err) {
		act.Items = append(act.Items, spool.Item{Queue: m.Queue, ID: m.ID})
	}
	if _, aerr := fx.node.Act(t.Context(), act); aerr != nil || err != nil {
		t.Fatal(aerr, err)
	}
	found := false
	for r := range fx.node.Directory().Audit(0, &err) {
		found = found || r.Action == "queue hold" && r.Object == "1 messages of sender=@spam.example"
	}
	if !found || err != nil {
		t.Errorf("no record names the filter (%v)", err)
	}
	fx.node.Close()
}

// A remote server's reply text can be in any encoding.
func TestLatin1ReplyTextDoesNotStopNode(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	if _, err := fx.sendMail("x", "jansen"); err != nil {
		t.Fatal(err)
	}
	if _, err := fx.node.Claim(t.Context(), spool.Claim{Queue: "account/jansen", Session: 1, Until: mail.At(time.Now().Add(time.Hour))}); err != nil {
		t.Fatal(err)
	}
	if _, err := fx.node.Finish(t.Context(), spool.Finish{Queue: "account/jansen", Session: 1, Outcome: spool.OutcomeFailed, Reason: "bo\xeete pleine"}); err != nil {
		t.Fatal(err)
	}
	fx.crash(1)
	fx.start(false)
	if q, _, err := fx.node.Spool().Queue("account/jansen"); err != nil || q.LastReason != "bo\xeete pleine" {
		t.Errorf("the words are %q, %v", q.LastReason, err)
	}
	fx.node.Close()
}
