package session

import (
	"slices"

	"bsmtpd/spool"
)

// maxServers is how many servers of one target are asked in a session, if each puts mail off.
const maxServers = 4

// MaxDeferredJobs is how many messages a server puts off before the next one is asked. Below it, all
// that waits is shown to the first: the next one may take nothing.
const MaxDeferredJobs = MaxPageMessages

// failoverState is a lane's way through the servers of its target. "the SMTP client MUST be able to
// try (and retry) each of the relevant addresses in this list in order, until a delivery attempt
// succeeds" (RFC 5321 section 5.1). Those that cannot be reached are passed by when the
// connection is made; this is about those that talk to us and take a message not now.
type failoverState struct {
	serversTried int
	exhausted    bool // the others could not be reached: what a server says counts at once
}

// canFailOver reports whether there is one more server to ask.
func (w *worker) canFailOver(c *conn) bool {
	return !c.LastServer && !w.failover.exhausted && w.failover.serversTried < maxServers-1
}

// failOver leaves a server for the next one, which gets what this one has put off.
func (w *worker) failOver(c *conn) {
	w.failover.serversTried++
	w.feeder.failedOver.Store(true)
	w.target.Exclude = append(slices.Clip(w.target.Exclude), c.Remote)
	w.tracker.reset(true)
}

// failBack returns to the first server when no other could be reached, for what the feed may still
// give; false: that one has taken nothing either. What was put off stays so.
func (w *worker) failBack() bool {
	if len(w.target.Exclude) == 0 || w.s.isHalted() {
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

// reportDeferrals reports what servers said last to recipients that they put off; all: there are no
// others.
func (w *worker) reportDeferrals(j *job) (complete bool) {
	if len(j.deferrals) == 0 {
		return false
	}
	deferrals := j.deferrals
	w.s.results.record(j, deferrals, j.remote)
	j.deferrals = nil
	j.to = slices.DeleteFunc(append(j.to, j.deferred...), func(r spool.Recipient) bool {
		return slices.ContainsFunc(deferrals, func(s spool.RecipientResult) bool { return s.Address == r.Address })
	})
	j.deferred = nil
	return len(j.to) == 0
}

// holdDeferrals keeps those results to itself that the next server may better, and gives the others.
// to are those of asked, in its order.
func (j *job) holdDeferrals(recipients []spool.Recipient, results []spool.RecipientResult, remote string) (decided []spool.RecipientResult) {
	j.remote = remote
	for i, r := range results {
		if r.Status == spool.Deferred {
			j.deferred, j.deferrals = append(j.deferred, recipients[i]), append(j.deferrals, r)
		} else {
			decided = append(decided, r)
		}
	}
	return decided
}

// clearDeferrals forgets what an earlier server said to recipients of whom more is known now.
func (j *job) clearDeferrals(results []spool.RecipientResult) {
	j.deferrals = slices.DeleteFunc(j.deferrals, func(s spool.RecipientResult) bool {
		return slices.ContainsFunc(results, func(r spool.RecipientResult) bool { return r.Address == s.Address })
	})
}
