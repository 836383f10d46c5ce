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
	rescanInterval = 5 * time.Minute // catches missed signals and queues that were busy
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
	Now            func() mail.Time
	Log            *slog.Logger
	Metrics        *metric.Registry
	Clustered      bool // if set, holds and notices wait for SetLeader(true)
}

// Enforcer acts on changes in a server's status. Each node closes the sessions of unsafe servers. The leader also
// sends notices and burst alarms, and holds the server's queued mail. That work is derived from
// replicated state, so a new leader finishes what its predecessor left undone.
type Enforcer struct {
	deps     EnforcerDeps
	isLeader atomic.Bool
	wake     chan struct{} // capacity 1

	held, changes *prometheus.CounterVec
	bursts        prometheus.Counter

	mu      sync.Mutex // guards changed; never held while blocking
	changed map[relay.Client]struct{}
}

// NewEnforcer returns an Enforcer.
func NewEnforcer(d EnforcerDeps) *Enforcer {
	e := &Enforcer{deps: d, wake: make(chan struct{}, 1), changed: map[relay.Client]struct{}{},
		held:   d.Metrics.CounterVec("relay_held_total", "Queued messages that were held because the customer's server is unsafe, or released because they are only forwarded.", "action"),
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
		if e.isLeader.Load() {
			e.sendBurstAlarms(ctx)
			e.reconcile(ctx)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-e.wake:
		case <-time.After(rescanInterval):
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

func (e *Enforcer) reconcile(ctx context.Context) {
	now, statuses := e.deps.Now(), map[relay.Client]relay.Status{}
	anyUnsafe := false
	var err error
	for rep := range e.deps.Relay.Reputations("", &err) {
		status := rep.StatusAt(now)
		statuses[rep.Client] = status
		anyUnsafe = anyUnsafe || status == relay.Unsafe
		if status != relay.Safe && !rep.Notified {
			e.deps.SendNotice(ctx, &rep)
		}
	}
	if len(statuses) > 0 {
		err = errors.Join(err, e.updateHolds(ctx, statuses, anyUnsafe))
	}
	if err != nil && ctx.Err() == nil {
		e.deps.Log.Error("cannot hold or release all mail from unsafe servers; will retry", "error", err)
	}
}

// updateHolds holds the queued outbound mail of unsafe servers. That mail may be spam even after the server is cleaned,
// so only an operator releases it.
func (e *Enforcer) updateHolds(ctx context.Context, statuses map[relay.Client]relay.Status, anyUnsafe bool) error {
	hold := spool.Act{Action: spool.ActHold, By: relay.Actor, Reason: "the sending server is unsafe"}
	release := spool.Act{Action: spool.ActRelease, By: relay.Actor, Reason: "the message is only forwarded"}
	var err error
	for q := range e.deps.Spool.Queues(spool.OutboundQueue(""), &err) {
		if !q.Name.IsOutbound() {
			break
		}
		if !anyUnsafe && q.Held == 0 {
			continue
		}
		for m := range e.deps.Spool.Messages(q.Name, 0, &err) {
			if m.Sender == nil {
				continue
			}
			switch it := (spool.Item{Queue: q.Name, ID: m.ID}); {
			case m.Sender.Forwarded && m.Hold != nil && m.Hold.By == relay.Actor:
				release.Items = append(release.Items, it)
			case m.Sender.Forwarded: // written by third parties, not sent by the customer's server
				continue
			case rulebook.IsUnheldOrSuspended(m.Hold) && e.isUnsafe(statuses, m.Sender) && !e.sentByFormerAccount(&m):
				hold.Items = append(hold.Items, it)
			default:
				continue
			}
			for _, c := range []*spool.Act{&hold, &release} {
				if len(c.Items) >= maxBatch {
					if err := e.applyBatch(ctx, c); err != nil {
						return err
					}
				}
			}
		}
	}
	for _, c := range []*spool.Act{&hold, &release} {
		if len(c.Items) > 0 {
			err = errors.Join(err, e.applyBatch(ctx, c)) // even after a scan error, so that a damaged record does not prevent holds
		}
	}
	return err
}

// isUnsafe reports whether a message's sender is unsafe. The status of an account's password also covers its user
// mailboxes.
func (e *Enforcer) isUnsafe(statuses map[relay.Client]relay.Status, s *spool.Sender) bool {
	status := statuses[relay.Client{Login: s.Login, Server: s.Server}]
	if s.Server == "" {
		owner, _ := directory.Reader{R: e.deps.Relay.R}.Customer(s.Login) // a damaged record has no owner
		status = max(status, statuses[relay.Client{Login: owner}])
	}
	if status == relay.Unsafe || !e.deps.Relay.IsFormerServer(relay.Client{Login: s.Login, Server: s.Server}) {
		return status == relay.Unsafe
	}
	var err error // a damaged server has no status
	for server := range e.deps.Relay.Servers(s.Login, &err) {
		if statuses[relay.Client{Login: s.Login, Server: server.Name}] == relay.Unsafe {
			return true
		}
	}
	return false
}

func (e *Enforcer) applyBatch(ctx context.Context, c *spool.Act) error {
	res, err := e.deps.Act(ctx, *c)
	if len(res.Busy) > 0 {
		err = nil // claimed by a delivery session; the next scan handles any that remain
	}
	e.held.WithLabelValues(c.Action.String()).Add(float64(res.Done))
	if res.Done > 0 {
		e.deps.Log.Info("reputation action applied to queued mail: "+c.Action.String(), "messages", res.Done, "reason", c.Reason)
	}
	c.Items = nil
	return err
}

// sentByFormerAccount reports whether the sender's login has been reused since m arrived. The status of the
// new account's servers must not hold such mail.
func (e *Enforcer) sentByFormerAccount(m *spool.Message) bool {
	a, _ := directory.Reader{R: e.deps.Relay.R}.Account(m.Sender.Login) // a damaged account counts as the sender
	return a.LocalAfter(m.Arrived)
}
