package dmarcreport

import (
	"context"
	"slices"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/reportmail"
)

// enqueueTimeout limits the signing and queuing of one message.
const enqueueTimeout = 30 * time.Second

// dueReport is a report that is due, with its period.
type dueReport struct {
	period *period
	report *report
}

// sendBatch sends the reports that have been due the longest, unless Deps.Admit refuses. It reports whether it
// tried any.
func (r *Reporter) sendBatch(ctx context.Context) bool {
	from := *r.sender.Load()
	batch := r.nextBatch(time.Now())
	paused := ""
	if len(batch) > 0 {
		if err := r.deps.Admit(); err != nil {
			batch, paused = nil, err.Error()
		}
	}
	r.mu.Lock()
	r.paused = paused
	r.mu.Unlock()
	for _, due := range batch {
		if ctx.Err() == nil && from != "" {
			r.send(ctx, from, due)
		}
	}
	return len(batch) > 0
}

// nextBatch expires old reports and returns the next ones to send.
func (r *Reporter) nextBatch(now time.Time) (batch []dueReport) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if *r.sender.Load() == "" {
		r.periods = nil
	}
	r.closeEnded(now)
	for _, p := range r.periods {
		for _, rep := range p.Reports {
			switch {
			case !p.Closed || !rep.isPending():
			case now.Sub(p.End) > maxReportAge:
				r.expire(p, rep)
			case !now.Before(rep.Due):
				batch = append(batch, dueReport{p, rep})
			}
		}
	}
	slices.SortFunc(batch, func(a, b dueReport) int { return a.report.Due.Compare(b.report.Due) })
	return batch[:min(len(batch), batchReports)]
}

// expire gives up on the pending destinations of a report. r.mu must be held.
func (r *Reporter) expire(p *period, rep *report) {
	for i := range rep.Destinations {
		if d := &rep.Destinations[i]; d.State == wire.DMARCPending {
			d.State = wire.DMARCExpired
			r.metrics.reports.WithLabelValues(d.State).Inc()
		}
	}
	rep.Rows, p.dirty = nil, true
}

// send queues a report for each of its pending destinations. One failing destination neither blocks the others nor
// causes duplicates for them. The period is closed, so only this goroutine changes the report, apart from Due.
func (r *Reporter) send(ctx context.Context, from mail.Address, due dueReport) {
	rep := due.report
	destinations := slices.Clone(rep.Destinations)
	m, composeErr := compose(from, due.period.Begin, due.period.End, rep)
	for i := range destinations {
		d := &destinations[i]
		if d.State != wire.DMARCPending {
			continue
		}
		err := composeErr
		if err == nil {
			err = r.sendTo(ctx, m, d)
		}
		if err != nil && ctx.Err() != nil {
			break
		}
		r.recordResult(rep, d, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	rep.Destinations, due.period.dirty = destinations, true
	if !rep.isPending() {
		rep.Rows = nil
	} else if ctx.Err() == nil {
		rep.Due = time.Now().Add(retryDelay)
	}
}

// sendTo verifies a destination and queues the report for it. If that succeeds, it updates the address and queue ID
// of d.
func (r *Reporter) sendTo(ctx context.Context, m *reportmail.Message, d *destination) error {
	to, err := verifyDestination(ctx, r.deps.DNS(), mail.Domain(m.Domain), *d)
	if err != nil {
		return err
	}
	if size := m.EncodedSize(); to.MaxBytes > 0 && size > to.MaxBytes {
		return mail.Failf(mail.NotFound, "the report has %d bytes, and the address accepts only %d", size, to.MaxBytes)
	}
	ctx, cancel := context.WithTimeout(ctx, enqueueTimeout)
	defer cancel()
	id, err := r.deps.Enqueue(ctx, m.From, to.Address, m.Render(to.Address, time.Now()))
	if err == nil {
		d.Address, d.QueueID = to.Address, id
	}
	return err
}

// recordResult stores the result of sendTo in d, and logs and counts it.
func (r *Reporter) recordResult(rep *report, d *destination, err error) {
	log := r.deps.Log.With("domain", rep.Policy.Domain, "to", d.Address, "report", rep.ID)
	result := "deferred"
	switch {
	case err == nil:
		d.State, d.Reason, result = wire.DMARCQueued, "", wire.DMARCQueued
		log.Info("DMARC report queued", "id", d.QueueID.String(), "messages", rep.Messages)
	case mail.KindOf(err) == mail.NotFound:
		d.State, d.Reason, result = wire.DMARCSkipped, err.Error(), wire.DMARCSkipped
		log.Info("DMARC report not sent", "reason", d.Reason)
	default:
		d.Reason = err.Error()
		log.Info("DMARC report deferred", "reason", d.Reason)
	}
	r.metrics.reports.WithLabelValues(result).Inc()
}
