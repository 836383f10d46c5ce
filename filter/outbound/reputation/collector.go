// Package reputation tracks abuse by customers' servers. A Collector replicates the evidence that a node observes,
// and an Enforcer acts when a server's status changes. Package relay decides the status.
package reputation

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/account/relay"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// Limits of the Collector.
const (
	flushInterval  = time.Second      // minimum time between flushes
	maxPending     = 1000             // distinct pending observations, and likewise rejections
	maxFailures    = 50_000           // pending delivery failures; further ones are dropped
	proposeTimeout = 20 * time.Second // per command
)

// Collector batches this node's abuse evidence and rejections into RecordAbuse commands, and its delivery failures
// into RecordFailures commands.
type Collector struct {
	proposer command.Proposer
	log      *slog.Logger
	wake     chan struct{} // capacity 1; signaled when there is something to flush

	evidence *prometheus.CounterVec

	mu           sync.Mutex // guards the fields below; never held while blocking
	observations map[relay.Evidence]int
	rejections   map[rejectionKey]*relay.RejectionCount
	failures     []relay.Failure
}

// rejectionKey groups similar rejections, which are counted together.
type rejectionKey struct {
	client  relay.Client
	code    int
	pattern string
}

// NewCollector returns a Collector. It accepts reports even before Run is called.
func NewCollector(proposer command.Proposer, log *slog.Logger, r *metric.Registry) *Collector {
	return &Collector{proposer: proposer, log: log, wake: make(chan struct{}, 1), observations: map[relay.Evidence]int{}, rejections: map[rejectionKey]*relay.RejectionCount{},
		evidence: r.CounterVec("relay_abuse_signals_total", "Abuse signals for customer servers, by type: virus, spam, called-spam (rejected as spam by a remote server), "+
			"strangers (unknown recipients) or block-list.", "offence"),
	}
}

// ReportAbuse queues evidence against a customer's server. It never blocks.
func (c *Collector) ReportAbuse(e relay.Evidence) {
	c.evidence.WithLabelValues(e.Kind.Label()).Inc()
	c.mu.Lock()
	if _, known := c.observations[e]; !known && len(c.observations) >= maxPending {
		e.Detail = "" // drop the detail to bound memory, but still count it
	}
	c.observations[e]++
	c.mu.Unlock()
	c.signal()
}

// ReportFailure queues a remote server's rejection of a recipient of a customer's message. It never blocks.
func (c *Collector) ReportFailure(f relay.Failure) {
	if f.Kind == relay.UnknownRecipients { // ReportAbuse counts the spam rejections
		c.evidence.WithLabelValues(f.Kind.Label()).Inc()
	}
	c.mu.Lock()
	if len(c.failures) < maxFailures {
		c.failures = append(c.failures, f)
	}
	c.mu.Unlock()
	c.signal()
}

// ReportRejection queues a negative reply that a customer's server received. It never blocks.
func (c *Collector) ReportRejection(client relay.Client, r mail.Reply, cause relay.RejectionCause, from, to mail.Address) {
	k := rejectionKey{client, r.Code, relay.ReplyPattern(r.Text)}
	c.mu.Lock()
	rej := c.rejections[k]
	if rej == nil && len(c.rejections) < maxPending {
		rej = &relay.RejectionCount{}
		c.rejections[k] = rej
	}
	if rej != nil {
		*rej = relay.RejectionCount{Client: client, Reply: r, From: from, To: to, Count: rej.Count + 1, StoredCause: cause}
	}
	c.mu.Unlock()
	c.signal()
}

func (c *Collector) signal() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// nextBatch moves pending reports into one command. more is true if some remain.
func (c *Collector) nextBatch() (cmd relay.RecordAbuse, more bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	cmd.Thresholds = relay.Thresholds
	for e, count := range c.observations { // order does not matter: each server and kind is counted separately
		if len(cmd.Observations) == relay.MaxAbuseBatch {
			return cmd, true
		}
		cmd.Observations = append(cmd.Observations, relay.Observation{Evidence: e, Count: count})
		delete(c.observations, e)
	}
	for k, r := range c.rejections { // order does not matter
		if len(cmd.Rejections) == relay.MaxAbuseBatch {
			return cmd, true
		}
		cmd.Rejections = append(cmd.Rejections, *r)
		delete(c.rejections, k)
	}
	return cmd, false
}

// Run proposes the reports until ctx is done, and then flushes the rest. The first report is proposed immediately.
// Reports that arrive during or shortly after a proposal are batched into the next.
func (c *Collector) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			c.flush(context.WithoutCancel(ctx))
			return nil
		case <-c.wake:
		}
		c.flush(ctx)
		select {
		case <-ctx.Done():
		case <-time.After(flushInterval):
		}
	}
}

// flush proposes all pending reports. A failed proposal is not retried, because it may have been committed, and
// double counting could wrongly block a server.
func (c *Collector) flush(ctx context.Context) {
	c.flushFailures(ctx) // first, so that a spam recipient is not exempt when the evidence makes its sender suspect
	for more := true; more; {
		var cmd relay.RecordAbuse
		cmd, more = c.nextBatch()
		if n := len(cmd.Observations) + len(cmd.Rejections); n == 0 || !c.propose(ctx, cmd, n) {
			return
		}
	}
}

func (c *Collector) flushFailures(ctx context.Context) {
	c.mu.Lock()
	failures := c.failures
	c.failures = nil
	c.mu.Unlock()
	for batch := range slices.Chunk(failures, relay.MaxFailureBatch) {
		cmd := relay.RecordFailures{Failures: batch, Thresholds: relay.Thresholds, MinUnknown: relay.MinUnknownRecipients, MinUnknownPercent: relay.MinUnknownPercent}
		if !c.propose(ctx, cmd, len(batch)) {
			return
		}
	}
}

// propose proposes a command with n reports, logs the outcome and reports whether it succeeded.
func (c *Collector) propose(ctx context.Context, cmd command.WithResult[[]relay.StatusChange], n int) bool {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	changes, err := command.Propose(ctx, c.proposer, cmd)
	if err != nil && !errors.Is(err, mail.ErrEnding) {
		c.log.Warn("abuse signals for customer servers may not have been recorded", "observations", n, "error", err)
	}
	for _, ch := range changes {
		c.log.Warn("customer server reputation lowered", "server", ch.Client.String(), "was", ch.From.String(), "is", ch.To.String(), "why", ch.Reason)
	}
	return err == nil
}
