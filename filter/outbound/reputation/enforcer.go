package reputation

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	rescanInterval = 5 * time.Minute // catches missed signals
	retryInterval  = 5 * time.Second // after an action on a busy queue; less than a queue stays reserved for it
	maxBatch       = 500             // messages per command
)

// EnforcerDeps holds the dependencies of an Enforcer.
type EnforcerDeps struct {
	Relay relay.Reader
	Spool spool.Reader
	// Act proposes an action, such as hold or release, on queued messages.
	Act func(context.Context, spool.Act) (spool.ActResult, error)
	// CloseSessions closes a server's SMTP sessions on this node. It must not block.
	CloseSessions func(relay.Client)
	// SendNotice sends the one-time notice that a server's status was lowered.
	SendNotice func(context.Context, *relay.Reputation)
	// SendBurstAlarm sends the notice for a pending alarm, and reports whether it cleared the alarm.
	SendBurstAlarm func(context.Context, *relay.BurstAlarm) bool
	// WouldHold returns the hold rule that matches a message, or 0.
	WouldHold func(spool.Message) (rulebook.ID, error)
	Spam      SpamNotifier
	Lifetime  func() time.Duration // of outbound mail
	Now       func() mail.Time
	Log       *slog.Logger
	Metrics   *metric.Registry
	Clustered bool // if set, holds and notices wait for SetLeader(true)
}

// Enforcer acts on changes in a server's status. Each node closes the sessions of unsafe servers. The leader also
// sends notices and burst alarms, holds queued mail, and removes expired spam. That work is derived from
// replicated state, so a new leader finishes what its predecessor left undone.
type Enforcer struct {
	deps     EnforcerDeps
	isLeader atomic.Bool
	wake     chan struct{} // capacity 1
	wasBusy  bool          // an action of the last scan has found a busy queue; only Run uses it

	held, changes *prometheus.CounterVec
	bursts        prometheus.Counter

	mu      sync.Mutex // guards changed; never held while blocking
	changed map[relay.Client]struct{}
}

// NewEnforcer returns an Enforcer.
func NewEnforcer(d EnforcerDeps) *Enforcer {
	e := &Enforcer{deps: d, wake: make(chan struct{}, 1), changed: map[relay.Client]struct{}{},
		held: d.Metrics.CounterVec("relay_held_total",
			"Queued messages that were held for an unsafe server or a spam run, released as forwarded or wanted, or removed as expired spam.", "action"),
		bursts: d.Metrics.Counter("relay_burst_alarms_total", "Alarms about customer servers that sent far more than usual. Counted on the leader."),
		changes: d.Metrics.CounterVecWithValues("relay_reputation_changes_total", "Reputation changes of customer servers, by new status. Counted on the leader.", "status",
			relay.Safe.String(), relay.Suspect.String(), relay.Unsafe.String())}
	e.isLeader.Store(!d.Clustered)
	return e
}

// SetLeader sets whether this node is the leader, which manages holds and notices.
func (e *Enforcer) SetLeader(on bool) {
	e.isLeader.Store(on)
	e.Wake()
}

// StatusChanged notifies the Enforcer that a server's status has changed. It never blocks.
func (e *Enforcer) StatusChanged(c relay.Client) {
	e.mu.Lock()
	e.changed[c] = struct{}{}
	e.mu.Unlock()
	e.Wake()
}

// Wake makes the Enforcer check for pending work, such as a burst alarm. It never blocks.
func (e *Enforcer) Wake() {
	select {
	case e.wake <- struct{}{}:
	default:
	}
}

// Run enforces status changes until ctx is done.
func (e *Enforcer) Run(ctx context.Context) error {
	for {
		e.closeUnsafeSessions()
		wait := rescanInterval
		if e.isLeader.Load() {
			e.sendBurstAlarms(ctx)
			wait = e.reconcile(ctx)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-e.wake:
		case <-time.After(wait):
		}
	}
}

// closeUnsafeSessions closes the sessions of the servers that have become unsafe.
func (e *Enforcer) closeUnsafeSessions() {
	e.mu.Lock()
	changed := e.changed
	e.changed = map[relay.Client]struct{}{}
	e.mu.Unlock()
	for c := range changed { // order does not matter
		rep, err := e.deps.Relay.Reputation(c)
		if err != nil || rep == nil {
			continue // the account was deleted
		}
		status := rep.StatusAt(e.deps.Now())
		if status == relay.Unsafe {
			e.deps.CloseSessions(c)
		}
		if e.isLeader.Load() {
			e.changes.WithLabelValues(status.String()).Inc()
		}
	}
}

func (e *Enforcer) sendBurstAlarms(ctx context.Context) {
	var err error
	for alarm := range e.deps.Relay.BurstAlarms(&err) {
		if e.deps.SendBurstAlarm(ctx, &alarm) {
			e.bursts.Inc()
		}
	}
	if err != nil && ctx.Err() == nil {
		e.deps.Log.Error("cannot read the pending burst alarms; will retry", "error", err)
	}
}

// reconcile sends the pending notices and updates the holds. It returns the time until it is due again.
func (e *Enforcer) reconcile(ctx context.Context) time.Duration {
	var err error
	e.wasBusy = false
	spam := e.startSpamScan(ctx, &err)
	anyUnsafe := false
	for rep := range e.deps.Relay.Reputations("", &err) {
		status := rep.StatusAt(spam.now)
		anyUnsafe = anyUnsafe || status == relay.Unsafe
		if status != relay.Safe && !rep.Notified {
			e.deps.SendNotice(ctx, &rep)
		}
	}
	actErr := e.updateHolds(ctx, spam, anyUnsafe, &err)
	if err := errors.Join(err, actErr); err != nil && ctx.Err() == nil {
		e.deps.Log.Error("cannot update all holds on outbound mail; will retry", "error", err)
	}
	switch {
	case actErr != nil || mail.IgnoreUndecodable(err) != nil: // the scan is incomplete
		return rescanInterval
	case e.wasBusy:
		return min(retryInterval, spam.finish(ctx))
	}
	return spam.finish(ctx)
}

// updateHolds applies spam runs to queued mail, and holds the mail of unsafe servers. That mail may be spam even after the
// server is cleaned, so only an operator releases it. Read errors are stored in scanErr, and do not prevent the holds.
func (e *Enforcer) updateHolds(ctx context.Context, spam *spamScan, anyUnsafe bool, scanErr *error) error {
	hold := &spool.Act{Action: spool.ActHold, By: relay.Actor, Reason: "the sending server is unsafe"}
	release := &spool.Act{Action: spool.ActRelease, By: relay.Actor, Reason: "the message is only forwarded"}
	holdSpam := &spool.Act{Action: spool.ActHold, By: spool.BySpamCheck, Reason: spool.SpamHoldReason}
	releaseSpam := &spool.Act{Action: spool.ActRelease, By: spool.BySpamCheck, Reason: "its text was released as wanted"}
	removeSpam := &spool.Act{Action: spool.ActRemove, By: spool.BySpamCheck, Reason: "held as spam for the whole outbound lifetime"}
	choose := func(m *spool.Message) *spool.Act {
		switch {
		case m.Sender == nil:
			return nil
		case m.Sender.Forwarded && m.Hold != nil && m.Hold.By == relay.Actor:
			return release
		case m.Sender.Forwarded: // written by third parties, not sent by the customer's server
			return nil
		}
		isBlocked := func() bool { return anyUnsafe && e.isBlocked(m) }
		switch action := spam.visit(m, isBlocked); {
		case action == spool.ActHold:
			return holdSpam
		case action == spool.ActRelease:
			return releaseSpam
		case action == spool.ActRemove:
			return removeSpam
		case rulebook.IsUnheldOrSuspended(m.Hold) && isBlocked():
			return hold
		}
		return nil
	}
	for q := range e.deps.Spool.Queues(spool.OutboundQueue(""), scanErr) {
		if !q.Name.IsOutbound() {
			break
		}
		if !anyUnsafe && !spam.anyActive && q.Held == 0 {
			continue
		}
		for m := range e.deps.Spool.Messages(q.Name, 0, scanErr) {
			act := choose(&m)
			if act == nil {
				continue
			}
			act.Items = append(act.Items, spool.Item{Queue: q.Name, ID: m.ID})
			if len(act.Items) < maxBatch {
				continue
			}
			if err := e.applyBatch(ctx, act); err != nil {
				return err
			}
		}
	}
	var err error
	for _, act := range []*spool.Act{holdSpam, hold, release, releaseSpam, removeSpam} {
		if len(act.Items) > 0 {
			err = errors.Join(err, e.applyBatch(ctx, act))
		}
	}
	return err
}

func (e *Enforcer) applyBatch(ctx context.Context, c *spool.Act) error {
	res, err := e.deps.Act(ctx, *c)
	if len(res.Busy) > 0 {
		err = nil // claimed by a delivery session; the next scan handles any that remain
		e.wasBusy = true
	}
	e.held.WithLabelValues(c.Action.String()).Add(float64(res.Done))
	if res.Done > 0 {
		e.deps.Log.Info("reputation action applied to queued mail: "+c.Action.String(), "messages", res.Done, "reason", c.Reason)
	}
	c.Items = nil
	return err
}

// isBlocked reports whether a message's sender is unsafe. The status of a new account with the same login does not count.
func (e *Enforcer) isBlocked(m *spool.Message) bool {
	isBlocked, _ := e.deps.Relay.IsBlocked(relay.Client{Login: m.Sender.Login, Server: m.Sender.Server}) // the next scan tries again
	if !isBlocked {
		return false
	}
	a, _ := directory.Reader{R: e.deps.Relay.R}.Account(m.Sender.Login) // a damaged account counts as the sender
	return !a.LocalAfter(m.Arrived)
}
