package reputation

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// fixture is the relay state and Enforcer for one customer's mail server.
type fixture struct {
	t        *testing.T
	db       *kv.Store
	enforcer *Enforcer

	mu      sync.Mutex // guards the fields below
	notices []string
	closed  []relay.Client
}

var exchange = relay.Client{Login: "jansen", Server: "exchange"}

func (fx *fixture) now() mail.Time { return mail.At(time.Now()) }

// update runs f in a transaction, as a command would.
func (fx *fixture) update(f func(tx kv.Tx) error) {
	fx.t.Helper()
	tx := fx.db.Begin()
	if err := f(tx); err != nil {
		fx.t.Fatal(err)
	}
	if err := tx.Commit(); err != nil {
		fx.t.Fatal(err)
	}
}

// send submits a message and reports whether it was accepted.
func (fx *fixture) send(to mail.Address) bool {
	fx.t.Helper()
	s := relay.Submission{Client: exchange, Recipients: 1, AccountDomain: "jansen.example", BurstPolicy: relay.BurstPolicy{MinRecipients: 250, Multiplier: 5},
		Plan: relay.Plan{Messages: 1000, UnknownSenderMessages: 1000, SuspectMessages: 10, MaxRecipients: 500, MaxUnknownSenderRecipients: 500}}
	var err error
	if s.AllKnown, s.Correspondents, err = (relay.Reader{R: fx.db}).CheckCorrespondents(exchange, fx.now(), []mail.Address{to}); err != nil {
		fx.t.Fatal(err)
	}
	if rejection, err := s.CheckLimits(fx.db, fx.now(), 4096); err != nil || rejection != nil {
		return false // rejected without proposing a command
	}
	accepted, alarm := false, false
	fx.update(func(tx kv.Tx) error {
		c, err := s.Charge(tx, fx.now(), 4096)
		accepted, alarm = c.Rejection == nil, c.BurstAlarm
		return err
	})
	if alarm { // effects run after the commit
		fx.enforcer.Wake()
	}
	return accepted
}

// bounce reports that the recipient of a message that was just submitted does not exist.
func (fx *fixture) bounce(to mail.Address) {
	fx.t.Helper()
	cmd := relay.RecordFailures{Thresholds: relay.Thresholds, MinUnknown: relay.MinUnknownRecipients, MinUnknownPercent: relay.MinUnknownPercent,
		Failures: []relay.Failure{{Client: exchange, Kind: relay.UnknownRecipients, Recipient: relay.CorrespondentIDOf(to), Arrived: fx.now()}}}
	var changes []relay.StatusChange
	fx.update(func(tx kv.Tx) (err error) { changes, err = cmd.Apply(tx, fx.now()); return err })
	if len(changes) > 0 {
		fx.enforcer.StatusChanged(exchange)
	}
}

func (fx *fixture) SendBurstAlarm(_ context.Context, a *relay.BurstAlarm) bool {
	fx.mu.Lock()
	fx.notices = append(fx.notices, fmt.Sprintf("%s sent to %d recipients", a.Client, a.Recipients))
	fx.mu.Unlock()
	fx.update(func(tx kv.Tx) error { return relay.ClearBurstAlarm(tx, a.Client, a.At) })
	return true
}

func (fx *fixture) SendNotice(_ context.Context, s *relay.Reputation) {
	fx.mu.Lock()
	fx.notices = append(fx.notices, fmt.Sprintf("%s is %s: %s", s.Client, s.Status, s.Reason))
	fx.mu.Unlock()
	fx.update(func(tx kv.Tx) error { return relay.MarkNotified(tx, s.Client, s.Since) })
}

func (fx *fixture) Close(c relay.Client) {
	fx.mu.Lock()
	defer fx.mu.Unlock()
	fx.closed = append(fx.closed, c)
}

func (fx *fixture) counts() (notices, closed int) {
	synctest.Wait()
	fx.mu.Lock()
	defer fx.mu.Unlock()
	return len(fx.notices), len(fx.closed)
}

// A company has written to its regular correspondents for three weeks. On Saturday night, an attacker with its
// password starts sending 50,000 messages that pass the scanners. After the first 300, half of the recipients do not
// exist.
func TestAStolenPasswordOnSaturdayNight(t *testing.T) {
	tier.LongUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		db, err := kv.Open("state", kv.Options{FS: vfs.NewMem()})
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		fx := &fixture{t: t, db: db}
		fx.enforcer = NewEnforcer(EnforcerDeps{Relay: relay.Reader{R: db}, Spool: spool.Reader{R: db}, CloseSessions: fx.Close, SendNotice: fx.SendNotice,
			Lifetime: func() time.Duration { return spamLifetime }, SendBurstAlarm: fx.SendBurstAlarm,
			Now: fx.now, Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- fx.enforcer.Run(ctx) }()

		friend := func(i int) mail.Address { return mail.Address(fmt.Sprintf("friend%d@partner.example", i%40)) }
		for i := range 3 * 7 * 8 * 5 {
			if !fx.send(friend(i)) {
				t.Fatalf("usual message %d was not taken", i)
			}
			time.Sleep(3 * time.Hour / 5)
		}
		for time.Now().UTC().Weekday() != time.Saturday || time.Now().UTC().Hour() != 23 {
			time.Sleep(time.Hour)
		}
		if notices, _ := fx.counts(); notices != 0 {
			t.Fatalf("notices were sent about a well-behaved server: %q", fx.notices)
		}

		const spam, perSecond = 50_000, 10
		sent, firstNotice := 0, 0
		for i := range spam {
			if to := mail.Address(fmt.Sprintf("victim%d@world.example", i)); fx.send(to) {
				if sent++; sent > 300 && sent%2 == 0 {
					fx.bounce(to)
				}
			}
			if i%perSecond == 0 {
				time.Sleep(time.Second)
				if notices, _ := fx.counts(); notices > 0 && firstNotice == 0 {
					firstNotice = i
				}
			}
		}
		// About 550 messages until a fifth of the day's recipients is unknown, then 10 per five minutes for under an hour
		// and a half.
		if sent > 600+10*20 || sent < 500 {
			t.Errorf("%d of %d messages of spam have left", sent, spam)
		}
		if notices, _ := fx.counts(); notices != 2 || firstNotice > 300 {
			t.Errorf("%d notices were sent, the first after %d messages: %q", notices, firstNotice, fx.notices)
		}
		if !fx.send(friend(3)) {
			t.Error("a friend of the company gets no mail while its server is suspect")
		}
		if fx.send("stranger@elsewhere.example") {
			t.Error("a new recipient gets mail from a suspect server that is over its limit")
		}

		fx.update(func(tx kv.Tx) error {
			_, err := relay.SetStatus{Client: exchange, Status: relay.Unsafe, By: "op"}.Apply(tx, fx.now())
			return err
		})
		fx.enforcer.StatusChanged(exchange)
		if _, closed := fx.counts(); closed != 1 || fx.send(friend(3)) {
			t.Errorf("an unsafe server sends, and %d of its sessions were closed", closed)
		}
		fx.update(func(tx kv.Tx) error {
			_, err := relay.SetStatus{Client: exchange, Status: relay.Suspect, By: "op"}.Apply(tx, fx.now())
			return err
		})
		time.Sleep(relay.SuspectTTL)
		for i := range 100 {
			if !fx.send(mail.Address(fmt.Sprintf("new%d@world.example", i))) {
				t.Fatalf("after two clean days message %d was not taken", i)
			}
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
