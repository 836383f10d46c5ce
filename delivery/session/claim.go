package session

import (
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file decides whether a session still holds its claim.

// renewClaim extends the claim. A failed renewal does not stop the session, because the session starts no message
// after the claim has expired.
func (rep *resultReporter) renewClaim() {
	requestedAt := time.Now()
	res, err := Call(rep.ctx, rep.Spool.Claim, spool.Claim{Queue: rep.queue, Node: rep.Node, Session: rep.claimResult.Session, TTL: rep.cfg.ClaimTTL, Cause: rep.claimResult.Cause})
	switch {
	case err != nil:
	case res.Denial == spool.Granted:
		rep.setGrant(requestedAt, res.Until)
	case res.Denial == spool.AlreadyClaimed:
		rep.loseClaim()
	}
}

// loseClaim aborts the session, because another one has claimed its queue.
func (rep *resultReporter) loseClaim() {
	rep.stale.Store(true)
	rep.control.cancel(mail.Fail(mail.Conflict, "the queue was reassigned to another session"))
}

// LeaderContact indicates how far a node can rely on its claims. A node without contact to a leader cannot detect
// that another node has taken over its queues.
type LeaderContact uint8

const (
	ContactOK    LeaderContact = iota
	ContactStale               // no recent contact with a leader; start no new messages
	ContactLost                // the claims may have been revoked; stop writing
)

// claimGrant records the latest grant or renewal of the claim.
type claimGrant struct {
	requestedAt time.Time // local time just before the request
	until       mail.Time // expiry, in the time of the replicated state
}

func (rep *resultReporter) setGrant(requestedAt time.Time, until mail.Time) {
	rep.grant.Store(&claimGrant{requestedAt, until})
}

// holdsClaim reports whether the claim is certain to last long enough to start another message.
func (rep *resultReporter) holdsClaim() bool {
	return rep.LeaderContact(rep.start) == ContactOK && rep.isClaimValidFor(rep.cfg.ClaimTTL/10)
}

// isClaimValidFor reports whether the claim is valid for at least d more. It checks three clocks, because none is
// reliable alone. The monotonic clock stops while the machine is suspended, and the wall clock can be set. The time
// of the replicated state, which decides when another session can claim the queue, can jump.
//
// Deps.Now is not used, because it can stay ahead of the replicated time by more than ClaimTTL for a long while.
func (rep *resultReporter) isClaimValidFor(d time.Duration) bool {
	g := rep.grant.Load()
	return rep.LeaderContact(rep.start) != ContactLost && elapsedSince(g.requestedAt)+d < rep.cfg.ClaimTTL && rep.AppliedTime().Add(d) < g.until
}

// elapsedSince returns the time elapsed on the monotonic clock or the wall clock, whichever is greater.
func elapsedSince(since time.Time) time.Duration {
	return max(time.Since(since), time.Now().Round(0).Sub(since.Round(0)))
}
