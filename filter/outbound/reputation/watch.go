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
	apart    = time.Second      // between two commands
	maxKinds = 1000             // of evidence, and of refusals, that wait
	patience = 20 * time.Second // with one command
)

// Watch gathers what the parts of this node see.
type Watch struct {
	book command.Proposer
	log  *slog.Logger
	wake chan struct{} // 1 deep: there is something

	evidence *prometheus.CounterVec

	mu      sync.Mutex // guards what follows; nothing is waited for while it is held
	seen    map[relay.Evidence]int
	refused map[refusal]*relay.Rejection
}

// refusal is what replies have in common that are counted together.
type refusal struct {
	client relay.Client
	code   int
	kind   string
}

// New makes a watch, which gathers before it runs, too.
func New(book command.Proposer, log *slog.Logger, r *metric.Registry) *Watch {
	return &Watch{book: book, log: log, wake: make(chan struct{}, 1), seen: map[relay.Evidence]int{}, refused: map[refusal]*relay.Rejection{},
		evidence: r.CounterVec("relay_evidence_total", "Abuse signals for customer servers, by type: virus, spam, called-spam (rejected as spam by a remote server), "+
			"strangers (unknown recipients), burst or block-list.", "offence"),
	}
}

// Saw takes what speaks against a customer's server. It never waits.
func (w *Watch) Saw(e relay.Evidence) {
	w.evidence.WithLabelValues(e.Kind.Label()).Inc()
	w.mu.Lock()
	if _, known := w.seen[e]; !known && len(w.seen) >= maxKinds {
		e.Detail = "" // the number counts, and not the words
	}
	w.seen[e]++
	w.mu.Unlock()
	w.hint()
}

// Refused takes what a customer's server heard instead of "queued". It never waits.
func (w *Watch) Refused(c relay.Client, r mail.Reply, from, to mail.Address) {
	k := refusal{c, r.Code, relay.ReplyPattern(r.Text)}
	w.mu.Lock()
	one := w.refused[k]
	if one == nil && len(w.refused) < maxKinds {
		one = &relay.Rejection{}
		w.refused[k] = one
	}
	if one != nil {
		*one = relay.Rejection{Client: c, Reply: r, From: from, To: to, Count: one.Count + 1}
	}
	w.mu.Unlock()
	w.hint()
}

func (w *Watch) hint() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// take gives what one command brings; more: there is something left.
func (w *Watch) take() (c relay.RecordAbuse, more bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	c.Thresholds = relay.Thresholds
	for e, times := range w.seen { // order does not matter: each server and kind is counted for itself
		if len(c.Observations) == relay.MaxAbuseBatch {
			return c, true
		}
		c.Observations = append(c.Observations, relay.Observation{Evidence: e, Count: times})
		delete(w.seen, e)
	}
	for k, r := range w.refused { // nor here
		if len(c.Rejections) == relay.MaxAbuseBatch {
			return c, true
		}
		c.Rejections = append(c.Rejections, *r)
		delete(w.refused, k)
	}
	return c, false
}

// Run tells the nodes until ctx ends, and then the rest. What comes first is told at once; what
// comes while a command is on its way, or soon after it, shares the next.
func (w *Watch) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			w.tell(context.WithoutCancel(ctx))
			return nil
		case <-w.wake:
		}
		w.tell(ctx)
		select {
		case <-ctx.Done():
		case <-time.After(apart):
		}
	}
}

// tell brings what there is into the log. What fails may be there all the same, and is not told
// again: nobody is to be blocked for what was counted twice.
func (w *Watch) tell(ctx context.Context) {
	for more := true; more; {
		var c relay.RecordAbuse
		if c, more = w.take(); len(c.Observations)+len(c.Rejections) == 0 {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, patience)
		changes, err := command.Propose(ctx, w.book, c)
		cancel()
		if err != nil {
			if !errors.Is(err, mail.ErrEnding) {
				w.log.Warn("abuse signals for customer servers may not have been recorded", "observations", len(c.Observations)+len(c.Rejections), "error", err)
			}
			return
		}
		for _, ch := range changes {
			w.log.Warn("customer server reputation lowered", "server", ch.Client.String(), "was", ch.Was.String(), "is", ch.Is.String(), "why", ch.Why)
		}
	}
}
