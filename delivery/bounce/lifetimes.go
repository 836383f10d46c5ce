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

// LifetimeEnforcer finds customers' mail that has reached the ages of its domain (B25), and has it told of or returned.
// Turn is called every now and then, by one goroutine; most calls do nothing.
type LifetimeEnforcer struct {
	State interface {
		AgingMessages(now mail.Time, err *error) iter.Seq[spool.AgingMessage]
		pendingDSNReader
	}
	Proposer interface {
		EnforceLifetimes(ctx context.Context, c spool.EnforceLifetimes) (spool.EnforceResult, error)
	}
	Now       func() mail.Time
	PerSender func() int // the setting of that name
	Log       *slog.Logger

	scanState
	pacer bouncePacer
}

// RunOnce is one turn. What it had no time for is done by the next.
func (e *LifetimeEnforcer) RunOnce(ctx context.Context) error {
	now := e.Now()
	if !e.beginScan(now) {
		return nil
	}
	if err := e.pacer.beginScan(e.State, now, e.PerSender()); err != nil {
		return err
	}
	var c spool.EnforceLifetimes
	var err error
	warned := 0
	flush := func() error {
		res, err := e.Proposer.EnforceLifetimes(ctx, c)
		for _, it := range res.Bounced {
			e.Log.Info("message bounced: domain queue lifetime exceeded", "id", it.ID.String(), "queue", string(it.Queue))
		}
		warned, c = warned+len(res.Delayed), spool.EnforceLifetimes{}
		return err
	}
	for msg := range e.State.AgingMessages(now, &err) {
		if e.add(&c, &msg); c.Len() >= scanBatchSize {
			if err := flush(); err != nil {
				return err
			}
		}
	}
	if err == nil && c.Len() > 0 {
		err = flush()
	}
	e.endScan(now, warned, err)
	return err
}

func (e *LifetimeEnforcer) add(c *spool.EnforceLifetimes, msg *spool.AgingMessage) {
	if msg.NeedsCheck {
		c.Check = append(c.Check, msg.Queue)
	}
	it := spool.Item{Queue: msg.Queue, ID: msg.ID}
	// The sender of spam is forged and must not be written to. But the mark may be wrong, so it cannot leave in silence.
	spam := strings.Contains(msg.PrependHeaders, policy.SpamFlag)
	switch {
	case msg.Expired && !spam: // of those recipients nobody hears any more that they are late
		if e.pacer.allow(&msg.Message) {
			c.Bounce = append(c.Bounce, it)
		}
	case !msg.Delayed:
	case !spam && e.allowWarning(msg.From):
		c.Warn = append(c.Warn, it)
	default:
		c.Suppress = append(c.Suppress, it)
	}
}

type pendingDSNReader interface {
	PendingDSNs(after spool.DSNKey, limit int) ([]spool.PendingDSN, error)
}

// PerSender is the setting of that name.
func (s *Server) PerSender() int { return s.config().PerSender }

// bouncePacer lets mail go back no faster than its senders are told of it: what is too much for the restraint is told to
// nobody. The rest stays in its queue. Another leader begins another hour, but sees what is owed.
type bouncePacer struct {
	limit       int // for one sender in an hour; 0: any number
	windowStart mail.Time
	bounced     map[mail.Address]int        // in the hour since then
	pending     map[mail.Address]dsnBacklog // with what this round adds
}

// dsnBacklog is what one sender is still to be told.
type dsnBacklog struct {
	count int
	size  int64
}

// beginScan is called before each round.
func (p *bouncePacer) beginScan(state pendingDSNReader, now mail.Time, perSender int) error {
	if p.limit = 0; perSender == 0 {
		return nil
	}
	p.limit, p.pending = max(1, perSender-maxWarningsPerHour), map[mail.Address]dsnBacklog{}
	if p.bounced == nil || windowExpired(p.windowStart, now) {
		p.windowStart, p.bounced = now, map[mail.Address]int{}
	}
	for after := (spool.DSNKey{}); ; {
		page, err := state.PendingDSNs(after, pageSize)
		if err != nil && mail.KindOf(err) != mail.Broken { // else only damaged rows are left
			return err
		}
		for _, dsn := range page {
			p.addPending(dsn.From, dsn.Size)
			after = dsn.Key
		}
		if len(page) < pageSize {
			return nil
		}
	}
}

func (p *bouncePacer) addPending(from mail.Address, size int64) {
	p.pending[from] = dsnBacklog{p.pending[from].count + 1, p.pending[from].size + size}
}

// allow reports whether a message may go back now, and counts it. Half of what may wait for a sender is left to other news.
func (p *bouncePacer) allow(msg *spool.Message) bool {
	if p.limit == 0 || msg.From.IsNull() || !slices.ContainsFunc(msg.To, func(r spool.Recipient) bool { return r.Notify.OnFailure() }) {
		return true
	}
	backlog := p.pending[msg.From]
	if p.bounced[msg.From] >= p.limit || backlog.count >= min(p.limit, maxPendingPerSender/2) || backlog.count > 0 && backlog.size+msg.BodySize() > maxPendingBytes/2 {
		return false
	}
	p.bounced[msg.From]++
	p.addPending(msg.From, msg.BodySize())
	return true
}
