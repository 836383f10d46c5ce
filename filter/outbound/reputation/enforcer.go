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
	rescanInterval = 5 * time.Minute // for what a hint did not tell, or a busy queue kept
	maxBatch       = 500             // messages in one command
)

// EnforcerDeps are the parts that a Warden stands on.
type EnforcerDeps struct {
	Relay relay.Reader
	Spool spool.Reader
	// Act does something to queued messages; cluster.Node does.
	Act func(context.Context, spool.Act) (spool.ActResult, error)
	// CloseSessions ends the SMTP sessions that a server has with this node. It must not wait.
	CloseSessions func(relay.Client)
	// SendNotice writes to people about a server that is trusted less, once.
	SendNotice func(context.Context, *relay.Reputation)
	Now        func() mail.Time
	Log        *slog.Logger
	Metrics    *metric.Registry
	Clustered  bool // there are other nodes: only the leader's warden holds mail and writes letters
}

// Enforcer does what follows when a server's status is another: its sessions are closed on each
// node, people are told, and what is queued of it is held, or let go. All of that stands in rows,
// so what one leader leaves undone the next one does.
type Enforcer struct {
	deps     EnforcerDeps
	isLeader atomic.Bool
	wake     chan struct{} // 1 deep

	held, changes *prometheus.CounterVec

	mu      sync.Mutex // guards changed; nothing is waited for while it is held
	changed map[relay.Client]struct{}
}

// NewEnforcer makes a Warden.
func NewEnforcer(d EnforcerDeps) *Enforcer {
	e := &Enforcer{deps: d, wake: make(chan struct{}, 1), changed: map[relay.Client]struct{}{},
		held: d.Metrics.CounterVec("relay_held_total", "Queued messages that were held because the customer's server is unsafe, or later released.", "action"),
		changes: d.Metrics.CounterVecWithValues("relay_trust_changes_total", "Reputation changes of customer servers, by new status. Counted on the leader.", "status",
			relay.Safe.String(), relay.Suspect.String(), relay.Unsafe.String())}
	e.isLeader.Store(!d.Clustered)
	return e
}

// SetLeader says whether this node is the one that holds and writes.
func (e *Enforcer) SetLeader(on bool) {
	e.isLeader.Store(on)
	e.signal()
}

// StatusChanged hears of a server whose status is another now. It never waits.
func (e *Enforcer) StatusChanged(c relay.Client) {
	e.mu.Lock()
	e.changed[c] = struct{}{}
	e.mu.Unlock()
	e.signal()
}

func (e *Enforcer) signal() {
	select {
	case e.wake <- struct{}{}:
	default:
	}
}

// Run works until ctx ends.
func (e *Enforcer) Run(ctx context.Context) error {
	for {
		e.closeUnsafeSessions()
		if e.isLeader.Load() {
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

// closeUnsafeSessions ends the sessions of servers that may send nothing any more.
func (e *Enforcer) closeUnsafeSessions() {
	e.mu.Lock()
	changed := e.changed
	e.changed = map[relay.Client]struct{}{}
	e.mu.Unlock()
	for c := range changed { // order does not matter
		rep, err := e.deps.Relay.Reputation(c)
		if err != nil || rep == nil {
			continue // its account has gone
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

// updateHolds looks at the mail to the world: that of unsafe servers is held, and what was held of others
// may go. What an operator holds stays so. A server that nothing is known of any more, because its
// account has gone, keeps its mail held.
func (e *Enforcer) updateHolds(ctx context.Context, statuses map[relay.Client]relay.Status, anyUnsafe bool) error {
	hold, release := spool.Act{Action: spool.ActHold, By: relay.Actor, Reason: "the sending server is unsafe"}, spool.Act{Action: spool.ActRelease, By: relay.Actor, Reason: "the sending server is no longer blocked"}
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
			status, known := statuses[relay.Client{Login: m.Sender.Login, Server: m.Sender.Server}]
			if known && e.sentByFormerAccount(&m) {
				continue
			}
			if m.Sender.Forwarded { // others have written it, and no server of his has sent it
				status, known = relay.Safe, true
			}
			switch it := (spool.Item{Queue: q.Name, ID: m.ID}); {
			case status == relay.Unsafe && rulebook.IsUnheldOrSuspended(m.Hold):
				hold.Items = append(hold.Items, it)
			case known && status != relay.Unsafe && m.Hold != nil && m.Hold.By == relay.Actor:
				release.Items = append(release.Items, it)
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
			err = errors.Join(err, e.applyBatch(ctx, c)) // one damaged row keeps nobody's mail from being held
		}
	}
	return err
}

func (e *Enforcer) applyBatch(ctx context.Context, c *spool.Act) error {
	res, err := e.deps.Act(ctx, *c)
	if len(res.Busy) > 0 {
		err = nil // a session keeps them; the next look finds those that are left
	}
	e.held.WithLabelValues(c.Action.String()).Add(float64(res.Done))
	if res.Done > 0 {
		e.deps.Log.Info("reputation action applied to queued mail: "+c.Action.String(), "messages", res.Done, "reason", c.Reason)
	}
	c.Items = nil
	return err
}

// sentByFormerAccount reports whether the sender's login has been reused since m arrived. The status of the
// new account's servers must neither hold nor release such mail.
func (e *Enforcer) sentByFormerAccount(m *spool.Message) bool {
	a, _ := directory.Reader{R: e.deps.Relay.R}.Account(m.Sender.Login) // a damaged account counts as the sender
	return a.CreatedAfter(m.Arrived)
}
