package bounce

import (
	"context"
	"iter"
	"log/slog"
	"slices"
	"testing"
	"time"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// tooOld is mail that has reached its greatest age, and what is owed for that which went back.
type tooOld struct {
	now  mail.Time
	mail []spool.AgingMessage
	owed []spool.PendingDSN
	gone map[mail.Address]int
}

func newTooOld() *tooOld { return &tooOld{now: noon, gone: map[mail.Address]int{}} }

func (o *tooOld) waits(n int, msg spool.Message) {
	for range n {
		msg.ID, msg.To = mail.NewID(uint64(len(o.mail)+1), 0), []spool.Recipient{{Address: "x@a.example"}}
		o.mail = append(o.mail, spool.AgingMessage{Message: msg, Expired: true})
	}
}

func (o *tooOld) AgingMessages(mail.Time, *error) iter.Seq[spool.AgingMessage] {
	return slices.Values(slices.Clone(o.mail))
}

func (o *tooOld) PendingDSNs(spool.DSNKey, int) ([]spool.PendingDSN, error) { return o.owed, nil }

func (o *tooOld) EnforceLifetimes(_ context.Context, c spool.EnforceLifetimes) (spool.EnforceResult, error) {
	o.mail = slices.DeleteFunc(o.mail, func(m spool.AgingMessage) bool {
		back := slices.Contains(c.Bounce, spool.Item{ID: m.ID})
		if back {
			o.gone[m.From]++
		}
		if back && !m.From.IsNull() {
			o.owed = append(o.owed, spool.PendingDSN{From: m.From, Size: m.Size})
		}
		return back
	})
	return spool.EnforceResult{Bounced: c.Bounce}, nil
}

// leader gives the rounds of one that knows nothing yet.
func (o *tooOld) leader(t *testing.T) (round func()) {
	a := &Ager{Rows: o, To: o, Now: func() mail.Time { return o.now }, PerSender: func() int { return 30 }, Log: slog.New(slog.DiscardHandler)}
	return func() {
		if err := a.Turn(t.Context()); err != nil {
			t.Fatal(err)
		}
		o.now = o.now.Add(remindEvery)
	}
}

func TestOldMailGoesBackNoFasterThanItsSenderIsTold(t *testing.T) {
	o := newTooOld()
	o.waits(200, spool.Message{From: "news@example.org"})
	o.waits(200, spool.Message{})
	o.waits(2, spool.Message{From: "els@example.org"})
	round := o.leader(t)
	for range 2 * time.Hour / remindEvery {
		round()
		o.owed = nil
	}
	if o.gone["news@example.org"] != 40 || o.gone[""] != 200 || o.gone["els@example.org"] != 2 {
		t.Errorf("in two hours went back: %v", o.gone)
	}
}

func TestAnotherLeaderReturnsNothingWhileEnoughIsOwed(t *testing.T) {
	o := newTooOld()
	o.waits(200, spool.Message{From: "news@example.org"})
	o.waits(20, spool.Message{From: "films@example.org", Size: 50 << 20})
	for range 3 {
		o.leader(t)()
	}
	if o.gone["news@example.org"] != 20 || o.gone["films@example.org"] != 2 {
		t.Errorf("nobody was told, and back went: %v", o.gone)
	}
}

func TestMailThatIsMarkedAsSpamDoesNotGoBack(t *testing.T) {
	o := newTooOld()
	o.waits(1, spool.Message{From: "forged@example.org", PrependHeaders: policy.SpamFlag})
	if o.leader(t)(); len(o.mail) != 1 {
		t.Errorf("back went: %v", o.gone)
	}
}
