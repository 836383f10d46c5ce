package reputation

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	spamLifetime = 5 * 24 * time.Hour
	worldQueue   = spool.QueueName("out/world.example")
)

// spamFixture runs an Enforcer on a spool from which nothing is delivered, with a clock of its own.
type spamFixture struct {
	*fixture
	*Enforcer
	clock     mail.Time
	ids       uint64
	notices   []string
	holdRule  rulebook.ID
	beforeAct func(spool.Act) error // may be nil
}

func newSpamFixture(t *testing.T) *spamFixture {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	fx := &spamFixture{fixture: &fixture{t: t, db: db}, clock: 1_766_313_960_000_000}
	fx.update(func(tx kv.Tx) error {
		_, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "jansen"}}}}.Apply(tx, fx.clock)
		return err
	})
	fx.Enforcer = NewEnforcer(EnforcerDeps{Relay: relay.Reader{R: db}, Spool: spool.Reader{R: db}, Spam: fx, Log: slog.New(slog.DiscardHandler),
		Metrics: metric.New(), Now: func() mail.Time { return fx.clock }, Lifetime: func() time.Duration { return spamLifetime },
		WouldHold: func(spool.Message) (rulebook.ID, error) { return fx.holdRule, nil }, SendNotice: func(context.Context, *relay.Reputation) {},
		Act: func(_ context.Context, c spool.Act) (spool.ActResult, error) {
			if fx.beforeAct != nil {
				if err := fx.beforeAct(c); err != nil {
					return spool.ActResult{}, err
				}
			}
			return fx.act(c), nil
		}})
	return fx
}

func (fx *spamFixture) txn(tx kv.Tx) *spool.Txn {
	return &spool.Txn{Tx: tx, Now: fx.clock, Protocol: relay.SpamRunVersion, Settings: spool.DefaultSettings(), TrashBounced: true,
		NewID: func() mail.ID { fx.ids++; return mail.NewID(fx.ids, 0) }}
}

func (fx *spamFixture) act(c spool.Act) (res spool.ActResult) {
	fx.update(func(tx kv.Tx) (err error) { res, err = c.Apply(fx.txn(tx)); return err })
	return res
}

// submit queues n messages a minute apart, as the state machine does, and returns them.
func (fx *spamFixture) submit(login mail.Login, n int, spam string) (items []spool.Item) {
	for range n {
		fx.clock = fx.clock.Add(time.Minute)
		fx.update(func(tx kv.Tx) error {
			s := relay.Submission{Client: relay.Client{Login: login}, NewMail: &relay.NewMail{Recipients: relay.CorrespondentID(fx.ids), Spam: []byte(spam)}}
			charged, err := s.Charge(tx, fx.clock, 1)
			if err != nil {
				return err
			}
			c := spool.Copy{Sender: &spool.Sender{Login: login}, Spam: string(charged.Spam.Fingerprint)}
			if charged.Spam.IsHeld {
				c.Hold = &spool.Hold{By: spool.BySpamCheck, At: fx.clock}
			}
			target := spool.Target{Queue: worldQueue, To: []mail.Recipient{{Address: "b@world.example"}}}
			m := spool.Enqueue{Envelope: mail.Envelope{From: "win@bonus.example"}, Size: 1, Targets: []spool.Target{target}}
			res, err := fx.txn(tx).EnqueueFiltered(spool.EnqueueFiltered{Enqueue: m, Copies: []spool.Copy{c}}, []byte("x"))
			items = append(items, spool.Item{Queue: worldQueue, ID: res.ID})
			return err
		})
	}
	return items
}

func (fx *spamFixture) record(step relay.SpamRunStep, notice string) {
	fx.update(func(tx kv.Tx) error { return step.Apply(tx, fx.clock) })
	fx.notices = append(fx.notices, notice)
}

func (fx *spamFixture) ReportSpamRun(_ context.Context, run *relay.SpamRun, _ time.Duration) {
	fx.record(relay.SpamRunStep{Client: run.Client, Reported: run.Since}, "held "+run.Client.String())
}

func (fx *spamFixture) ListExpiredSpam(_ context.Context, c relay.Client, expired *spool.ExpiredSpam) bool {
	fx.record(relay.SpamRunStep{Client: c, Listed: expired.Until}, fmt.Sprintf("expired %s %d", c, len(expired.Listed)))
	return true
}

func (fx *spamFixture) ClearSpamRun(_ context.Context, c relay.Client, at mail.Time) {
	fx.record(relay.SpamRunStep{Client: c, Cleared: at}, "cleared "+c.String())
}

// expect lets the Enforcer finish its work after a pause. It then checks the queue, and the steps since the last call.
func (fx *spamFixture) expect(pause time.Duration, wantHeld, wantUnheld int, notices ...string) {
	fx.t.Helper()
	fx.clock = fx.clock.Add(pause)
	if fx.reconcile(fx.t.Context()) == 0 {
		fx.reconcile(fx.t.Context())
	}
	q, _, err := spool.Reader{R: fx.db}.Queue(worldQueue)
	if err != nil || int(q.Held) != wantHeld || int(q.Messages-q.Held) != wantUnheld || !slices.Equal(fx.notices, notices) {
		fx.t.Fatalf("%d of %d messages are held, with %q (%v); want %d held, %d others, and %q",
			q.Held, q.Messages, fx.notices, err, wantHeld, wantUnheld, notices)
	}
	fx.notices = nil
}

func TestQueuedSpamIsHeldAndExpiresWithOneNotice(t *testing.T) {
	fx := newSpamFixture(t)
	fx.submit("jansen", 2, "")
	first := fx.submit("jansen", 10, "spam")
	fx.expect(0, 0, 12)
	fx.submit("jansen", 1, "spam")
	fx.expect(0, 11, 2, "held jansen")
	fx.submit("jansen", 30, "spam")
	fx.expect(spamLifetime-time.Second, 41, 2) // most have expired, but wait for the last

	fx.beforeAct = func(spool.Act) error { return mail.Fail(mail.Unavailable, "no leader") }
	fx.expect(time.Second, 41, 2, "expired jansen 41")
	fx.beforeAct = nil
	fx.expect(0, 0, 2, "cleared jansen")
	if dsns, err := (spool.Reader{R: fx.db}).PendingDSNs(spool.DSNKey{}, 1); err != nil || len(dsns) > 0 {
		t.Errorf("a DSN is pending: %+v, %v", dsns, err)
	}

	fx.act(spool.Act{Action: spool.ActRequeue, Items: first[:1], By: "op"})
	fx.expect(spamLifetime-time.Second, 1, 2)
	fx.expect(time.Second, 0, 2, "expired jansen 1", "cleared jansen")
}

func TestALongRunIsListedOnceADay(t *testing.T) {
	fx := newSpamFixture(t)
	fx.submit("jansen", 11, "spam")
	fx.expect(0, 11, 0, "held jansen")
	fx.clock = fx.clock.Add(20 * time.Hour)
	fx.submit("jansen", 11, "spam")
	fx.clock = fx.clock.Add(20 * time.Hour)
	fx.submit("jansen", 5, "spam")
	fx.expect(spamLifetime-17*time.Hour, 27, 0)
	fx.expect(time.Hour, 5, 0, "expired jansen 22")
	fx.expect(16*time.Hour, 0, 0, "expired jansen 5", "cleared jansen")
}

func TestAReleaseOverrulesTheEnforcer(t *testing.T) {
	fx := newSpamFixture(t)
	items := fx.submit("jansen", 13, "spam")
	release := func(i int) { fx.act(spool.Act{Action: spool.ActRelease, Items: items[i : i+1], By: "op"}) }
	release(12)
	fx.expect(0, 12, 1, "held jansen")
	fx.beforeAct = func(spool.Act) error { release(0); return nil } // after the scan has selected it
	fx.expect(spamLifetime, 0, 2, "expired jansen 12", "cleared jansen")
}

func TestSpamOfAFormerAccountIsListedForTheProvider(t *testing.T) {
	fx := newSpamFixture(t)
	fx.submit("gone", 12, "spam")
	fx.update(func(tx kv.Tx) error { return relay.DeleteAccount(tx, "gone") })
	fx.expect(0, 2, 10)
	fx.expect(spamLifetime, 0, 10, "expired  2", "cleared ")
}

func TestHeldCopiesOfAWantedTextAreReleased(t *testing.T) {
	fx := newSpamFixture(t)
	jansen := relay.Client{Login: "jansen"}
	setStatus := func(status relay.Status) {
		fx.update(func(tx kv.Tx) error {
			_, err := relay.SetStatus{Client: jansen, Status: status}.Apply(tx, fx.clock)
			return err
		})
	}
	fx.submit("jansen", 11, "spam")
	fx.submit("jansen", 3, "newsletter")
	fx.expect(0, 14, 0, "held jansen")
	setStatus(relay.Unsafe)
	fx.update(func(tx kv.Tx) error { return relay.MarkWanted(tx, fx.clock, jansen, 0, []byte("newsletter"), nil) })
	fx.expect(0, 14, 0)
	setStatus(relay.Safe)
	fx.holdRule = 7
	fx.expect(0, 14, 0)
	fx.holdRule = 0
	fx.expect(0, 11, 3)
}

func TestAnOperatorsHoldLeavesTheSpamHold(t *testing.T) {
	fx := newSpamFixture(t)
	items := fx.submit("jansen", 11, "spam")
	fx.expect(0, 11, 0, "held jansen")
	fx.act(spool.Act{Action: spool.ActHold, Items: items, By: "op"})
	fx.update(func(tx kv.Tx) error { // expiry does not wait for a session either
		txn := fx.txn(tx)
		txn.Now = fx.clock.Add(spamLifetime)
		_, err := spool.Claim{Queue: worldQueue, Node: "n1", TTL: time.Minute}.Apply(txn)
		return err
	})
	fx.expect(spamLifetime, 0, 0, "expired jansen 11", "cleared jansen")
}
