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

// office is a customer with a mail server, and the rows of the relay.
type office struct {
	t      *testing.T
	db     *kv.Store
	warden *Warden

	mu     sync.Mutex // guards what follows
	told   []string
	closed []relay.Client
}

var exchange = relay.Client{Login: "jansen", Server: "exchange"}

func (o *office) now() mail.Time { return mail.At(time.Now()) }

// change is what a command does.
func (o *office) change(f func(tx kv.Tx) error) {
	o.t.Helper()
	tx := o.db.Begin()
	if err := f(tx); err != nil {
		o.t.Fatal(err)
	}
	if err := tx.Commit(); err != nil {
		o.t.Fatal(err)
	}
}

// send brings a message, and says whether it was taken.
func (o *office) send(to mail.Address) bool {
	o.t.Helper()
	s := relay.Submission{Client: exchange, Recipients: 1, AccountDomain: "jansen.example", BurstPolicy: relay.BurstPolicy{MinRecipients: 250, Multiplier: 5},
		Plan: relay.Plan{Messages: 1000, UnknownSenderMessages: 1000, SuspectMessages: 10, MaxRecipients: 500, MaxUnknownSenderRecipients: 500}}
	var err error
	if s.AllKnown, s.Correspondents, err = (relay.Reader{R: o.db}).CheckCorrespondents(exchange, o.now(), []mail.Address{to}); err != nil {
		o.t.Fatal(err)
	}
	if over, err := s.CheckLimits(o.db, o.now(), 4096); err != nil || over != nil {
		return false // and no command is made of it
	}
	taken, news := false, false
	o.change(func(tx kv.Tx) error {
		c, err := s.Charge(tx, o.now(), 4096)
		taken, news = c.Rejection == nil, c.BecameSuspect
		return err
	})
	if news { // effects come when the rows are there
		o.warden.Changed(exchange)
	}
	return taken
}

func (o *office) Tell(_ context.Context, s *relay.Reputation) {
	o.mu.Lock()
	o.told = append(o.told, fmt.Sprintf("%s is %s: %s", s.Client, s.Status, s.Reason))
	o.mu.Unlock()
	o.change(func(tx kv.Tx) error { return relay.MarkNotified(tx, s.Client, s.Since) })
}

func (o *office) Close(c relay.Client) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.closed = append(o.closed, c)
}

func (o *office) heard() (letters, closed int) {
	synctest.Wait()
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.told), len(o.closed)
}

// A company has written to its friends for three weeks. On Saturday night somebody who has its
// password begins to send 50,000 messages.
func TestAStolenPasswordOnSaturdayNight(t *testing.T) {
	tier.LongUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		db, err := kv.Open("state", kv.Options{FS: vfs.NewMem()})
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		o := &office{t: t, db: db}
		o.warden = NewWarden(WardenDeps{Relay: relay.Reader{R: db}, Spool: spool.Reader{R: db}, Close: o.Close, Tell: o.Tell, Now: o.now, Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- o.warden.Run(ctx) }()

		friend := func(i int) mail.Address { return mail.Address(fmt.Sprintf("friend%d@partner.example", i%40)) }
		for i := range 3 * 7 * 8 * 5 {
			if !o.send(friend(i)) {
				t.Fatalf("usual message %d was not taken", i)
			}
			time.Sleep(3 * time.Hour / 5)
		}
		for time.Now().UTC().Weekday() != time.Saturday || time.Now().UTC().Hour() != 23 {
			time.Sleep(time.Hour)
		}
		if letters, _ := o.heard(); letters != 0 {
			t.Fatalf("people heard of a server that did nothing: %q", o.told)
		}

		const spam, perSecond = 50_000, 10
		left, firstHeard := 0, 0
		for i := range spam {
			if o.send(mail.Address(fmt.Sprintf("victim%d@world.example", i))) {
				left++
			}
			if i%perSecond == 0 {
				time.Sleep(time.Second)
				if letters, _ := o.heard(); letters > 0 && firstHeard == 0 {
					firstHeard = i
				}
			}
		}
		// 250 before it is a burst, and then 10 in five minutes, for less than an hour and a half.
		if left > 250+10*20 || left < 250 {
			t.Errorf("%d of %d messages of spam have left", left, spam)
		}
		if letters, _ := o.heard(); letters != 1 || firstHeard > 300 {
			t.Errorf("people heard %d times, first after %d messages: %q", letters, firstHeard, o.told)
		}
		if !o.send(friend(3)) {
			t.Error("a friend of the company gets no mail while its server is suspect")
		}
		if o.send("stranger@elsewhere.example") {
			t.Error("a stranger gets mail from a suspect server that has sent enough")
		}

		o.change(func(tx kv.Tx) error {
			_, err := relay.SetStatus{Client: exchange, Status: relay.Unsafe, By: "op"}.Apply(tx, o.now())
			return err
		})
		o.warden.Changed(exchange)
		if _, closed := o.heard(); closed != 1 || o.send(friend(3)) {
			t.Errorf("an unsafe server sends, and %d of its sessions were closed", closed)
		}
		o.change(func(tx kv.Tx) error {
			_, err := relay.SetStatus{Client: exchange, Status: relay.Suspect, By: "op"}.Apply(tx, o.now())
			return err
		})
		time.Sleep(relay.SuspectTTL)
		for i := range 100 {
			if !o.send(mail.Address(fmt.Sprintf("new%d@world.example", i))) {
				t.Fatalf("after two clean days message %d was not taken", i)
			}
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
