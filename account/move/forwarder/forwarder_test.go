package forwarder

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/account/move"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

const (
	mailbox    spool.QueueName = "mailbox/jansen"
	quarantine spool.QueueName = "quarantine/jansen"
)

var ref = move.Ref{Login: "jansen", ID: "m"}

func now() mail.Time { return mail.At(time.Now()) }

// cluster is a state machine that applies each command at once.
type cluster struct {
	t        *testing.T
	db       *kv.Store
	onEffect func(spool.Effect)

	unfinalized atomic.Bool
	// These are for the messages that it receives.
	fingerprint []byte
	forwarding  *mail.Forwarding

	mu sync.Mutex // guards m
	m  *machine.Machine
}

type quietLogger struct{}

func (quietLogger) Infof(string, ...any)              {}
func (quietLogger) Errorf(string, ...any)             {}
func (quietLogger) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

func newCluster(t *testing.T) *cluster {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20, Logger: quietLogger{}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	c := &cluster{t: t, db: db, onEffect: func(spool.Effect) {}}
	if c.m, err = machine.Load(db); err != nil {
		t.Fatal(err)
	}
	return c
}

func (c *cluster) apply(payload any, data []byte) (any, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	cmd, err := machine.NewCommand(payload, data)
	if err != nil {
		return nil, err
	}
	entry, _ := machine.EncodeEntry([]*machine.Command{&cmd})
	machine.Header{At: now(), Protocol: machine.ProtocolVersion}.AppendTo(entry[:0])
	tx := c.db.Begin()
	res, err := c.m.Apply(tx, machine.Position{Index: c.m.Applied() + 1}, entry)
	if err = errors.Join(err, tx.Commit()); err != nil {
		return nil, err
	}
	for _, e := range res.Effects {
		c.onEffect(e)
	}
	return res.Replies[0].Value, res.Replies[0].Err
}

func (c *cluster) ProposeCommand(_ context.Context, req command.Request) (any, error) {
	return c.apply(req.Command(), nil)
}

func (c *cluster) protocol() (int, error) {
	if c.unfinalized.Load() {
		return relay.OverrideVersion - 1, nil
	}
	return machine.ProtocolVersion, nil
}

func (c *cluster) do(payload any, data ...byte) any {
	c.t.Helper()
	v, err := c.apply(payload, data)
	if err != nil {
		c.t.Fatal(err)
	}
	return v
}

func putAccount(quotaBytes int64) directory.PutAccounts {
	return directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: ref.Login, Quota: quotaBytes}, IfVersion: directory.AnyVersion}}}
}

func (c *cluster) receive(q spool.QueueName, body string) spool.Item {
	c.t.Helper()
	m := spool.EnqueueFiltered{Copies: []spool.Copy{{PrependHeaders: "X-Verdict: 1\r\n", Expires: now().Add(30 * 24 * time.Hour), QuarantineLimit: 1 << 20}},
		Enqueue: spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: q, To: []mail.Recipient{{Address: "jansen@provider.example"}}}}}}
	m.Enqueue.Targets[0].To[0].Forwarding = c.forwarding
	arrival := history.Arrival{Headers: history.Headers{From: "recorded@source.example"}, Fingerprint: c.fingerprint}
	arrival.Decisions = []history.Decision{{HasFingerprint: c.fingerprint != nil}}
	return spool.Item{Queue: q, ID: c.do(intake.Message{Mail: m, History: arrival}, []byte(body)...).(spool.EnqueueResult).ID}
}

// wantMail waits for a retry, and checks the bodies and queues of the account's mail in order of arrival.
func (c *cluster) wantMail(want ...string) {
	c.t.Helper()
	time.Sleep(2 * scanInterval)
	synctest.Wait()
	r, err := spool.Reader{R: c.db}, error(nil)
	var got []string
	for _, q := range move.Queues(ref.Login) {
		for msg := range r.Messages(q, 0, &err) {
			content, _ := r.Open(&msg)
			data, _ := io.ReadAll(content)
			content.Close()
			_, body, _ := strings.Cut(string(data), "X-Verdict: 1\r\n")
			got = append(got, fmt.Sprintf("%s:%s in %s", msg.ID, body, q))
		}
	}
	slices.Sort(got)
	for i := range got {
		_, got[i], _ = strings.Cut(strings.TrimSuffix(got[i], " in "+string(mailbox)), ":")
	}
	if err != nil || !slices.Equal(got, want) {
		c.t.Fatalf("the account has %q (%v), want %q", got, err, want)
	}
}

// fixture is an account that has just moved. The source's copy holds the message "old".
type fixture struct {
	source, destination   *cluster
	moves                 move.Reader // the source's
	unreachable, noAnswer atomic.Bool
	refusing              atomic.Bool // the destination's Store queues nothing, and returns no error
	older                 atomic.Bool // the destination refuses the fields of protocol version 25, like release 1.1.0
	requests              atomic.Int64

	failure atomic.Pointer[mail.Error] // if set, the destination's reply to every request
}

// withFixture applies the setup commands at the source before the move.
func withFixture(t *testing.T, test func(*testing.T, *fixture), setup ...any) {
	synctest.Test(t, func(t *testing.T) {
		src, dst := newCluster(t), newCluster(t)
		f := &fixture{source: src, destination: dst, moves: move.Reader{R: src.db}}
		src.do(putAccount(1000))
		src.receive(mailbox, "old")
		for _, c := range setup {
			src.do(c)
		}
		src.do(move.Begin{Ref: ref, To: move.Peer{URL: "https://two.example"}, Secret: "s", Grace: time.Hour})
		dst.do(move.Reserve{ID: ref.ID, Account: move.Candidate{Names: directory.Names{Login: ref.Login}}, SecretHash: move.Secret("s").Hash()})
		src.do(move.Close{Ref: ref})
		putAccount(1000).Apply(kv.Direct{Store: dst.db}, now())
		move.MarkImported(kv.Direct{Store: dst.db}, ref, true)
		dst.do(move.Open{Ref: ref})
		src.do(move.StartForwarding{Ref: ref})

		s := New(Deps{Moves: f.moves, Spool: spool.Reader{R: src.db}, History: history.Reader{R: src.db}, Proposer: src, Send: f.send,
			Directory: directory.Reader{R: src.db},
			MayRevoke: func(context.Context, *move.Outgoing) (bool, error) { return true, nil },
			Now:       now, Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})
		src.onEffect = func(e spool.Effect) {
			if e.Kind == spool.EffectForward {
				s.Wake(e.Login)
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { s.Run(ctx) })
		defer wg.Wait()
		defer cancel()
		synctest.Wait()
		test(t, f)
	})
}

func (f *fixture) send(ctx context.Context, o *move.Outgoing, request io.Reader, _ int64) ([]byte, error) {
	if f.requests.Add(1); f.unreachable.Load() {
		return nil, move.RequestFailed(errors.New("connection refused"))
	}
	if failure := f.failure.Load(); failure != nil {
		return nil, move.RequestFailed(failure)
	}
	if f.older.Load() {
		var head bytes.Buffer
		req, _ := move.ReadRequest(io.TeeReader(request, &head), o.Login)
		if req.AskProtocol || hasNewFields(req.Message) {
			return nil, move.RequestFailed(mail.Fail(mail.Invalid, "unknown field"))
		}
		request = io.MultiReader(&head, request)
	}
	dst := f.destination
	r := Receiver{Moves: move.Reader{R: dst.db}, Directory: directory.Reader{R: dst.db}, Spool: spool.Reader{R: dst.db}, Quota: quota.Reader{R: dst.db}, Proposer: dst,
		Limits: func() directory.Limits { return directory.Limits{} }, Admit: func() error { return nil }, Protocol: dst.protocol,
		Store: func(_ context.Context, r *move.Receipt, m spool.EnqueueFiltered, a history.Arrival, body io.Reader) (spool.EnqueueResult, error) {
			if f.refusing.Load() {
				return spool.EnqueueResult{Targets: []spool.TargetResult{{Refusal: spool.OverQuota}}}, nil
			}
			c := intake.Message{Mail: m, History: a, Forwarded: r}
			data, _ := io.ReadAll(body)
			reply, err := dst.apply(c, data)
			out, _ := reply.(spool.EnqueueResult)
			return out, err
		}}
	var sent strings.Builder
	reply, err := r.Receive(ctx, o.Ref, io.TeeReader(request, &sent))
	if strings.Contains(sent.String(), "recorded@source.example") {
		dst.t.Error("the request has Headers.From")
	}
	if f.noAnswer.Load() {
		return nil, move.RequestFailed(io.ErrUnexpectedEOF)
	}
	if err != nil {
		return nil, move.RequestFailed(err)
	}
	return reply, nil
}

func hasNewFields(m *move.Message) bool {
	if m == nil {
		return false
	}
	return m.Fingerprint != nil || m.Envelope.To[0].Forwarding != nil
}

func (f *fixture) wantStatus(t *testing.T, text string) {
	t.Helper()
	if d, err := f.moves.Describe(ref.Login); err != nil || !strings.Contains(d.Text, text) {
		t.Errorf("the move is described as %q (%v), want %q", d.Text, err, text)
	}
}

func TestMailIsForwardedAtOnceInOrderAndOnlyOnce(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.source.receive(mailbox, "1")
		synctest.Wait()
		f.wantStatus(t, "1 forwarded, 0 waiting")

		f.noAnswer.Store(true)
		f.source.receive(quarantine, "2")
		f.source.receive(mailbox, "3")
		f.destination.wantMail("1", "2 in quarantine/jansen")
		f.wantStatus(t, "unexpected EOF")
		f.noAnswer.Store(false)
		f.destination.wantMail("1", "2 in quarantine/jansen", "3")
		f.source.wantMail("old")
	})
}

// Release 1.1.0 refuses a request with Headers.From, so the destination reads the address from the message.
func TestDestinationReadsFromItself(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.source.receive(mailbox, "From: Billing <invoices@shop.example>\r\n\r\n")
		synctest.Wait()
		page, err := history.Reader{R: f.destination.db}.Search(&history.Query{Login: ref.Login}, history.Cursor{}, 1)
		if err != nil || len(page.Entries) != 1 || page.Entries[0].Headers.From != "invoices@shop.example" {
			t.Errorf("%+v, %v", page.Entries, err)
		}
	})
}

func TestMailThatTheDestinationHasNotQueuedStays(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.refusing.Store(true)
		f.source.receive(mailbox, "1")
		f.source.wantMail("old", "1")
		f.refusing.Store(false)
		f.destination.wantMail("1")
	})
}

// The account's suspension moves with it, and cannot be ended at the source.
func TestMailOfASuspendedAccountIsForwarded(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.source.receive(mailbox, "1")
		f.destination.wantMail("1")
	}, spool.Suspend{Scope: "account/jansen", By: "test"})
}

func TestCopyIsKeptUntilTheDestinationConfirms(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.unreachable.Store(true)
		time.Sleep(2 * time.Hour)
		f.source.wantMail("old")
		f.wantStatus(t, "kept until the destination confirms")
		f.unreachable.Store(false)
		f.source.wantMail()
		f.source.receive(mailbox, "1")
		f.destination.wantMail("1")
	})
}

func TestFullAccountGetsAcceptedMailAndDefersTheRest(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		for _, quotaBytes := range []int64{1, 1000} {
			f.destination.do(putAccount(quotaBytes))
			if quotaBytes == 1 {
				f.source.receive(mailbox, "1")
			}
			f.destination.wantMail("1")
			if room, err := f.moves.HasRoom(ref.Login, 1000); err != nil || room != (quotaBytes > 1) {
				t.Errorf("with a quota of %d, HasRoom returned %t, %v", quotaBytes, room, err)
			}
		}
	})
}

func TestReturnedMailFillsAnAccountOnlyAtTwiceItsQuota(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		dst := f.destination
		dst.receive(mailbox, strings.Repeat("x", 600))
		if err := quota.SetOverflow(kv.Direct{Store: dst.db}, ref.Login, quota.Overflow{Returned: 600}); err != nil {
			t.Fatal(err)
		}
		for quotaBytes, wantRoom := range map[int64]bool{500: true, 250: false} {
			dst.do(putAccount(quotaBytes))
			dst.wantMail(strings.Repeat("x", 600))
			if room, err := f.moves.HasRoom(ref.Login, 1000); err != nil || room != wantRoom {
				t.Errorf("with a quota of %d, HasRoom returned %t, %v", quotaBytes, room, err)
			}
		}
	})
}

func TestMoveEndsOnlyWhenAllMailHasLeft(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.source.do(spool.Suspend{Scope: spool.ScopeAll, By: "test"})
		held := []spool.Item{f.source.receive(mailbox, "held")}
		f.source.do(spool.Act{Action: spool.ActHold, Items: held, By: "test"})
		f.source.receive(mailbox, "1")
		f.source.do(move.End{Ref: ref, Force: true})
		f.destination.wantMail()
		f.source.do(spool.Suspend{Scope: spool.ScopeAll, Resume: true, By: "test"})
		f.source.wantMail("held")
		f.wantStatus(t, "mail is on hold")

		f.source.do(spool.Act{Action: spool.ActRelease, Items: held, By: "test"})
		f.destination.wantMail("1", "held")
		o, _ := f.moves.Outgoing(ref.Login)
		in, _ := move.Reader{R: f.destination.db}.Incoming(ref)
		if o.Phase != move.Ended || in.HasSecret("s") {
			t.Errorf("the source has %+v, and the destination %+v", o, in)
		}
	})
}
