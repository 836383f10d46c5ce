package plan

import (
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// Servers ban a client that keeps naming addresses that they reject. A route therefore gets at most 20 repeated rejections a
// day: 12 retries, 5 extra ones and a probe from delivery, and 2 from callouts. A retry that bounces its copy does not count,
// and neither does the daily ETRN.
const (
	maxExtraRejections = 5
	reservedRejections = 2 // of those, which the recipient cache and logins leave for rate limits
	rationPeriod       = 24 * time.Hour

	// firstExtraDelay separates the first two extra retries for a rate limit. It triples each time, so that the retries last
	// until the first regular one.
	firstExtraDelay = 30 * time.Second
)

// ration limits how often a customer's server is offered addresses that it has rejected.
type ration struct {
	spool.AddressRefusals
	accepted memo[mail.Address, bool] // in this attempt, if rejected mail waits
	rejected memo[mail.Address, bool] // in this attempt

	asksAll     bool // the attempt offers every rejected address again
	hasAccepted bool // any recipient, in this attempt
	isClosed    bool // a retry was rejected in this attempt
	isLimited   bool // the server has named a limit on volume, so a retry would be wasted
}

func newRation(a *Attempt) ration {
	// A customer sends ETRN after a repair, but some servers do so every few minutes.
	times := &a.State.Refusals.Times
	asksAll := a.Cause == spool.CauseETRN && times.RejectedAt != 0 && a.began.Sub(times.AskedAt) >= rationPeriod
	return ration{AddressRefusals: a.State.Refusals.Addresses, asksAll: asksAll}
}

// hasExtra reports whether more than reserve extra rejections are left. They return once all are a day old.
func (a *Attempt) hasExtra(reserve int) bool {
	r := &a.ration
	if a.now.Sub(r.ExtraAt) >= rationPeriod {
		r.Extra, r.ExtraAt = 0, 0
	}
	return r.Extra+reserve < maxExtraRejections
}

func (a *Attempt) countExtra() {
	a.hasExtra(0)
	a.ration.Extra++
	a.ration.ExtraAt = a.now
}

// isRetryDue reports whether the schedule allows a retry.
func (a *Attempt) isRetryDue() bool {
	return a.hasPassed(a.ration.RetriedAt.Add(spool.AddressRetryInterval), a.now)
}

// chooseAddresses reduces j to the rejected addresses that may be offered now. That is one, unless they are released, can
// bounce, or have their daily ETRN. The others return to the order, or are withheld.
func (a *Attempt) chooseAddresses(j *Job) {
	r, q := &a.ration, &a.queue
	if !a.budget.releases {
		if j.readiness <= optional {
			a.shareAnswers(j, nil)
		}
		asksAll := r.asksAll && !r.isLimited
		if asksAll {
			a.Times.AskedAt = a.began
		}
		chosen := j.takeAll(func(to *spool.Recipient) bool {
			// After a bounce, the server will not be asked about that copy again.
			mayBounce := j.readiness <= optional && to.Deferral.Rejection.First != 0
			if asksAll && !r.rejected[to.Address] {
				return true
			}
			return mayBounce && a.bounces(a.storedOutcome(j, to))
		})
		if i := a.turnOf(j, len(chosen) > 0); i >= 0 {
			chosen = []spool.Recipient{*j.take(j.To[i].Address)}
		}
		switch rest := j.part(j.To); {
		case len(rest.To) == 0:
		case len(chosen) > 0:
			q.order.push(rest)
		default:
			a.Keep(0)
			q.withheld = append(q.withheld, rest)
		}
		j.To = chosen
	}
	j.readiness, j.isRationed = due, false
}

// turnOf returns the index of the recipient of j whose turn it is, or -1.
func (a *Attempt) turnOf(j *Job, hasOthers bool) int {
	r := &a.ration
	accepted := slices.IndexFunc(j.To, func(to spool.Recipient) bool { return r.accepted[to.Address] })
	unasked := slices.IndexFunc(j.To, func(to spool.Recipient) bool { return !r.rejected[to.Address] })
	mayAsk := a.hasExtra(0) || a.isRetryDue() || r.asksAll
	isWanted := j.isExpected || j.readiness == due
	switch {
	case r.isLimited, hasOthers:
	case accepted >= 0 && mayAsk:
		delete(r.accepted, j.To[accepted].Address) // the rejection may be about the sender
		return accepted
	case a.Cause.Properties().Online && !j.isExpected && a.hasExtra(reservedRejections):
		return unasked
	case r.isClosed, unasked < 0:
	case isWanted && a.isRetryDue():
		return unasked
	case j.isExpected && a.hasExtra(0):
		delay := firstExtraDelay
		for range r.Extra - 1 {
			delay *= 3
		}
		delay = min(delay, max(2*r.ExtraAt.Sub(a.State.LastSuccess), firstExtraDelay)) // a delivery restarts the series
		if r.ExtraAt.Add(delay) <= a.now || a.Cause.Properties().Request {
			return unasked
		}
		a.recordWaiting(0, r.ExtraAt.Add(delay))
	}
	return -1
}

// countAddresses counts the replies to the RCPT commands of a transaction.
func (a *Attempt) countAddresses(t *transaction) {
	r := &a.ration
	for _, o := range t.outcomes {
		prev, d := &o.earlier.Deferral, &o.result.Deferral
		isRetry := isRejectedAddress(prev) && prev.History.AtFallback == t.conn.IsFallback
		if o.Stage > replyclass.Rcpt {
			r.hasAccepted = true
			if a.Times.RejectedAt != 0 {
				r.accepted.put(o.To, true)
			}
			if isRetry { // the extra retries were justified
				r.AddressRefusals = spool.AddressRefusals{ProbedAt: r.ProbedAt}
			}
		}
		if !isRejectedAddress(d) {
			continue
		}
		r.rejected.put(o.To, true)
		hasBounced := o.result.Status == spool.Failed && !o.verdict.awaitsUser
		switch {
		case t.job.isResent, t.job.doubtedAt != 0:
			a.countExtra()
		case hasBounced, r.asksAll && d.Scope == spool.ScopeNone:
		case isRetry && !a.isExempt(t.job.Msg, prev):
			r.isClosed = true
			if a.isRetryDue() {
				r.RetriedAt = a.began
			} else {
				a.countExtra()
			}
		case d.Scope > spool.ScopeMessage:
			r.isLimited = true
		}
	}
}

// snapshot returns the state for the next attempt.
func (r *ration) snapshot() spool.AddressRefusals {
	s := r.AddressRefusals
	s.ProbesFail = s.ProbesFail && !r.hasAccepted
	return s
}
