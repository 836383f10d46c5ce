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
	refused map[refusal]*relay.Refusal
}

// refusal is what replies have in common that are counted together.
type refusal struct {
	client relay.Client
	code   int
	kind   string
}

// New makes a watch, which gathers before it runs, too.
func New(book command.Proposer, log *slog.Logger, r *metric.Registry) *Watch {
	return &Watch{book: book, log: log, wake: make(chan struct{}, 1), seen: map[relay.Evidence]int{}, refused: map[refusal]*relay.Refusal{},
		evidence: r.CounterVec("relay_evidence_total", "Abuse signals for customer servers, by type: virus, spam, called-spam (rejected as spam by a remote server), "+
			"strangers (unknown recipients), burst or block-list.", "offence"),
	}
}

// Saw takes what speaks against a customer's server. It never waits.
func (w *Watch) Saw(e relay.Evidence) {
	w.evidence.WithLabelValues(e.What.Word()).Inc()
	w.mu.Lock()
	if _, known := w.seen[e]; !known && len(w.seen) >= maxKinds {
		e.Words = "" // the number counts, and not the words
	}
	w.seen[e]++
	w.mu.Unlock()
	w.hint()
}

// Refused takes what a customer's server heard instead of "queued". It never waits.
func (w *Watch) Refused(c relay.Client, r mail.Reply, from, to mail.Address) {
	k := refusal{c, r.Code, relay.Kind(r.Text)}
	w.mu.Lock()
	one := w.refused[k]
	if one == nil && len(w.refused) < maxKinds {
		one = &relay.Refusal{}
		w.refused[k] = one
	}
	if one != nil {
		*one = relay.Refusal{Client: c, Reply: r, From: from, To: to, Times: one.Times + 1}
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
func (w *Watch) take() (c relay.Testify, more bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	c.By = relay.Thresholds
	for e, times := range w.seen { // order does not matter: each server and kind is counted for itself
		if len(c.Seen) == relay.MaxTold {
			return c, true
		}
		c.Seen = append(c.Seen, relay.Seen{Evidence: e, Times: times})
		delete(w.seen, e)
	}
	for k, r := range w.refused { // nor here
		if len(c.Refused) == relay.MaxTold {
			return c, true
		}
		c.Refused = append(c.Refused, *r)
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
		var c relay.Testify
		if c, more = w.take(); len(c.Seen)+len(c.Refused) == 0 {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, patience)
		changes, err := command.Propose(ctx, w.book, c)
		cancel()
		if err != nil {
			if !errors.Is(err, mail.ErrEnding) {
				w.log.Warn("abuse signals for customer servers may not have been recorded", "observations", len(c.Seen)+len(c.Refused), "error", err)
			}
			return
		}
		for _, ch := range changes {
			w.log.Warn("customer server reputation lowered", "server", ch.Client.String(), "was", ch.Was.String(), "is", ch.Is.String(), "why", ch.Why)
		}
	}
}
