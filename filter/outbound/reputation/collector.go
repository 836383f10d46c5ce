// Package reputation brings what a node sees of customers' servers to all nodes, and does what follows
// when one of them is trusted less, or again. What follows is decided by package relay.
package reputation

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/account/relay"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// Bounds of what is gathered.
const (
	flushInterval  = time.Second      // between two commands
	maxPending     = 1000             // of evidence, and of refusals, that wait
	proposeTimeout = 20 * time.Second // with one command
)

// Collector gathers what the parts of this node see.
type Collector struct {
	proposer command.Proposer
	log      *slog.Logger
	wake     chan struct{} // 1 deep: there is something

	evidence *prometheus.CounterVec

	mu           sync.Mutex // guards what follows; nothing is waited for while it is held
	observations map[relay.Evidence]int
	rejections   map[rejectionKey]*relay.Rejection
}

// rejectionKey is what replies have in common that are counted together.
type rejectionKey struct {
	client  relay.Client
	code    int
	pattern string
}

// NewCollector makes a watch, which gathers before it runs, too.
func NewCollector(proposer command.Proposer, log *slog.Logger, r *metric.Registry) *Collector {
	return &Collector{proposer: proposer, log: log, wake: make(chan struct{}, 1), observations: map[relay.Evidence]int{}, rejections: map[rejectionKey]*relay.Rejection{},
		evidence: r.CounterVec("relay_evidence_total", "Abuse signals for customer servers, by type: virus, spam, called-spam (rejected as spam by a remote server), "+
			"strangers (unknown recipients), burst or block-list.", "offence"),
	}
}

// ReportAbuse takes what speaks against a customer's server. It never waits.
func (c *Collector) ReportAbuse(e relay.Evidence) {
	c.evidence.WithLabelValues(e.Kind.Label()).Inc()
	c.mu.Lock()
	if _, known := c.observations[e]; !known && len(c.observations) >= maxPending {
		e.Detail = "" // the number counts, and not the words
	}
	c.observations[e]++
	c.mu.Unlock()
	c.signal()
}

// ReportRejection takes what a customer's server heard instead of "queued". It never waits.
func (c *Collector) ReportRejection(client relay.Client, r mail.Reply, from, to mail.Address) {
	k := rejectionKey{client, r.Code, relay.ReplyPattern(r.Text)}
	c.mu.Lock()
	rej := c.rejections[k]
	if rej == nil && len(c.rejections) < maxPending {
		rej = &relay.Rejection{}
		c.rejections[k] = rej
	}
	if rej != nil {
		*rej = relay.Rejection{Client: client, Reply: r, From: from, To: to, Count: rej.Count + 1}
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

// nextBatch gives what one command brings; more: there is something left.
func (c *Collector) nextBatch() (cmd relay.RecordAbuse, more bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	cmd.Thresholds = relay.Thresholds
	for e, count := range c.observations { // order does not matter: each server and kind is counted for itself
		if len(cmd.Observations) == relay.MaxAbuseBatch {
			return cmd, true
		}
		cmd.Observations = append(cmd.Observations, relay.Observation{Evidence: e, Count: count})
		delete(c.observations, e)
	}
	for k, r := range c.rejections { // nor here
		if len(cmd.Rejections) == relay.MaxAbuseBatch {
			return cmd, true
		}
		cmd.Rejections = append(cmd.Rejections, *r)
		delete(c.rejections, k)
	}
	return cmd, false
}

// Run tells the nodes until ctx ends, and then the rest. What comes first is told at once; what
// comes while a command is on its way, or soon after it, shares the next.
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

// flush brings what there is into the log. What fails may be there all the same, and is not told
// again: nobody is to be blocked for what was counted twice.
func (c *Collector) flush(ctx context.Context) {
	for more := true; more; {
		var cmd relay.RecordAbuse
		if cmd, more = c.nextBatch(); len(cmd.Observations)+len(cmd.Rejections) == 0 {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
		changes, err := command.Propose(ctx, c.proposer, cmd)
		cancel()
		if err != nil {
			if !errors.Is(err, mail.ErrEnding) {
				c.log.Warn("abuse signals for customer servers may not have been recorded", "observations", len(cmd.Observations)+len(cmd.Rejections), "error", err)
			}
			return
		}
		for _, ch := range changes {
			c.log.Warn("customer server reputation lowered", "server", ch.Client.String(), "was", ch.From.String(), "is", ch.To.String(), "why", ch.Reason)
		}
	}
}
