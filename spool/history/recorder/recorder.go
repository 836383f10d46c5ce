// Package recorder brings refused attempts from all SMTP sessions of a node into the history.
//
// An attempt stands there at once. In a flood the first of each kind do, and the rest are
// counted: a kind is an account, a verdict, a reason and the client's network.
package recorder

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// Bounds of what is gathered.
const (
	minWriteInterval      = time.Second      // between two notes
	aggregateWindow       = time.Minute      // a count is written down after so long
	maxPending            = 50               // attempts in one note that are written down one by one
	maxPendingPerGroup    = 10               // and of them those of one kind
	maxPendingBytes       = 128 << 10        // and their words together
	maxGroups             = 1000             // counts at a time; what is of other kinds is counted by its verdict alone
	maxAggregatesPerWrite = 200              // counts in one note
	writeTimeout          = 20 * time.Second // with one note
)

// Store takes notes; cluster.Node does.
type Store interface {
	RecordRefusals(context.Context, history.RecordRefusals) error
}

// Recorder gathers.
type Recorder struct {
	store Store
	log   *slog.Logger
	wake  chan struct{} // 1 deep: there is something

	mu              sync.Mutex // guards what follows; nothing is waited for while it is held
	pending         []timedAttempt
	pendingBytes    int
	pendingPerGroup map[groupKey]int // of singles
	aggregates      map[groupKey]*aggregate
}

type timedAttempt struct {
	history.Attempt
	at time.Time
}

// groupKey is what attempts that are counted together have in common. Its zero Login, reason and
// network stand for several, too.
type groupKey struct {
	login    mail.Login
	outbound bool
	verdict  history.Verdict
	reason   string
	network  string
}

type aggregate struct {
	attempt     history.Attempt
	first, last time.Time
	count       int64
}

// New makes a gatherer, which gathers before it runs, too.
func New(store Store, log *slog.Logger) *Recorder {
	return &Recorder{store: store, log: log, wake: make(chan struct{}, 1), pendingPerGroup: map[groupKey]int{}, aggregates: map[groupKey]*aggregate{}}
}

// RecordRefusal takes an attempt that was refused now. It never waits.
func (r *Recorder) RecordRefusal(a history.Attempt) {
	now := time.Now()
	if len(a.To) > history.MaxRecipients {
		a.To = a.To[:history.MaxRecipients]
	}
	k, bits := groupOf(&a)
	size := len(a.From) + len(a.Helo) + len(a.Reason) + len(a.Reply)
	for _, to := range a.To {
		size += len(to)
	}
	r.mu.Lock()
	if len(r.pending) < maxPending && r.pendingPerGroup[k] < maxPendingPerGroup && r.pendingBytes+size <= maxPendingBytes && r.aggregates[k] == nil {
		r.pending, r.pendingBytes = append(r.pending, timedAttempt{a, now}), r.pendingBytes+size
		r.pendingPerGroup[k]++
	} else {
		r.addToAggregate(k, bits, &a, now)
	}
	r.mu.Unlock()
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// Bits of a client's network.
const (
	ipv4PrefixBits = 24
	ipv6PrefixBits = 64
)

func groupOf(a *history.Attempt) (k groupKey, bits int) {
	k = groupKey{login: a.Login, outbound: a.Outbound, verdict: a.Verdict, reason: a.Reason}
	bits = ipv6PrefixBits
	if a.Client.Unmap().Is4() {
		bits = ipv4PrefixBits
	}
	if net, err := a.Client.Unmap().Prefix(bits); err == nil {
		k.network = net.String()
	}
	return k, bits
}

// addToAggregate adds an attempt to those of its kind.
func (r *Recorder) addToAggregate(k groupKey, bits int, a *history.Attempt, now time.Time) {
	agg := r.aggregates[k]
	if agg == nil && len(r.aggregates) >= maxGroups {
		k = groupKey{verdict: a.Verdict, reason: "various reasons"}
		agg = r.aggregates[k]
	}
	if agg == nil {
		agg = &aggregate{attempt: history.Attempt{Login: k.login, Outbound: k.outbound, Verdict: k.verdict, Reason: k.reason}, first: now}
		if net, err := a.Client.Unmap().Prefix(bits); err == nil && k.network != "" {
			agg.attempt.Client, agg.attempt.PrefixBits = net.Addr(), uint8(bits)
		}
		r.aggregates[k] = agg
	}
	agg.count, agg.last = agg.count+1, now
}

// takeBatch gives what is to be written down now: the attempts, and the counts that are old
// enough, or all. next is when there is more; the zero time: when somebody is refused.
func (r *Recorder) takeBatch(now time.Time, flushAll bool) (out []timedAttempt, next time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for k, agg := range r.aggregates { // order does not matter: they are told apart by their times
		due := agg.first.Add(aggregateWindow)
		if (flushAll || !due.After(now)) && len(out) < maxAggregatesPerWrite {
			agg.attempt.Count, agg.attempt.Duration = agg.count, agg.last.Sub(agg.first).Microseconds()
			out = append(out, timedAttempt{agg.attempt, agg.last})
			delete(r.aggregates, k)
		} else if next.IsZero() || due.Before(next) {
			next = due
		}
	}
	out = append(out, r.pending...)
	r.pending, r.pendingBytes = nil, 0
	clear(r.pendingPerGroup)
	return out, next
}

// Run writes down what was gathered until ctx ends, and then the rest. A first attempt is
// written at once; those that come while a note is on its way, or soon after it, share the next.
func (r *Recorder) Run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			r.drain(ctx)
			return nil
		case <-r.wake:
		case <-timer.C:
		}
		start := time.Now()
		batch, next := r.takeBatch(start, false)
		if len(batch) > 0 {
			r.write(ctx, batch)
		}
		if !next.IsZero() {
			timer.Reset(max(minWriteInterval, time.Until(next)))
		}
		if len(batch) == 0 {
			continue
		}
		select {
		case <-time.After(time.Until(start.Add(minWriteInterval))):
		case <-ctx.Done():
		}
	}
}

// drain writes down what is left when the node ends.
func (r *Recorder) drain(ctx context.Context) {
	for {
		batch, _ := r.takeBatch(time.Now(), true)
		if len(batch) == 0 || !r.write(context.WithoutCancel(ctx), batch) {
			return
		}
	}
}

// write brings attempts into the log. What fails may be there all the same, and is not
// written again: a hole in the history is better than a count that is too high.
func (r *Recorder) write(ctx context.Context, batch []timedAttempt) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), writeTimeout)
	defer cancel()
	now := time.Now()
	cmd := history.RecordRefusals{Attempts: make([]history.Attempt, len(batch))}
	for i, a := range batch {
		a.Age = max(0, now.Sub(a.at).Microseconds())
		cmd.Attempts[i] = a.Attempt
	}
	err := r.store.RecordRefusals(ctx, cmd)
	if err != nil && !errors.Is(err, mail.ErrEnding) {
		r.log.Warn("rejected attempts may be missing from the history", "attempts", len(batch), "error", err)
	}
	return err == nil
}
