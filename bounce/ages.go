package bounce

import (
	"context"
	"iter"
	"log/slog"
	"strings"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Ager finds customers' mail that has reached the ages of its domain (B25), and has it told of or returned.
// Turn is called every now and then, by one goroutine; most calls do nothing.
type Ager struct {
	Rows interface {
		Aging(now mail.Time, err *error) iter.Seq[spool.Aging]
	}
	To interface {
		Age(ctx context.Context, c spool.Age) (spool.Aged, error)
	}
	Now func() mail.Time
	Log *slog.Logger

	rounds
}

// Turn is one turn. What it had no time for is done by the next.
func (a *Ager) Turn(ctx context.Context) error {
	now := a.Now()
	if !a.begin(now) {
		return nil
	}
	var c spool.Age
	var err error
	heard := 0
	send := func() error {
		did, err := a.To.Age(ctx, c)
		for _, it := range did.Returned {
			a.Log.Info("mail goes back, for it is as old as its domain allows", "id", it.ID.String(), "queue", string(it.Queue))
		}
		heard, c = heard+len(did.Late), spool.Age{}
		return err
	}
	for msg := range a.Rows.Aging(now, &err) {
		if a.add(&c, &msg); c.Len() >= remindBatch {
			if err := send(); err != nil {
				return err
			}
		}
	}
	if err == nil && c.Len() > 0 {
		err = send()
	}
	a.end(now, heard, err)
	return err
}

func (a *Ager) add(c *spool.Age, msg *spool.Aging) {
	if msg.Look {
		c.Look = append(c.Look, msg.Queue)
	}
	it := spool.Item{Queue: msg.Queue, ID: msg.ID}
	if msg.Over { // before all else: of those recipients nobody hears any more that they are late
		c.Return = append(c.Return, it)
	}
	switch {
	case !msg.Late:
	case !strings.Contains(msg.Fields, policy.SpamFlag) && a.tells(msg.From): // the sender of spam is forged
		c.Tell = append(c.Tell, it)
	default:
		c.Quiet = append(c.Quiet, it)
	}
}
