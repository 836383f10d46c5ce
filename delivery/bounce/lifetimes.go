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
//
// It expires mail no faster than the DSNs can be sent, because rateLimiter discards an excessive backlog of DSNs. The
// remaining mail stays queued. A new leader starts with fresh hourly counts, but still takes the pending DSNs into
// account.
type LifetimeEnforcer struct {
	State interface {
		AgingMessages(now mail.Time, err *error) iter.Seq[spool.AgingMessage]
		PendingDSNs(after spool.DSNKey, limit int) ([]spool.PendingDSN, error)
	}
	Proposer interface {
		EnforceLifetimes(ctx context.Context, c spool.EnforceLifetimes) (spool.EnforceResult, error)
	}
	Now    func() mail.Time
	Config func() Config
	Log    *slog.Logger

	scanState
	limit   int                         // bounces per sender per hour; 0 for no limit
	pending map[mail.Address]dsnBacklog // includes the bounces of the current scan
}

// RunOnce scans for delayed and expired mail if a scan is due. If it is interrupted, the next call does the
// remaining work.
func (e *LifetimeEnforcer) RunOnce(ctx context.Context) error {
	now := e.Now()
	if !e.beginScan(now) {
		return nil
	}
	if err := e.countPending(); err != nil {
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
		if e.allowBounce(&msg.Message) {
			c.Bounce = append(c.Bounce, it)
		}
	case !msg.Delayed:
	case !spam && e.allowWarning(msg.From):
		c.Warn = append(c.Warn, it)
	default:
		c.Suppress = append(c.Suppress, it)
	}
}

// dsnBacklog is the number of a sender's pending DSNs and the total size of their original messages.
type dsnBacklog struct {
	count int
	size  int64
}

// countPending sets the limit and counts each sender's pending DSNs. It must be called before each scan.
func (e *LifetimeEnforcer) countPending() error {
	perSender := e.Config().PerSender
	if e.limit = 0; perSender == 0 {
		return nil
	}
	e.limit, e.pending = max(1, perSender-maxWarningsPerHour), map[mail.Address]dsnBacklog{}
	for after := (spool.DSNKey{}); ; {
		page, err := e.State.PendingDSNs(after, pageSize)
		if err != nil && mail.KindOf(err) != mail.Broken { // Broken means that only damaged records remain
			return err
		}
		for _, dsn := range page {
			e.addPending(dsn.From, dsn.Size)
			after = dsn.Key
		}
		if len(page) < pageSize {
			return nil
		}
	}
}

func (e *LifetimeEnforcer) addPending(from mail.Address, size int64) {
	e.pending[from] = dsnBacklog{e.pending[from].count + 1, e.pending[from].size + size}
}

// allowBounce reports whether msg may bounce now, and counts it if so. It leaves half of the sender's backlog limit for
// other DSNs.
func (e *LifetimeEnforcer) allowBounce(msg *spool.Message) bool {
	if e.limit == 0 || msg.From.IsNull() || !slices.ContainsFunc(msg.To, func(r spool.Recipient) bool { return r.Notify.OnFailure() }) {
		return true
	}
	backlog := e.pending[msg.From]
	isTooLarge := backlog.count > 0 && backlog.size+msg.BodySize() > maxPendingBytes/2
	if e.bounced[msg.From] >= e.limit || backlog.count >= min(e.limit, maxPendingPerSender/2) || isTooLarge {
		return false
	}
	e.bounced[msg.From]++
	e.addPending(msg.From, msg.BodySize())
	return true
}
