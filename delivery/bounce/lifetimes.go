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

// LifetimeEnforcer requests delay warnings and bounces for customers' mail that has reached its domain's delay
// warning time or queue lifetime (guarantee B25). One goroutine must call RunOnce periodically; most calls do
// nothing.
type LifetimeEnforcer struct {
	State interface {
		AgingMessages(now mail.Time, err *error) iter.Seq[spool.AgingMessage]
		pendingDSNReader
	}
	Proposer interface {
		EnforceLifetimes(ctx context.Context, c spool.EnforceLifetimes) (spool.EnforceResult, error)
	}
	Now       func() mail.Time
	PerSender func() int // returns Config.PerSender
	Log       *slog.Logger

	scanState
	pacer bouncePacer
}

// RunOnce scans for delayed and expired mail if a scan is due. If it is interrupted, the next call does the
// remaining work.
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
	flush := func() error {
		res, err := e.Proposer.EnforceLifetimes(ctx, c)
		for _, it := range res.Bounced {
			e.Log.Info("message bounced: domain queue lifetime exceeded", "id", it.ID.String(), "queue", string(it.Queue))
		}
		c = spool.EnforceLifetimes{}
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
	e.endScan(now, err)
	return err
}

func (e *LifetimeEnforcer) add(c *spool.EnforceLifetimes, msg *spool.AgingMessage) {
	if msg.NeedsCheck {
		c.Check = append(c.Check, msg.Queue)
	}
	it := spool.Item{Queue: msg.Queue, ID: msg.ID}
	// Spam has a forged sender, so it must not cause a DSN. The classification may be wrong, so it cannot be
	// dropped silently either. It stays queued.
	spam := strings.Contains(msg.PrependHeaders, policy.SpamFlag) || msg.IsTaggedByRescan()
	switch {
	case msg.Expired && !spam: // an expired message gets no delay warning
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

// PerSender returns the current Config.PerSender.
func (s *Service) PerSender() int { return s.config().PerSender }

// bouncePacer expires mail no faster than its DSNs can be sent, because rateLimiter discards an excessive backlog
// of DSNs. The remaining mail stays queued. A new leader starts with fresh hourly counts, but still takes the
// pending DSNs into account.
type bouncePacer struct {
	limit       int // bounces per sender per hour; 0 for no limit
	windowStart mail.Time
	bounced     map[mail.Address]int        // bounces since windowStart
	pending     map[mail.Address]dsnBacklog // includes the bounces of the current scan
}

// dsnBacklog is the number of a sender's pending DSNs and the total size of their original messages.
type dsnBacklog struct {
	count int
	size  int64
}

// beginScan sets the limit and counts each sender's pending DSNs. It must be called before each scan.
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
		if err != nil && mail.KindOf(err) != mail.Broken { // Broken means that only damaged records remain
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

// allow reports whether msg may bounce now, and counts it if so. It leaves half of the sender's backlog limit for
// other DSNs.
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
