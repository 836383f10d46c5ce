package bounce

import (
	"context"
	"iter"
	"log/slog"
	"slices"
	"strings"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Ager finds customers' mail that has reached the ages of its domain (B25), and has it told of or returned.
// Turn is called every now and then, by one goroutine; most calls do nothing.
type Ager struct {
	Rows interface {
		AgingMessages(now mail.Time, err *error) iter.Seq[spool.AgingMessage]
		owedRows
	}
	To interface {
		EnforceLifetimes(ctx context.Context, c spool.EnforceLifetimes) (spool.EnforceResult, error)
	}
	Now       func() mail.Time
	PerSender func() int // the setting of that name
	Log       *slog.Logger

	rounds
	pace pace
}

// Turn is one turn. What it had no time for is done by the next.
func (a *Ager) Turn(ctx context.Context) error {
	now := a.Now()
	if !a.begin(now) {
		return nil
	}
	if err := a.pace.begin(a.Rows, now, a.PerSender()); err != nil {
		return err
	}
	var c spool.EnforceLifetimes
	var err error
	heard := 0
	send := func() error {
		did, err := a.To.EnforceLifetimes(ctx, c)
		for _, it := range did.Bounced {
			a.Log.Info("message bounced: domain queue lifetime exceeded", "id", it.ID.String(), "queue", string(it.Queue))
		}
		heard, c = heard+len(did.Delayed), spool.EnforceLifetimes{}
		return err
	}
	for msg := range a.Rows.AgingMessages(now, &err) {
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

func (a *Ager) add(c *spool.EnforceLifetimes, msg *spool.AgingMessage) {
	if msg.NeedsCheck {
		c.Check = append(c.Check, msg.Queue)
	}
	it := spool.Item{Queue: msg.Queue, ID: msg.ID}
	// The sender of spam is forged and must not be written to. But the mark may be wrong, so it cannot leave in silence.
	spam := strings.Contains(msg.PrependHeaders, policy.SpamFlag)
	switch {
	case msg.Expired && !spam: // of those recipients nobody hears any more that they are late
		if a.pace.allows(&msg.Message) {
			c.Bounce = append(c.Bounce, it)
		}
	case !msg.Delayed:
	case !spam && a.tells(msg.From):
		c.Warn = append(c.Warn, it)
	default:
		c.Suppress = append(c.Suppress, it)
	}
}

type owedRows interface {
	PendingDSNs(after spool.DSNKey, limit int) ([]spool.PendingDSN, error)
}

// PerSender is the setting of that name.
func (s *Server) PerSender() int { return s.config().PerSender }

// pace lets mail go back no faster than its senders are told of it: what is too much for the restraint is told to
// nobody. The rest stays in its queue. Another leader begins another hour, but sees what is owed.
type pace struct {
	most  int // for one sender in an hour; 0: any number
	since mail.Time
	gone  map[mail.Address]int  // in the hour since then
	owed  map[mail.Address]debt // with what this round adds
}

// debt is what one sender is still to be told.
type debt struct {
	rows int
	size int64
}

// begin is called before each round.
func (p *pace) begin(rows owedRows, now mail.Time, perSender int) error {
	if p.most = 0; perSender == 0 {
		return nil
	}
	p.most, p.owed = max(1, perSender-remindersHour), map[mail.Address]debt{}
	if p.gone == nil || past(p.since, now) {
		p.since, p.gone = now, map[mail.Address]int{}
	}
	for after := (spool.DSNKey{}); ; {
		page, err := rows.PendingDSNs(after, pageRows)
		if err != nil && mail.KindOf(err) != mail.Broken { // else only damaged rows are left
			return err
		}
		for _, o := range page {
			p.owe(o.From, o.Size)
			after = o.Key
		}
		if len(page) < pageRows {
			return nil
		}
	}
}

func (p *pace) owe(from mail.Address, size int64) {
	p.owed[from] = debt{p.owed[from].rows + 1, p.owed[from].size + size}
}

// allows reports whether a message may go back now, and counts it. Half of what may wait for a sender is left to other news.
func (p *pace) allows(msg *spool.Message) bool {
	if p.most == 0 || msg.From.IsNull() || !slices.ContainsFunc(msg.To, func(r spool.Recipient) bool { return r.Notify.OnFailure() }) {
		return true
	}
	d := p.owed[msg.From]
	if p.gone[msg.From] >= p.most || d.rows >= min(p.most, waitingRows/2) || d.rows > 0 && d.size+msg.BodySize() > waitingSize/2 {
		return false
	}
	p.gone[msg.From]++
	p.owe(msg.From, msg.BodySize())
	return true
}
