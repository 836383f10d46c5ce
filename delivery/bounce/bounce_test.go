package bounce

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// fixture is a Server with an in-memory spool.
type fixture struct {
	t      *testing.T
	server *Service

	mu        sync.Mutex
	pending   []spool.PendingDSN
	sent      []sentDSN
	discarded []spool.DiscardDSN
	withheld  []spool.DSNKey
	faults
	destinations map[mail.Address]directory.Destination
	forwards     map[mail.Address]*relay.Expansion
	seq          uint64 // last sequence number assigned by addFailure
	log          bytes.Buffer
}

// faults holds the injected failures. The maps are keyed by sender.
type faults struct {
	enqueueErr map[mail.Address]error
	refusals   map[mail.Address]spool.Refusal
	resolveErr map[mail.Address]error
	openBody   func() (io.ReadCloser, error)
}

type sentDSN struct {
	at    time.Time
	queue spool.QueueName
	cmd   spool.Enqueue
	body  string
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, destinations: map[mail.Address]directory.Destination{}, enqueueErr: map[mail.Address]error{},
		refusals: map[mail.Address]spool.Refusal{}, resolveErr: map[mail.Address]error{}}
	log := slog.New(slog.NewTextHandler(&f.log, nil))
	f.server = New(Config{Locale: "en", MaxOriginalSize: 50 << 10, Parallel: 4}, Deps{Hostname: "mx.example.net", RemoteBodies: localBodies{},
		Host:     host.Host{Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }},
		Protocol: func() (int, error) { return spool.WithholdVersion, nil }, IsSenderForged: isForgedByName,
		Sign:      func(context.Context, []byte) string { return "" },
		Usage:     func(mail.Login) (spool.UsageBreakdown, error) { return spool.UsageBreakdown{}, errors.ErrUnsupported },
		FollowsMX: func(context.Context, mail.Login, *recipient.Result) bool { return false },
		Spool:     f, Queue: f, Resolver: f, FormerMailbox: noFormerMailbox, Admit: f.admit, Metrics: metric.New(), Log: log, MailLog: metric.NewMailLog(log)})
	return f
}

func noFormerMailbox(mail.Address, directory.Destination, mail.Time) (*directory.Account, bool, error) {
	return nil, false, nil
}

// admit fails while enqueueErr has an error for "*", which stands for all mail.
func (f *fixture) admit() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.enqueueErr["*"]
}

// AddPending adds a pending DSN for a sender and wakes the server.
func (f *fixture) AddPending(from mail.Address) {
	f.mu.Lock()
	dsn := pendingDSN(func(dsn *spool.PendingDSN) { dsn.From, dsn.Created = from, mail.At(time.Now()) })
	dsn.Key.Seq = uint64(len(f.pending) + len(f.sent) + len(f.discarded) + 1)
	f.pending = append(f.pending, dsn)
	f.mu.Unlock()
	f.server.Wake()
}

func (f *fixture) NumPending() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.pending)
}

func (f *fixture) removePending(k spool.DSNKey) error {
	for i, r := range f.pending {
		if r.Key == k {
			f.pending = append(f.pending[:i:i], f.pending[i+1:]...)
			return nil
		}
	}
	return mail.Fail(mail.NotFound, "not owed any more")
}

func (f *fixture) PendingDSNs(after spool.DSNKey, limit int) ([]spool.PendingDSN, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var out []spool.PendingDSN
	for _, r := range f.pending {
		if r.Key.Seq > after.Seq && len(out) < limit {
			out = append(out, r)
		}
	}
	return out, nil
}

func (f *fixture) OpenBody(spool.BodyID) (io.ReadCloser, error) {
	if f.openBody != nil {
		return f.openBody()
	}
	return io.NopCloser(strings.NewReader(original)), nil
}

func (f *fixture) Resolve(a mail.Address) (recipient.Result, error) {
	return recipient.Result{Address: a, Destination: f.destinations[a], Expansion: f.forwards[a]}, f.resolveErr[a]
}

func mailboxOf(a directory.Account) directory.Destination {
	return directory.Destination{Kind: directory.Mailbox, Account: &a}
}

// counts returns the numbers of sent DSNs and discarded records.
func (f *fixture) counts() (sent, discarded int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.sent), len(f.discarded)
}

func (f *fixture) Enqueue(_ context.Context, m spool.Enqueue, body io.Reader) (spool.EnqueueResult, error) {
	b, err := io.ReadAll(body)
	if err != nil || int64(len(b)) != m.Size {
		f.t.Errorf("%d bytes of %d, %v", len(b), m.Size, err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	to := m.Targets[0].To[0].Address
	if err := f.enqueueErr[to]; err != nil {
		return spool.EnqueueResult{}, err
	}
	if refusal := f.refusals[to]; refusal != spool.Accepted {
		return spool.EnqueueResult{Targets: []spool.TargetResult{{Refusal: refusal, Usage: 21 << 20, Quota: 20 << 20}}}, nil
	}
	if err := f.removePending(*m.SettlesDSN); err != nil {
		return spool.EnqueueResult{}, err
	}
	f.sent = append(f.sent, sentDSN{time.Now(), m.Targets[0].Queue, m, string(b)})
	return spool.EnqueueResult{ID: mail.NewID(99, len(f.sent)), Targets: make([]spool.TargetResult, 1)}, nil
}

// ProposeCommand implements command.Proposer.
func (f *fixture) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case spool.DiscardDSN:
		return nil, f.Discard(ctx, cmd)
	case spool.WithholdDSN:
		f.mu.Lock()
		defer f.mu.Unlock()
		f.withheld = append(f.withheld, cmd.Key)
		return nil, f.removePending(cmd.Key)
	}
	return nil, req.Unsupported()
}

func (f *fixture) Discard(_ context.Context, c spool.DiscardDSN) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	err := f.removePending(c.Key)
	if err == nil {
		f.discarded = append(f.discarded, c)
	}
	return err
}

// withFixture runs fn with a running Server in a synctest bubble.
func withFixture(t *testing.T, fn func(t *testing.T, f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- f.server.Run(ctx) }()
		synctest.Wait() // the test may change the fixture only while the service is idle
		fn(t, f)
		stop()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
}

func TestRemoteSenderGetsOneDSNImmediately(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		synctest.Wait()
		start := time.Now()
		f.AddPending("els@example.org")
		synctest.Wait()
		time.Sleep(time.Hour)
		if len(f.sent) != 1 || f.NumPending() != 0 {
			t.Fatalf("sent %d, left %d", len(f.sent), f.NumPending())
		}
		got := f.sent[0]
		to := got.cmd.Targets[0].To[0]
		if got.at != start || got.queue != "out/example.org" || to.Address != "els@example.org" || to.Notify != mail.NotifyNever ||
			!got.cmd.Envelope.From.IsNull() || got.cmd.Envelope.Return != mail.ReturnUnset {
			t.Errorf("%v %+v", got.at.Sub(start), got.cmd)
		}
		if !strings.Contains(f.log.String(), "msg=bounced") {
			t.Errorf("the log says %s", &f.log)
		}
	})
}

func TestCustomerDSNUsesAccountLocaleAndQueue(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.destinations["piet@klant.example"] = directory.Destination{Kind: directory.Customer, Account: &directory.Account{Login: "piet", Locale: directory.LocaleNL, Created: pendingDSN().Arrived}}
		f.AddPending("piet@klant.example")
		synctest.Wait()
		if len(f.sent) != 1 || f.sent[0].queue != "account/piet" || !strings.Contains(f.sent[0].body, "Subject: Uw bericht") {
			t.Errorf("%+v", f.sent)
		}
	})
}

func TestMovedAccountGetsDSNsForMailFromBeforeItsMove(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.destinations["els@example.org"] = mailboxOf(directory.Account{Login: "els", MovedIn: noon})
		f.server.LoginRetired = func(mail.Login) (bool, error) { return false, nil }
		f.AddPending("els@example.org")
		synctest.Wait()
		if len(f.sent) != 1 || f.sent[0].queue != "mailbox/els" {
			t.Errorf("sent %+v, discarded %+v", f.sent, f.discarded)
		}
	})
}

func TestExternalSenderGetsConfiguredLocale(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		cfg := f.server.Config()
		cfg.Locale = "nl"
		f.server.SetConfig(cfg)
		f.AddPending("els@example.org")
		synctest.Wait()
		if len(f.sent) != 1 || !strings.Contains(f.sent[0].body, "Content-Language: nl") {
			t.Errorf("%+v", f.sent)
		}
	})
}

func TestPollingFindsPendingDSN(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		synctest.Wait()
		f.mu.Lock()
		f.pending = append(f.pending, pendingDSN())
		f.mu.Unlock()
		time.Sleep(pollInterval + time.Second)
		synctest.Wait()
		if f.NumPending() != 0 {
			t.Error("the DSN is still pending")
		}
	})
}

func TestUndeliverableDSNIsDiscardedWithReason(t *testing.T) {
	for name, c := range map[string]struct {
		setup  func(*fixture)
		reason string
		cause  string
	}{
		"full": {func(f *fixture) { f.refusals["els@example.org"] = spool.OverQuota }, "the sender's queue out/example.org is over quota (21MiB of 20MiB)", discardRefused},
		"gone": {func(f *fixture) { f.refusals["els@example.org"] = spool.NoAccount }, "no longer exists", discardRefused},
		"no such mailbox": {func(f *fixture) {
			f.destinations["els@example.org"] = directory.Destination{Kind: directory.NoSuchMailbox}
		}, "mailbox els@example.org does not exist", discardSender},
		"reused login": {func(f *fixture) {
			f.destinations["els@example.org"] = mailboxOf(directory.Account{Login: "els", Created: noon})
		}, "passed to another account", discardSender},
		"login reused by a moved account": {func(f *fixture) {
			f.destinations["els@example.org"] = mailboxOf(directory.Account{Login: "els", MovedIn: noon})
			f.server.LoginRetired = func(login mail.Login) (bool, error) { return login == "els", nil }
		}, "passed to another account", discardSender},
		"invalid": {func(f *fixture) { f.enqueueErr["els@example.org"] = mail.Fail(mail.Invalid, "not so") }, "not so", discardPoison},
		"panic":   {func(f *fixture) { f.openBody = func() (io.ReadCloser, error) { panic("oh") } }, "panic: oh", discardPoison},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				c.setup(f)
				f.AddPending("els@example.org")
				synctest.Wait()
				if len(f.discarded) != 1 || !strings.Contains(f.discarded[0].Reason, c.reason) || len(f.sent) != 0 {
					t.Errorf("waived %+v, sent %d", f.discarded, len(f.sent))
				}
				if n := counterValue(t, f.server.metrics.discarded.WithLabelValues(c.cause)); n != 1 {
					t.Errorf("%v counted as %s", n, c.cause)
				}
				if !strings.Contains(f.log.String(), "msg=unbounced") {
					t.Errorf("the log says %s", &f.log)
				}
			})
		})
	}
}

func TestNullSenderGetsNoDSN(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.AddPending(mail.Null)
		synctest.Wait()
		if len(f.sent) != 0 || len(f.discarded) != 1 {
			t.Errorf("sent %d, waived %d", len(f.sent), len(f.discarded))
		}
	})
}

func TestAnUnavailableLogDelaysAndLosesNothing(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.mu.Lock()
		f.enqueueErr["els@example.org"] = mail.Fail(mail.Unavailable, "no leader")
		f.mu.Unlock()
		f.AddPending("els@example.org")
		f.AddPending("kees@example.com")
		time.Sleep(10 * time.Minute)
		synctest.Wait()
		if f.NumPending() != 1 || len(f.sent) != 1 || f.sent[0].queue != "out/example.com" {
			t.Errorf("left %d, sent %+v: one row's trouble held up the other", f.NumPending(), f.sent)
		}
		if n := counterValue(t, f.server.metrics.retried); n < 10 || n > 30 {
			t.Errorf("%v attempts in ten minutes", n)
		}
		f.mu.Lock()
		delete(f.enqueueErr, "els@example.org")
		f.mu.Unlock()
		time.Sleep(maxRetryDelay)
		synctest.Wait()
		if f.NumPending() != 0 || len(f.sent) != 2 {
			t.Errorf("left %d, sent %d", f.NumPending(), len(f.sent))
		}
	})
}

func TestFailingDSNsDoNotBlockOthers(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.mu.Lock()
		f.resolveErr["els@example.org"] = mail.Fail(mail.Broken, "the row of the account is damaged")
		f.mu.Unlock()
		for range 2 * pageSize {
			f.AddPending("els@example.org")
		}
		f.AddPending("kees@example.com")
		time.Sleep(minRetryDelay) // the first scan may have run before the last record was added
		time.Sleep(minRetryDelay) // the next one starts the check of the sender
		synctest.Wait()
		if len(f.sent) != 1 || f.NumPending() != 2*pageSize {
			t.Errorf("sent %d, left %d", len(f.sent), f.NumPending())
		}
		time.Sleep(time.Hour)
		start := time.Now()
		f.AddPending("kees@example.com")
		time.Sleep(maxRetryDelay)
		synctest.Wait()
		if len(f.sent) != 2 || f.sent[1].at.Sub(start) > 2*minRetryDelay {
			t.Errorf("sent %d; a new one waits for the trouble of the old", len(f.sent))
		}
	})
}

func TestDSNSentByAnotherNodeIsNotRetried(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.mu.Lock()
		f.enqueueErr["els@example.org"] = mail.Fail(mail.NotFound, "not owed any more")
		f.mu.Unlock()
		f.AddPending("els@example.org")
		synctest.Wait()
		if n := counterValue(t, f.server.metrics.retried); n != 0 || len(f.discarded) != 0 {
			t.Errorf("%v retried, %d waived", n, len(f.discarded))
		}
		f.mu.Lock()
		f.pending = nil
		f.mu.Unlock()
	})
}

func TestDSNIsSentWithoutUnreadableOriginal(t *testing.T) {
	broken := errors.New("checksum mismatch")
	for name, body := range map[string]func() (io.ReadCloser, error){
		"opening": func() (io.ReadCloser, error) { return nil, broken },
		"reading": func() (io.ReadCloser, error) { return io.NopCloser(errReader{broken}), nil },
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				f.openBody = body
				f.AddPending("els@example.org")
				synctest.Wait()
				if len(f.sent) != 1 || strings.Contains(f.sent[0].body, "rfc822-headers") {
					t.Fatalf("%+v", f.sent)
				}
				if !strings.Contains(f.log.String(), "checksum mismatch") {
					t.Errorf("the log says %s", &f.log)
				}
			})
		})
	}
}

func TestAllPagesOfDSNsAreSent(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		for range 3*pageSize + 7 {
			f.AddPending("els@example.org")
		}
		synctest.Wait()
		if len(f.sent) != 3*pageSize+7 {
			t.Errorf("sent %d, left %d", len(f.sent), f.NumPending())
		}
	})
}

func TestConfigSaysWhatIsNotAllowed(t *testing.T) {
	good := Config{Locale: "nl", MaxOriginalSize: 0, Parallel: 1, From: "Post <post@example.net>"}
	if err := good.Check(); err != nil {
		t.Error(err)
	}
	err := Config{Locale: "fr", From: "a\nb"}.Check()
	for _, want := range []string{`locale: unknown language "fr"`, `from: "a\nb"`} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v does not say %s", err, want)
		}
	}
}

func counterValue(t *testing.T, c prometheus.Counter) float64 {
	t.Helper()
	var m dto.Metric
	if err := c.Write(&m); err != nil {
		t.Fatal(err)
	}
	return m.GetCounter().GetValue()
}

func TestOnlyLeaderSendsDSNs(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.server.SetLeader(false)
		f.AddPending("stranger@elsewhere.example")
		time.Sleep(10 * time.Minute)
		if f.NumPending() != 1 {
			t.Fatal("a follower sent the DSN")
		}
		f.server.SetLeader(true)
		f.server.SetLeader(true)
		time.Sleep(time.Second)
		if f.NumPending() != 0 || len(f.sent) != 1 {
			t.Fatal(f.NumPending(), f.sent)
		}
	})
	follower := New(Config{Parallel: 1}, Deps{Clustered: true, Metrics: metric.New(), Host: host.Host{Rand: func(string) *rand.Rand { return nil }}})
	if follower.leader.Load() {
		t.Fatal("a cluster node acts as leader before it is notified of leadership")
	}
}

func TestDSNFollowsForwardsExceptToTheFailedRecipient(t *testing.T) {
	failed := pendingDSN().To[0].Address
	anna := relay.Target{To: "anna@provider.example", Destination: mailboxOf(directory.Account{Login: "anna"})}
	for _, c := range []struct {
		targets []relay.Target
		want    string
	}{
		{[]relay.Target{anna, {To: "a@remote.example"}}, "[mailbox/anna out/remote.example]"},
		{[]relay.Target{anna, {To: failed}}, "[mailbox/anna]"},
		{[]relay.Target{{To: failed}}, "[mailbox/els]"},
	} {
		f := newFixture(t)
		f.destinations["els@example.org"] = mailboxOf(directory.Account{Login: "els"})
		f.forwards = map[mail.Address]*relay.Expansion{"els@example.org": {Targets: c.targets}}
		f.AddPending("els@example.org")
		if sent, err := f.server.send(t.Context(), f.pending[0]); !sent || err != nil {
			t.Fatal(sent, err)
		}
		var queues []spool.QueueName
		for _, target := range f.sent[0].cmd.Targets {
			queues = append(queues, target.Queue)
		}
		if got := fmt.Sprint(queues); got != c.want {
			t.Errorf("forwarded to %v: the DSN is in %s, want %s", c.targets, got, c.want)
		}
	}
}
