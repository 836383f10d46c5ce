package plan

import (
	"net/netip"
	"slices"

	"bsmtpd/spool"
)

const (
	// maxServers is how many of a route's addresses an attempt tries if each one defers mail.
	maxServers = 4
	// MaxDeferredJobs is how many jobs a server may defer before the next one is tried. Until then, all mail is offered to the
	// current server first, because the next one may accept nothing.
	MaxDeferredJobs = 64
)

// failover tracks the way through the addresses of a route: "the SMTP client MUST be able to try (and retry) each of the
// relevant addresses in this list in order, until a delivery attempt succeeds" (RFC 5321 section 5.1). It covers servers that
// defer mail. The driver skips unreachable ones.
type failover struct {
	held    []*Job           // deferred mail that waits for the next address
	leaving []netip.AddrPort // the servers that deferred it
	exclude []netip.AddrPort // those that are no longer used
	tried   int

	isDue       bool // the connections close, and the next address follows
	isExhausted bool // the other addresses were unreachable, so deferrals are recorded at once
}

func (a *Attempt) canFailOver(c *conn) bool {
	return !c.IsLast && !a.failover.isExhausted && a.failover.tried < maxServers-1
}

func (f *failover) leave(server netip.AddrPort) {
	if !slices.Contains(f.leaving, server) {
		f.leaving = append(f.leaving, server)
	}
}

// hold keeps deferrals of j for the next address.
func (a *Attempt) hold(j *Job, deferrals []*outcome, c *conn) {
	next := j.part(nil)
	next.pending = deferrals
	next.isPinned = true
	for _, o := range deferrals {
		next.To = append(next.To, *o.earlier)
	}
	a.failover.held = append(a.failover.held, next)
	a.failover.leave(c.Addr)
}

// failOverIfDue moves on to the next address once the current one has had its chance.
func (a *Attempt) failOverIfDue() {
	f := &a.failover
	hasOfferedAll := len(f.held) > 0 && a.isOutOfMail()
	if hasOfferedAll || len(f.held) >= MaxDeferredJobs {
		f.isDue = true
	}
	if !f.isDue || len(a.pool.conns) > 0 || !a.isSending() {
		return
	}
	a.sendFirst(f.held...)
	*f = failover{exclude: slices.Concat(f.exclude, f.leaving), tried: f.tried + 1}
	a.pool.isFrozen = true
	if !a.Policy.IsShared { // the failures were those of another server
		a.budget.run = failureRun{}
	}
}

// failBack returns to the first address after the others proved unreachable, and reports whether that is worth a dial.
// Mail that it has deferred is not sent again.
func (a *Attempt) failBack() bool {
	f := &a.failover
	if len(f.exclude) == 0 {
		return false
	}
	f.exclude, f.isExhausted = nil, true
	a.queue.ready = slices.DeleteFunc(a.queue.ready, func(j *Job) bool {
		a.recordPending(j)
		return len(j.To) == 0
	})
	return a.pool.unproductive.unanswered == 0
}

// skipAtFallback removes the recipients from j that the fallback has refused, and that are due only at the main route.
func (a *Attempt) skipAtFallback(j *Job) {
	j.takeAll(func(r *spool.Recipient) bool {
		d := &r.Deferral
		if !d.History.AtFallback || a.isExempt(j.Msg, d) {
			return false
		}
		isDue := a.readinessAtLastServer(j.Msg, r) <= optional
		if isDue && isRejectedAddress(d) {
			isDue = !a.ration.isClosed && a.isRetryDue()
		}
		if !isDue {
			a.awaitMainRoute()
			a.recordNotDue(j.Msg, d)
		}
		return !isDue
	})
}

// awaitMainRoute records that mail stays queued after the fallback, so that the main route keeps its fast retries.
func (a *Attempt) awaitMainRoute() {
	a.wantsRetry, a.HasWaiting, a.AwaitsMainRoute = true, true, true
}
