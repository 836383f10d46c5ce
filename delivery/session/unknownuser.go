package session

import (
	"fmt"
	"strings"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// This file holds the rule for "no such user" from a customer's server (doc/design/delivery.md). The rule depends
// only on the replicated state and on the current session, so a restart or a new leader does not change it.

// The grace periods, counted from a recipient's first refusal on the current route.
const (
	// MissingUserGrace applies to a formerly accepted recipient while the server accepts others in the domain.
	MissingUserGrace = 24 * time.Hour
	// EmptyDomainGrace applies while the server accepts no other ordinary recipient in the domain.
	EmptyDomainGrace = 5 * 24 * time.Hour
)

// gracePeriod returns how long "no such user" is treated as temporary, and the reason for the operator.
func gracePeriod(acceptsOthers, acceptedBefore bool) (time.Duration, string) {
	switch {
	case !acceptsOthers:
		return EmptyDomainGrace, "the server has not accepted any other user in this domain since the first rejection"
	case acceptedBefore:
		return MissingUserGrace, "the server previously accepted this address"
	}
	return 0, ""
}

// isUnknownUser reports whether a customer's server refuses the recipient as such. A full or disabled
// mailbox does not count, because the server evidently has that user.
func (rp *refusalPolicy) isUnknownUser(stage replyclass.Stage, reply mail.Reply) bool {
	if rp.plan.routes == nil || !reply.Permanent() || replyclass.IsMailboxError(reply) {
		return false
	}
	if stage >= replyclass.Data {
		return replyclass.IsPerRecipient(reply)
	}
	class := replyclass.Classify(stage, reply).Class
	return class == replyclass.Recipient
}

// acceptance reads a recipient's delivery history. If that fails, it assumes the history that defers longest.
func (rp *refusalPolicy) acceptance(to mail.Address) spool.Acceptance {
	a, err := rp.state.Acceptance(rp.queue, to, rp.now())
	if err != nil {
		return spool.Acceptance{Known: true}
	}
	if a.Last != "" && rp.plan.isMixed { // what another route's server has accepted proves nothing about this one
		if route, err := rp.plan.routes.lookup(a.Last, a.LastAt); err != nil || route != rp.plan.route {
			a.Last, a.LastAt = "", 0
		}
	}
	return a
}

// decideUnknownUser decides whether "no such user" bounces the recipient or is deferred for a grace period. final
// means that no further probe can be sent. The caller must hold serverState.mu.
func (rp *refusalPolicy) decideUnknownUser(r *refusal, final bool) replyclass.Decision {
	st, now := &rp.serverState, rp.now()
	since := r.storedRecipient().UnknownSince
	first := since == 0 || since < rp.plan.routeChangedAt()
	if first {
		since = now
	}
	r.result.StartsGrace = first
	isOtherUser := func(a mail.Address) bool {
		return a != "" && !a.IsOffice() && !strings.EqualFold(string(a), string(r.result.Address))
	}
	inSession, p := st.accepted[serverDomain{r.server, r.domain()}], r.probe()
	trustsProbes := r.stage == replyclass.Rcpt // a server that checks recipients after DATA accepts every probe
	acceptsOthers := isOtherUser(inSession) ||
		!first && isOtherUser(r.history.Last) && r.history.LastAt >= since ||
		trustsProbes && isOtherUser(p.to) && st.probes[p].Positive()

	period, reason := gracePeriod(acceptsOthers, r.history.Known)
	until := since.Add(period)
	switch {
	case rp.isAmbiguous(r):
	case now >= until:
		return replyclass.Bounce
	case !acceptsOthers && trustsProbes && !final && !st.wasProbed(r):
		return replyclass.Undecided
	default:
		if !acceptsOthers && trustsProbes {
			rp.checkUsers(r, !first && st.lastSuccess < since)
		}
		r.result.Reply.Text = withDeadline(r.result.Reply.Text, reason, until)
	}
	return replyclass.Defer
}

// awaitsUsers reports whether a recipient is within EmptyDomainGrace, and the server has accepted no user of the
// domain since the first refusal.
func (rp *refusalPolicy) awaitsUsers(r *spool.Recipient) bool {
	if rp.plan.routes == nil {
		return false
	}
	st := &rp.serverState
	st.mu.Lock()
	lastSuccess := st.lastSuccess
	st.mu.Unlock()
	rp.plan.routes.refineChangedAt(lastSuccess) // so that routeChangedAt ignores quota and contact changes
	since := r.UnknownSince
	return since != 0 && since >= rp.plan.routeChangedAt() && rp.now() < since.Add(EmptyDomainGrace) && rp.acceptance(r.Address).LastAt < since
}

// checkUsers reports a server to the operator if it has refused the probe too, and junk mail cannot
// explain that. idle means that nothing was delivered since an earlier refusal of this recipient.
// The report does not delay the queue.
func (rp *refusalPolicy) checkUsers(r *refusal, idle bool) {
	st, p := &rp.serverState, r.probe()
	switch {
	case r.lmtp && p.to.IsOffice() && idle && st.lastSuccess <= rp.plan.routeChangedAt(): // it has never accepted a user
		st.noUsers = r.rejection(replyclass.AllMail)
	case !st.probes[p].Permanent():
	case p.to.IsOffice() && st.lastSuccess <= rp.plan.routeChangedAt(): // the route probably leads to the wrong host
		st.noUsers = r.rejection(replyclass.RelayDenied)
	case !p.to.IsOffice() && r.history.Known && idle: // the server has lost its users
		st.noUsers = r.rejection(replyclass.AllMail)
	}
}

// withDeadline appends the reason for a deferral and its end to a reply text. The text is stored with
// the recipient, so every view of the queue shows them.
func withDeadline(text, reason string, until mail.Time) string {
	note := fmt.Sprintf(" (deferred until %s: %s)", until.Std().UTC().Format("2006-01-02 15:04 UTC"), reason)
	if limit := spool.MaxReplyTextBytes - len(note) - len(formatLatePrefix(MaxSplitTransmissions)); len(text) > limit {
		text = strings.ToValidUTF8(text[:limit], "")
	}
	return text + note
}
