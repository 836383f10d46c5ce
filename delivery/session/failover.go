package session

import (
	"slices"

	"bsmtpd/spool"
)

// maxServers is the maximum number of a target's servers that a session tries if each one defers mail.
const maxServers = 4

// MaxDeferredJobs is the number of jobs that a server may defer before the worker fails over to the next server.
// Below this limit, all waiting mail is offered to the current server first, because the next one may accept
// nothing.
const MaxDeferredJobs = MaxPageMessages

// failoverState tracks a worker's progress through the servers of its target: "the SMTP client MUST be able to try
// (and retry) each of the relevant addresses in this list in order, until a delivery attempt succeeds" (RFC 5321
// section 5.1). It covers servers that accept the connection but defer mail. Unreachable servers are already
// skipped while connecting.
type failoverState struct {
	serversTried int
	exhausted    bool // the other servers were unreachable, so deferrals are reported immediately
}

// canFailOver reports whether another server can be tried after the server of c.
func (w *worker) canFailOver(c *conn) bool {
	return !c.LastServer && !w.failover.exhausted && w.failover.serversTried < maxServers-1
}

// failOver excludes the server of c from the target and requeues its deferred recipients for the next server.
func (w *worker) failOver(c *conn) {
	w.failover.serversTried++
	w.a.budget.restart()
	w.pool.freeze()
	w.target.Exclude = append(slices.Clip(w.target.Exclude), c.Remote)
	w.tracker.reset(true)
}

// failBack returns to the first server after the others proved unreachable, so that the feeder's remaining jobs can
// be sent. Recipients that were already deferred are reported and not retried. failBack returns false if there was
// no failover, the session is halted, or the last connection was lost without an answer for any message.
func (w *worker) failBack() bool {
	if len(w.target.Exclude) == 0 || w.a.isHalted() {
		return false
	}
	w.target.Exclude, w.failover.exhausted = nil, true
	for _, j := range slices.Clone(w.tracker.jobs) {
		if w.reportDeferrals(j) {
			w.finishJob(j)
		}
	}
	return w.reconnect.unanswered == 0
}

// reportDeferrals reports the deferrals that j held back for failover and removes their recipients from j. complete
// is true if there were deferrals and j has no other recipients.
func (w *worker) reportDeferrals(j *job) (complete bool) {
	if len(j.deferrals) == 0 {
		return false
	}
	deferrals := j.deferrals
	w.a.results.record(j, deferrals, j.remote)
	j.deferrals = nil
	j.to = slices.DeleteFunc(append(j.to, j.deferred...), func(r spool.Recipient) bool {
		return slices.ContainsFunc(deferrals, func(s spool.RecipientResult) bool { return s.Address == r.Address })
	})
	j.deferred = nil
	return len(j.to) == 0
}

// holdDeferrals stores the deferred results in j, because the next server may accept their recipients, and returns
// the other results. results[i] belongs to recipients[i].
func (w *worker) holdDeferrals(j *job, recipients []spool.Recipient, results []spool.RecipientResult, remote string) (decided []spool.RecipientResult) {
	j.remote = remote
	for i, r := range results {
		if r.Status == spool.Deferred {
			j.deferred, j.deferrals = append(j.deferred, recipients[i]), append(j.deferrals, r)
		} else {
			decided = append(decided, r)
		}
	}
	if len(j.deferrals) > 0 {
		w.pool.finish(j)
		w.feeder.order.closeJob(j)
	}
	return decided
}

// clearDeferrals discards an earlier server's deferrals for recipients that have a newer entry in results.
func (j *job) clearDeferrals(results []spool.RecipientResult) {
	j.deferrals = slices.DeleteFunc(j.deferrals, func(s spool.RecipientResult) bool {
		return slices.ContainsFunc(results, func(r spool.RecipientResult) bool { return r.Address == s.Address })
	})
}
