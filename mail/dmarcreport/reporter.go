// Package dmarcreport sends DMARC aggregate reports (RFC 7489 section 7.2). Each node has one Reporter, which counts
// the mail that the node received and sends one report per policy domain and UTC day. See doc/design/filter.md.
package dmarcreport

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
)

// Timing of reports.
const (
	sendInterval = 10 * time.Second // between batches
	batchReports = 10               // reports in a batch
	saveInterval = 5 * time.Minute  // a crash loses at most this much counting

	sendJitter   = 4 * time.Hour  // maximum random delay after the end of a period
	retryDelay   = time.Hour      // after a temporary failure
	maxReportAge = 48 * time.Hour // unsent reports expire this long after the end of their period
	retention    = 72 * time.Hour // reports are listed until this long after the end of their period
)

// Deps holds the dependencies of a Reporter.
type Deps struct {
	Host host.Host
	DNS  func() host.DNS // returns the resolver that found the DMARC records
	FS   vfs.FS          // file system for Dir
	Dir  string          // directory for the counts; created if missing
	Node string

	// Admit returns an error while sending reports could delay other mail.
	Admit func() error
	// Enqueue signs and queues a report. An error of kind mail.NotFound is permanent; all others are temporary.
	Enqueue func(ctx context.Context, from, to mail.Address, message []byte) (mail.ID, error)

	Log     *slog.Logger
	Metrics *metric.Registry
}

// Reporter collects and sends the aggregate reports of one node. Create it with New, then call Run.
type Reporter struct {
	deps    Deps
	metrics *metrics
	sender  atomic.Pointer[mail.Address]
	wake    chan struct{}

	mu      sync.Mutex // guards the fields below and all that they refer to; never held during I/O
	periods []*period  // oldest first; only the last one can be open
	paused  string     // why the last batch was not sent; empty if it was
	rng     *rand.Rand
}

// New returns a Reporter with the counts that were saved in d.Dir. sender is as for SetSender.
func New(sender mail.Address, d Deps) *Reporter {
	r := &Reporter{deps: d, wake: make(chan struct{}, 1), rng: d.Host.Rand("DMARC reports")}
	r.SetSender(sender)
	r.load()
	r.metrics = newMetrics(d.Metrics, r.countPending)
	return r
}

// SetSender sets the sender and contact address of reports. An empty address disables reporting and discards the
// unsent reports.
func (r *Reporter) SetSender(sender mail.Address) { r.sender.Store(&sender) }

// Record counts a message for each of its author domains that requests reports. It does no I/O.
func (r *Reporter) Record(h msgauth.Handling) {
	if *r.sender.Load() == "" {
		return
	}
	for i := range h.Report.DMARC.Authors {
		author := &h.Report.DMARC.Authors[i]
		destinations := parseDestinations(author.Record.RUA)
		if len(destinations) == 0 {
			continue
		}
		key := newRow(h, author).key()
		r.mu.Lock()
		counted := r.openPeriod(time.Now()).add(&author.Record, destinations, key, r.rng)
		r.mu.Unlock()
		r.metrics.countMessage(counted)
	}
}

// openPeriod returns the period in which mail is counted now, and starts one if necessary. r.mu must be held.
func (r *Reporter) openPeriod(now time.Time) *period {
	r.closeEnded(now)
	begin := now.UTC().Truncate(day)
	end := begin.Add(day)
	if n := len(r.periods); n > 0 {
		last := r.periods[n-1]
		if !last.Closed {
			return last
		}
		if last.End.After(begin) && last.End.Before(end) { // closed early by SendNow
			begin = last.End
		}
	}
	r.periods = append(r.periods, newPeriod(begin, end, r.rng))
	r.periods = slices.Delete(r.periods, 0, max(0, len(r.periods)-maxPeriods))
	return r.periods[len(r.periods)-1]
}

// closeEnded closes the periods that have ended. It drops those that are too old, or that lie in the future because
// the clock was wrong. r.mu must be held.
func (r *Reporter) closeEnded(now time.Time) {
	r.periods = slices.DeleteFunc(r.periods, func(p *period) bool { return now.Sub(p.End) > retention || p.Begin.Sub(now) > day })
	for _, p := range r.periods {
		if !p.Closed && !now.Before(p.End) {
			p.Closed, p.dirty = true, true
		}
	}
}

// SendNow ends the current period and makes all pending reports due. It returns their number.
func (r *Reporter) SendNow() int {
	now := time.Now()
	n := 0
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closeEnded(now)
	for _, p := range r.periods {
		if !p.Closed {
			p.Closed, p.End = true, time.Unix(max(now.Unix(), p.Begin.Unix())+1, 0).UTC()
		}
		for _, rep := range p.Reports {
			if rep.isPending() {
				rep.Due, p.dirty = now, true
				n++
			}
		}
	}
	select {
	case r.wake <- struct{}{}:
	default:
	}
	return n
}

// Run sends the reports that are due and saves the counts, until ctx is done.
func (r *Reporter) Run(ctx context.Context) error {
	defer r.save()
	send, save := time.NewTicker(sendInterval), time.NewTicker(saveInterval)
	defer send.Stop()
	defer save.Stop()
	hasSent := false
	sendBatch := func() {
		// Save after the first batch, or a node that keeps crashing would repeat that batch at every start.
		if r.sendBatch(ctx) && !hasSent {
			hasSent = true
			r.save()
		}
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-save.C:
			r.save()
		case <-send.C:
			sendBatch()
		case <-r.wake:
			r.save() // or a crash could reopen the period, and give different counts the same Report-ID
			sendBatch()
		}
	}
}

// countPending returns the number of reports that are being collected or wait to be sent.
func (r *Reporter) countPending() (n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range r.periods {
		for _, rep := range p.Reports {
			if rep.isPending() {
				n++
			}
		}
	}
	return n
}
