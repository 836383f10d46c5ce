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
	lookAgain = 5 * time.Minute // for what a hint did not tell, or a busy queue kept
	maxHeld   = 500             // messages in one command
)

// WardenDeps are the parts that a Warden stands on.
type WardenDeps struct {
	Relay relay.Reader
	Spool spool.Reader
	// Act does something to queued messages; cluster.Node does.
	Act func(context.Context, spool.Act) (spool.ActResult, error)
	// Close ends the SMTP sessions that a server has with this node. It must not wait.
	Close func(relay.Client)
	// Tell writes to people about a server that is trusted less, once.
	Tell    func(context.Context, *relay.Reputation)
	Now     func() mail.Time
	Log     *slog.Logger
	Metrics *metric.Registry
	Follow  bool // there are other nodes: only the leader's warden holds mail and writes letters
}

// Warden does what follows when a server's status is another: its sessions are closed on each
// node, people are told, and what is queued of it is held, or let go. All of that stands in rows,
// so what one leader leaves undone the next one does.
type Warden struct {
	d     WardenDeps
	leads atomic.Bool
	wake  chan struct{} // 1 deep

	held, changes *prometheus.CounterVec

	mu      sync.Mutex // guards changed; nothing is waited for while it is held
	changed map[relay.Client]struct{}
}

// NewWarden makes a Warden.
func NewWarden(d WardenDeps) *Warden {
	w := &Warden{d: d, wake: make(chan struct{}, 1), changed: map[relay.Client]struct{}{},
		held: d.Metrics.CounterVec("relay_held_total", "Queued messages that were held because the customer's server is unsafe, or later released.", "action"),
		changes: d.Metrics.CounterVecWithValues("relay_trust_changes_total", "Reputation changes of customer servers, by new status. Counted on the leader.", "status",
			relay.Safe.String(), relay.Suspect.String(), relay.Unsafe.String())}
	w.leads.Store(!d.Follow)
	return w
}

// Lead says whether this node is the one that holds and writes.
func (w *Warden) Lead(on bool) {
	w.leads.Store(on)
	w.hint()
}

// Changed hears of a server whose status is another now. It never waits.
func (w *Warden) Changed(c relay.Client) {
	w.mu.Lock()
	w.changed[c] = struct{}{}
	w.mu.Unlock()
	w.hint()
}

func (w *Warden) hint() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// Run works until ctx ends.
func (w *Warden) Run(ctx context.Context) error {
	for {
		w.close()
		if w.leads.Load() {
			w.look(ctx)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-w.wake:
		case <-time.After(lookAgain):
		}
	}
}

// close ends the sessions of servers that may send nothing any more.
func (w *Warden) close() {
	w.mu.Lock()
	changed := w.changed
	w.changed = map[relay.Client]struct{}{}
	w.mu.Unlock()
	for c := range changed { // order does not matter
		s, err := w.d.Relay.Reputation(c)
		if err != nil || s == nil {
			continue // its account has gone
		}
		status := s.StatusAt(w.d.Now())
		if status == relay.Unsafe {
			w.d.Close(c)
		}
		if w.leads.Load() {
			w.changes.WithLabelValues(status.String()).Inc()
		}
	}
}

func (w *Warden) look(ctx context.Context) {
	now, all := w.d.Now(), map[relay.Client]relay.Status{}
	anyUnsafe := false
	var err error
	for s := range w.d.Relay.Reputations("", &err) {
		status := s.StatusAt(now)
		all[s.Client] = status
		anyUnsafe = anyUnsafe || status == relay.Unsafe
		if status != relay.Safe && !s.Notified {
			w.d.Tell(ctx, &s)
		}
	}
	if len(all) > 0 {
		err = errors.Join(err, w.walk(ctx, all, anyUnsafe))
	}
	if err != nil && ctx.Err() == nil {
		w.d.Log.Error("cannot hold or release all mail from unsafe servers; will retry", "error", err)
	}
}

// walk looks at the mail to the world: that of unsafe servers is held, and what was held of others
// may go. What an operator holds stays so. A server that nothing is known of any more, because its
// account has gone, keeps its mail held.
func (w *Warden) walk(ctx context.Context, all map[relay.Client]relay.Status, anyUnsafe bool) error {
	hold, free := spool.Act{Action: spool.ActHold, By: relay.Actor, Reason: "the sending server is unsafe"}, spool.Act{Action: spool.ActRelease, By: relay.Actor, Reason: "the sending server is no longer blocked"}
	var err error
	for q := range w.d.Spool.Queues(spool.OutboundQueue(""), &err) {
		if !q.Name.IsOutbound() {
			break
		}
		if !anyUnsafe && q.Held == 0 {
			continue
		}
		for m := range w.d.Spool.Messages(q.Name, 0, &err) {
			if m.Sender == nil {
				continue
			}
			status, known := all[relay.Client{Login: m.Sender.Login, Server: m.Sender.Server}]
			if known && w.sentByFormerAccount(&m) {
				continue
			}
			if m.Sender.Forwarded { // others have written it, and no server of his has sent it
				status, known = relay.Safe, true
			}
			switch it := (spool.Item{Queue: q.Name, ID: m.ID}); {
			case status == relay.Unsafe && rulebook.Passing(m.Hold):
				hold.Items = append(hold.Items, it)
			case known && status != relay.Unsafe && m.Hold != nil && m.Hold.By == relay.Actor:
				free.Items = append(free.Items, it)
			default:
				continue
			}
			for _, c := range []*spool.Act{&hold, &free} {
				if len(c.Items) >= maxHeld {
					if err := w.act(ctx, c); err != nil {
						return err
					}
				}
			}
		}
	}
	for _, c := range []*spool.Act{&hold, &free} {
		if len(c.Items) > 0 {
			err = errors.Join(err, w.act(ctx, c)) // one damaged row keeps nobody's mail from being held
		}
	}
	return err
}

func (w *Warden) act(ctx context.Context, c *spool.Act) error {
	done, err := w.d.Act(ctx, *c)
	if len(done.Busy) > 0 {
		err = nil // a session keeps them; the next look finds those that are left
	}
	w.held.WithLabelValues(c.Action.String()).Add(float64(done.Done))
	if done.Done > 0 {
		w.d.Log.Info("reputation action applied to queued mail: "+c.Action.String(), "messages", done.Done, "reason", c.Reason)
	}
	c.Items = nil
	return err
}

// sentByFormerAccount reports whether the sender's login has been reused since m arrived. The status of the
// new account's servers must neither hold nor release such mail.
func (w *Warden) sentByFormerAccount(m *spool.Message) bool {
	a, _ := directory.Reader{R: w.d.Relay.R}.Account(m.Sender.Login) // a damaged account counts as the sender
	return a.CreatedAfter(m.Arrived)
}
