package plan

import (
	"cmp"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// This file finds out whether the route's server rejects all mail, which raises the alert.

const (
	// A server that accepts nothing raises the alert after refusing alertMessages, or after refusing everything before RCPT
	// for alertIntervals retry intervals. For a smarthost, alertAfterData suffice.
	alertMessages  = 10
	alertIntervals = 5
	alertAfterData = 3

	// These numbers of failed attempts make a TLS or login failure a problem although it may be transient. A problem ends the
	// fast retries, which a server that is still starting needs.
	lastingFailures         = 7 // about ten minutes of fast retries
	lastingOutboundFailures = 2
)

// health is what an attempt has learned about whether its server works.
type health struct {
	acceptingServer string                                // the last one that accepted mail; see Server.Name
	accepted        memo[serverDomain, mail.Address]      // the last ordinary recipient that each accepted
	probes          memo[probeKey, replyclass.Classified] // the reply is zero if it proves nothing
	probeAccepted   bool                                  // a probe, or mail for postmaster or abuse, was accepted
	siblings        []mail.Domain                         // see Probed; those that are still to be probed

	fault            *outcome // the last refusal that was not about the message or its recipient
	faultClass       replyclass.Class
	faultsAfterData  int
	isFaultConfirmed bool     // the server refuses mail for every recipient
	missingUser      *outcome // see lostUsers

	streak     spool.RefusalStreak
	last       *outcome // the last refusal since a delivery
	lastID     mail.ID  // the last message that the streak has counted
	disputable int      // the attempt's messages in the streak for which isDisputable is true
}

// serverDomain identifies a recipient domain at one server.
type serverDomain struct {
	server string
	domain mail.Domain
}

func (h *health) recordDelivery(o *outcome) {
	h.acceptingServer = o.server.Name
	h.accepted.put(serverDomain{o.server.Name, o.To.Domain()}, o.To)
}

// mayBeStarting reports whether the server lacked TLS, which it may offer once it has started.
func (h *health) mayBeStarting() bool {
	return h.faultClass == replyclass.TLSRequired && h.fault.To == ""
}

// isProven reports whether the server has accepted mail since the route was set, and has no alert.
func (a *Attempt) isProven() bool { return !a.HasOwnRoute && a.hasSucceeded() && a.Problem == nil }

// hasSucceeded reports whether one of the queue's servers has accepted mail since its routes last changed.
func (a *Attempt) hasSucceeded() bool { return a.State.LastSuccess > a.routeChangedAt }

// HasUsers reports whether the server has accepted mail for another recipient than postmaster and abuse.
func (a *Attempt) HasUsers() bool { return a.health.acceptingServer != "" }

// Works reports whether the server has accepted any recipient.
func (a *Attempt) Works() bool { return a.HasUsers() || a.health.probeAccepted }

// problemReason returns a refusal as the reason for a delivery problem.
func (o *outcome) problemReason(class replyclass.Class) *spool.Rejection {
	info := cmp.Or(o.connectFault, fault.OfReply(fault.Other, o.Reply.Reply))
	return &spool.Rejection{Category: uint8(class), Reply: o.Reply.Reply, Remote: o.server.Name, Info: info}
}

// faultProbe returns the probe that shows whether a refusal applies to all mail.
func (a *Attempt) faultProbe(o *outcome) probeKey {
	if o.verdict.isAboutUser {
		return probeKey{o.server.Name, a.witness(o)}
	}
	return probeKey{o.server.Name, postmasterOf(o.To.Domain())}
}

// rejectsDomain reports whether a reply to a probe for the postmaster rejects the whole domain. Postfix denies relaying with a
// 4xx code.
func rejectsDomain(r replyclass.Classified) bool { return r.Permanent() || r.IsRelayDenied() }

// suspectServer records a judged rejection if it may be a fault of the server.
func (a *Attempt) suspectServer(o *outcome) {
	h, v := &a.health, &o.verdict
	// An LMTP server's quota or a user's filter is no fault of the server, whatever text the filter gives.
	isAboutMailbox := o.server.LMTP && o.Class != replyclass.System && replyclass.IsMailboxError(o.Reply.Reply)
	switch {
	case v.isInconclusive, isAboutMailbox, o.Topic.IsVolume(), o.Class == replyclass.Message:
	case v.isAboutUser:
		hasUsers := v.AcceptedAt > v.record.First
		showsLess := h.missingUser != nil && a.history(h.missingUser.To).Known && !a.history(o.To).Known
		if o.Stage == replyclass.Rcpt && !hasUsers && !showsLess {
			h.missingUser = o
		}
	case o.Class >= replyclass.AuthRequired:
		a.recordFault(o, o.Class)
	case a.isProven(): // an unexplained rejection is then probably about the message
	case o.Class == replyclass.Recipient:
		a.recordFault(o, replyclass.RelayDenied)
	default:
		a.recordFault(o, replyclass.AllMail)
	}
}

// recordFault records a refusal as a possible fault of the server. A working server is not suspected if it has accepted other
// mail while this message waited, or if the sender may be forged.
func (a *Attempt) recordFault(o *outcome, class replyclass.Class) {
	h, m := &a.health, o.job.Msg
	claimsOwnDomain := class == replyclass.AuthRequired && m.From.Domain() == o.To.Domain()
	isExplained := m.Arrived < a.State.LastSuccess || class == replyclass.SenderAuth || claimsOwnDomain
	isAfterData := o.Stage >= replyclass.Data
	isInStreak := isAfterData && a.Policy.HasUsers
	isExcused := isExplained && a.hasSucceeded()
	if isInStreak || isExcused {
		return
	}
	h.fault, h.faultClass = o, class
	isConfirmed := rejectsDomain(h.probes[a.faultProbe(o)])
	if isAfterData {
		h.faultsAfterData++
		isConfirmed = h.faultsAfterData >= alertAfterData
	}
	h.isFaultConfirmed = h.isFaultConfirmed || isConfirmed
}

// nextFaultProbe returns the address whose probe shows whether a server that has accepted nothing rejects all mail, or "".
func (a *Attempt) nextFaultProbe(c *conn, isNew func(mail.Address) bool) mail.Address {
	h := &a.health
	if a.HasUsers() {
		return ""
	}
	if o := h.missingUser; o != nil && o.server.Name == c.Name && isNew(a.faultProbe(o).to) {
		return a.faultProbe(o).to
	}
	o := h.fault
	if o == nil || o.Stage >= replyclass.Data || o.server.Name != c.Name || h.probeAccepted {
		return ""
	}
	switch to := a.faultProbe(o).to; {
	case isNew(to) && !h.isFaultConfirmed:
		return to
	case !isNew(to) && h.isFaultConfirmed && h.faultClass == replyclass.RelayDenied && len(h.siblings) > 0:
		// If the server accepts another domain of the customer, that one's mail must not wait.
		next := h.siblings[0]
		h.siblings = h.siblings[1:]
		return postmasterOf(next)
	}
	return ""
}

// lostUsers returns the problem if the server has refused a user and the probe too, and junk mail cannot explain that. This
// problem does not delay the queue.
func (a *Attempt) lostUsers() *spool.Rejection {
	o := a.health.missingUser
	if o == nil {
		return nil
	}
	p, first := a.faultProbe(o), o.verdict.record.First
	isIdle := first < o.verdict.At && a.State.LastSuccess < first // nothing was delivered between two rejections
	switch {
	case o.server.LMTP && p.to.IsOffice() && isIdle && !a.hasSucceeded(): // a mailbox server need not have a postmaster
		return o.problemReason(replyclass.AllMail)
	case !a.health.probes[p].Permanent():
	case p.to.IsOffice() && !a.hasSucceeded(): // the route probably leads to the wrong host
		return o.problemReason(replyclass.RelayDenied)
	case !p.to.IsOffice() && a.history(o.To).Known && isIdle:
		return o.problemReason(replyclass.AllMail)
	}
	return nil
}

// recordUnusable records a rejection of the connection, or a lasting TLS or login failure, as a confirmed fault.
func (a *Attempt) recordUnusable(e Unusable) {
	h, cause := &a.health, e.Fault.RepairCause()
	e.MayBeOtherHost = e.MayBeOtherHost && !a.State.WorksOffline
	o := &outcome{Reply: Reply{Classified: replyclass.Of(replyclass.Connect, e.Stated)}, server: &Server{Name: e.Remote}, connectFault: e.Fault}
	if e.Reply.Temporary() && !e.IsLocal && a.Policy.HasUsers && !e.MayBeOtherHost {
		a.countRefusal(o)
	}
	if a.Policy.Trust != BouncesByRule || e.IsLocal || !a.needsRepair(e) {
		return
	}
	h.fault, h.isFaultConfirmed = o, true
	switch {
	case cause.IsLogin():
		h.faultClass = replyclass.AuthRequired
	case cause == fault.None, cause == fault.NotLMTP:
		h.faultClass = o.Class
	default:
		h.faultClass = replyclass.TLSRequired
	}
}

// needsRepair reports whether a failure to connect will probably last until the route or its server is corrected.
func (a *Attempt) needsRepair(e Unusable) bool {
	route, cause := &a.State, e.Fault.RepairCause()
	hasLasted := route.Failures >= lastingFailures && route.Fault().RepairCause() == cause
	if a.Policy.IsShared {
		hasLasted = route.Failures >= lastingOutboundFailures || a.DefersUnsent // which counts no failures
	}
	switch {
	case cause == fault.None, cause == fault.NotLMTP:
		return e.Reply.Permanent()
	case cause.IsLogin() && !e.Reply.Temporary(): // by default, a login follows the check of the server's certificate
		return true
	case e.MayBeOtherHost:
		return false
	case e.Reply.Permanent():
		return true
	case cause == fault.TLSFailed, cause == fault.TLSPort, cause == fault.LoginDeferred:
		return hasLasted
	case cause == fault.CertUnknown: // another node may have the certificate
		return hasLasted
	}
	return true
}

func (a *Attempt) refusesAll() bool { return a.health.isFaultConfirmed && !a.Works() }

// RefusesEnvelopes reports whether the server refuses all mail before DATA. Its queue then waits like that of a server that
// is down.
func (a *Attempt) RefusesEnvelopes() bool {
	return a.refusesAll() && a.health.fault.Stage < replyclass.Data
}

// Alert returns the reason for the route's alert, or nil if this attempt has found none.
func (a *Attempt) Alert() *spool.Rejection {
	lostUsers, streak := a.lostUsers(), a.streakAlert()
	switch {
	case a.HasUsers():
		return nil
	case a.refusesAll():
		return a.health.fault.problemReason(a.health.faultClass)
	case lostUsers != nil || streak == nil:
		return lostUsers
	case streak.Class >= replyclass.AuthRequired:
		return streak.problemReason(streak.Class)
	}
	return streak.problemReason(replyclass.AllMail)
}
