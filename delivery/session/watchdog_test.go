package session

import (
	"context"
	"iter"
	"log/slog"
	"net"
	"net/textproto"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/delivery/plan"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// grantedSession is the session ID of every claim that oneMessageSpool grants.
const grantedSession = 7

// oneMessageSpool is a spool that holds one message and grants every claim.
type oneMessageSpool struct {
	Spool
	State
	Directory
	RemoteBodies
	t        *testing.T
	queue    spool.QueueName
	finished atomic.Bool
}

func (*oneMessageSpool) Account(mail.Login) (*directory.Account, error) { return nil, nil }

func (*oneMessageSpool) Lookup(mail.Address) (d directory.Destination, err error) { return }

func (*oneMessageSpool) Queue(spool.QueueName) (q spool.Queue, ok bool, err error) { return }

func (*oneMessageSpool) Problem(spool.QueueName) (t spool.DeliveryProblem, ok bool, err error) {
	return
}

func (*oneMessageSpool) ActiveSuspension(spool.QueueName, mail.Time) (*spool.Suspension, error) {
	return nil, nil
}

func (*oneMessageSpool) IsRemote(spool.BodyID) bool { return false }

func (*oneMessageSpool) ReadSmall(*spool.Message) ([]byte, error) { return []byte("x\r\n"), nil }

func (*oneMessageSpool) Messages(spool.QueueName, mail.ID, *error) iter.Seq[spool.Message] {
	return slices.Values([]spool.Message{{ID: 1, Size: 3, To: []spool.Recipient{{Address: "info@jansen.example"}}}})
}

func (*oneMessageSpool) Claim(_ context.Context, c spool.Claim) (spool.ClaimResult, error) {
	return spool.ClaimResult{Denial: spool.Granted, Session: grantedSession, Until: mail.At(time.Now().Add(c.TTL))}, nil
}

func (*oneMessageSpool) Settle(context.Context, spool.Settle) (spool.SettleResult, error) {
	return spool.SettleResult{}, nil
}

func (o *oneMessageSpool) Finish(ctx context.Context, f spool.Finish) (spool.FinishResult, error) {
	if f.Queue != o.queue {
		o.t.Errorf("Finish: queue = %q, want %q", f.Queue, o.queue)
	}
	if f.Session != grantedSession {
		o.t.Errorf("Finish: session = %d, want %d", f.Session, grantedSession)
	}
	if err := ctx.Err(); err != nil {
		o.t.Errorf("Finish: ctx.Err() = %v, want nil", err)
	}
	o.finished.Store(true)
	return spool.FinishResult{}, nil
}

// acceptSlowly is an SMTP server that takes ten seconds to accept each message.
func acceptSlowly(conn net.Conn, accepted *atomic.Int64) {
	c := textproto.NewConn(conn)
	defer c.Close()
	c.PrintfLine("220 mail.jansen.example ESMTP")
	for {
		line, err := c.ReadLine()
		if err != nil {
			return
		}
		if line == "DATA" {
			c.PrintfLine("354 go ahead")
			if _, err := c.ReadDotBytes(); err != nil {
				return
			}
			time.Sleep(10 * time.Second)
			accepted.Add(1)
		}
		c.PrintfLine("250 ok")
	}
}

// A session that loses track of a job must still release its queue.
func TestALostJobDoesNotKeepItsQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := &Config{WindowMessages: 100, WindowBytes: 1 << 20, CommandTimeout: 5 * time.Minute,
			DataTimeout: 10 * time.Minute, SessionLimit: time.Hour, MessageLimit: 6 * time.Hour,
			Linger: 200 * time.Millisecond, ClaimTTL: 10 * time.Minute, ReportInterval: 50 * time.Millisecond}
		var accepted atomic.Int64
		local, remote := net.Pipe()
		go acceptSlowly(remote, &accepted)

		store, log := &oneMessageSpool{t: t, queue: spool.AccountQueue("jansen")}, slog.New(slog.DiscardHandler)
		claim, _ := store.Claim(t.Context(), spool.Claim{TTL: cfg.ClaimTTL})
		atrn := &ATRN{RequestedAt: time.Now(), Claim: claim, Conn: make(chan net.Conn, 1)}
		atrn.Conn <- local
		now := func() mail.Time { return mail.At(time.Now()) }
		s := New(t.Context(), Request{Queue: store.queue}, cfg,
			smtpclient.Client{Self: &smtpclient.Identity{Hostname: "mx.example.net"}, GreetingTimeout: time.Minute},
			Deps{Protocol: func() (int, error) { return spool.RejectionVersion, nil }, Spool: store, State: store, Directory: store, Now: now, AppliedTime: now, Log: log,
				RemoteBodies: store, LeaderContact: func(time.Time) LeaderContact { return ContactOK },
				IsSuspended: func(*spool.Message) bool { return false }, Signer: func() *policy.Signer { return nil },
				ATRN: atrn, Cache: NewCache(func() uint64 { return 0 }), OnClaim: func() {}, Backlog: new(atomic.Bool), MailLog: metric.NewMailLog(log), Metrics: NewMetrics(metric.New())})
		go s.Run(t.Context())

		synctest.Wait()
		s.routeSet.routes[0].attempt.post(func(a *attempt) {
			a.conns[1].mu.Lock()
			a.conns[1].pauses++ // the connection never begins the message below
			a.conns[1].mu.Unlock()
			a.step(plan.Mail{Jobs: []*plan.Job{{Msg: &spool.Message{ID: 2}, To: []spool.Recipient{{Address: "b@jansen.example"}}}}, IsEnd: true})
		})
		time.Sleep(5 * time.Minute)
		if store.finished.Load() || accepted.Load() != 1 {
			t.Fatalf("finished = %v, accepted = %d; want false, 1", store.finished.Load(), accepted.Load())
		}
		time.Sleep(10 * time.Minute)
		if !store.finished.Load() {
			t.Fatal("the queue is still claimed")
		}
	})
}
