// Package recorder batches the refused attempts of a node's SMTP sessions and writes them to the history; see
// [Recorder].
//
// An attempt is normally recorded immediately. During a flood, only the first attempts of each group are recorded
// individually, and the rest are counted in an aggregate. A group shares an account, a direction, a verdict, a
// reason and a client network.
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

// Limits on batching and aggregation.
const (
	minWriteInterval      = time.Second      // between two batches
	aggregateWindow       = time.Minute      // an aggregate is written this long after its first attempt
	maxPending            = 50               // individual attempts per batch
	maxPendingPerGroup    = 10               // individual attempts per group in one batch
	maxPendingBytes       = 128 << 10        // total text size of a batch's individual attempts
	maxGroups             = 1000             // open aggregates; further groups are counted by verdict only
	maxAggregatesPerWrite = 200              // aggregates per batch
	writeTimeout          = 20 * time.Second // for writing one batch
)

// Store commits batches of refused attempts. It is implemented by cluster.Node.
type Store interface {
	RecordRefusals(context.Context, history.RecordRefusals) error
}

// Recorder collects refused attempts and writes them to a Store in batches. It is safe for concurrent use.
type Recorder struct {
	store Store
	log   *slog.Logger
	wake  chan struct{} // signals new attempts to Run; capacity 1

	mu              sync.Mutex // guards the following fields; never held while blocking
	pending         []timedAttempt
	pendingBytes    int
	pendingPerGroup map[groupKey]int // number of attempts in pending, by group
	aggregates      map[groupKey]*aggregate
}

// timedAttempt is an attempt and the time at which it was refused.
type timedAttempt struct {
	history.Attempt
	at time.Time
}

// groupKey is what the attempts of one aggregate have in common. In the overflow groups beyond maxGroups, only the
// verdict is meaningful.
type groupKey struct {
	login    mail.Login
	outbound bool
	verdict  history.Verdict
	reason   string
	cause    history.Cause
	network  string
}

// aggregate counts the attempts of one group that are not recorded individually.
type aggregate struct {
	attempt     history.Attempt
	first, last time.Time
	count       int64
}

// New returns a Recorder. It accepts attempts even before Run is called.
func New(store Store, log *slog.Logger) *Recorder {
	return &Recorder{store: store, log: log, wake: make(chan struct{}, 1), pendingPerGroup: map[groupKey]int{}, aggregates: map[groupKey]*aggregate{}}
}

// RecordRefusal queues an attempt that has just been refused. It never blocks.
func (r *Recorder) RecordRefusal(a history.Attempt) {
	now := time.Now()
	if len(a.To) > history.MaxRecipients {
		a.To = a.To[:history.MaxRecipients]
	}
	k, bits := groupOf(&a)
	size := len(a.From) + len(a.Helo) + len(a.Reason) + len(a.Reply) + a.Headers.Size()
	size += len(a.Cause.Files) + len(a.Cause.Callout)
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

// The prefix lengths by which clients are grouped.
const (
	ipv4PrefixBits = 24
	ipv6PrefixBits = 64
)

func groupOf(a *history.Attempt) (k groupKey, bits int) {
	k = groupKey{login: a.Login, outbound: a.Outbound, verdict: a.Verdict, reason: a.Reason, cause: a.Cause}
	bits = ipv6PrefixBits
	if a.Client.Unmap().Is4() {
		bits = ipv4PrefixBits
	}
	if net, err := a.Client.Unmap().Prefix(bits); err == nil {
		k.network = net.String()
	}
	return k, bits
}

// addToAggregate counts an attempt in its group's aggregate. r.mu must be held.
func (r *Recorder) addToAggregate(k groupKey, bits int, a *history.Attempt, now time.Time) {
	agg, reply := r.aggregates[k], a.Reply // the first reply stands for all
	if agg == nil && len(r.aggregates) >= maxGroups {
		k = groupKey{verdict: a.Verdict, reason: "various reasons", cause: history.Cause{Code: history.OtherCode}}
		agg, reply = r.aggregates[k], ""
	}
	if agg == nil {
		common := history.Attempt{Login: k.login, Outbound: k.outbound, Verdict: k.verdict, Reason: k.reason, Cause: k.cause, Reply: reply}
		agg = &aggregate{attempt: common, first: now}
		if net, err := a.Client.Unmap().Prefix(bits); err == nil && k.network != "" {
			agg.attempt.Client, agg.attempt.PrefixBits = net.Addr(), uint8(bits)
		}
		r.aggregates[k] = agg
	}
	agg.count, agg.last = agg.count+1, now
}

// takeBatch removes and returns the pending attempts and the aggregates that are due. With flushAll, every
// aggregate is due. next is when the earliest remaining aggregate is due, or zero if none remain.
func (r *Recorder) takeBatch(now time.Time, flushAll bool) (out []timedAttempt, next time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for k, agg := range r.aggregates { // order does not matter: each aggregate carries its own time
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

// Run writes batches until ctx is done, and then flushes the rest. The first attempt is written immediately.
// Attempts that arrive during a write or soon after it share the next batch.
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

// drain writes the remaining attempts at shutdown.
func (r *Recorder) drain(ctx context.Context) {
	for {
		batch, _ := r.takeBatch(time.Now(), true)
		if len(batch) == 0 || !r.write(context.WithoutCancel(ctx), batch) {
			return
		}
	}
}

// write commits a batch and reports whether it succeeded. A failed batch is not retried, because it may have been
// committed anyway, and a gap in the history is better than an inflated count.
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
