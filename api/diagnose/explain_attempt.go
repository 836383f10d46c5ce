package diagnose

import (
	"bsmtpd/api/finding"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

// outcomeTexts describes each outcome of a delivery attempt.
var outcomeTexts = map[spool.Outcome]string{
	spool.OutcomeDone:        "reached the server",
	spool.OutcomeFailed:      "failed",
	spool.OutcomeLost:        "connection lost",
	spool.OutcomeNothingSent: "nothing was sent",
	spool.OutcomeExpired:     "the session expired without reporting a result",
}

// causeTexts describes each cause of a delivery attempt.
var causeTexts = map[spool.Cause]string{
	spool.CauseLogin:       "customer came online",
	spool.CauseOperator:    "operator request",
	spool.CauseWakeup:      "wake-up message from a customer",
	spool.CauseETRN:        "ETRN",
	spool.CauseATRN:        "ATRN",
	spool.CauseNew:         "new mail",
	spool.CauseBackoff:     "new mail",
	spool.CauseOtherRoutes: "new mail",
	spool.CauseFastRetry:   "fast retry after a login, delivery or deferral",
	spool.CauseTimer:       "retry timer",
	spool.CauseSweep:       "queue sweep",
}

// lastAttemptFailed reports whether the last delivery attempt failed, lost its connection or expired.
func (e *inboundExplainer) lastAttemptFailed() bool {
	q := &e.queue
	return q.Failing || q.LastOutcome.IsFailure() || q.LastOutcome == spool.OutcomeExpired
}

func (e *inboundExplainer) checkLastAttempt() finding.Finding {
	q := &e.queue
	last := q.Fault()
	var f finding.Finding
	switch {
	case q.LastAttempt == 0:
		return finding.Skipped("last-attempt/none")
	case e.isRetrying():
		f = e.checkActiveSession()
	case e.awaitsObjectStore():
		f = finding.Bad("last-attempt/storage", "age", e.since(q.LastAttempt), "reason", q.LastReason, "remedy", objectFaultAdvice(last.Cause))
	default:
		f = e.checkCompletedAttempt()
	}
	if !f.IsProblem() {
		return f
	}
	f.FailureID = e.failureID(e.lastFailure())
	if e.awaitsObjectStore() { // the details are not for customers
		return f
	}
	return f.QuotingResult(q.LastReason, queues.FailureToWire(q.LastFault))
}

func (e *inboundExplainer) checkCompletedAttempt() finding.Finding {
	q := &e.queue
	last := q.Fault()
	hadSuccess := q.LastSuccess != 0 && q.LastSuccess < q.LastAttempt
	args := []any{"age", e.since(q.LastAttempt), "cause", orUnknown(causeTexts[q.LastCause]), "node", e.failedNode,
		"remote", i18n.If(!last.Cause.IsDialFailure(), q.LastRemote), "outcome", e.describeLastOutcome(),
		"success", i18n.If(hadSuccess, e.since(q.LastSuccess))}
	if c := e.routeState.Concurrency; c.RefusedUntil > mail.At(e.now) && !c.WentSilent {
		args = append(args, "limit", i18n.T("connection-limit", "count", c.RefusedAbove, "until", formatUTC(c.RefusedUntil)))
	}
	switch {
	case e.lastAttemptFailed():
		verdict, remedy := e.adviseOnFailure()
		return finding.New(verdict, e.failedAttemptCode(), append(args, "remedy", remedy)...)
	case last.IsRejection() && !e.replies.permanent: // none of the rejected mail is still queued
		return finding.Warn("last-attempt/partial/returned", args...)
	case last.IsRefusal():
		return finding.Warn("last-attempt/partial", args...)
	}
	return finding.OK("last-attempt/ok", args...)
}

// failedAttemptCode returns the code for how far the last attempt came.
func (e *inboundExplainer) failedAttemptCode() string {
	switch cause, _ := e.connectionFault(); {
	case cause != fault.None:
		return "last-attempt/route"
	case e.queue.Fault().IsRefusal():
		return "last-attempt/refused"
	case e.queue.LastOutcome == spool.OutcomeLost && !e.isOffline():
		return "last-attempt/lost"
	}
	return "last-attempt/unreachable"
}

// adviseOnFailure returns the verdict on a failed attempt, and where staff should look for the cause.
func (e *inboundExplainer) adviseOnFailure() (wire.Verdict, i18n.Text) {
	last := e.queue.Fault()
	current, _ := e.connectionFault()
	switch {
	case e.route == nexthop.Route{}:
		return wire.Bad, i18n.T("attempt/no-route")
	case last.Cause == fault.CertUnknown: // the probe may have run on a node that has the certificate
		return wire.Bad, i18n.T("attempt/certificate")
	case e.isRouteFault(last.Cause) && last.Cause == current:
		return wire.Bad, i18n.T("attempt/route")
	case e.isRouteFault(last.Cause):
		return wire.Bad, i18n.T("attempt/earlier-route", "repair", e.repair(last.Cause))
	case last.Fallback.NeedsRepair():
		return wire.Bad, i18n.T("attempt/fallback")
	case e.isOffline():
		return wire.Warn, i18n.T("attempt/offline")
	case last.Cause.IsDynamicAddress():
		return wire.Bad, i18n.T("attempt/no-address")
	case e.isFailedNodeDegraded:
		return wire.Bad, i18n.T("attempt/degraded")
	case e.failedNode == "" && e.origin.Fault != "" && !e.forCustomer:
		return wire.Bad, i18n.T("attempt/degraded-here", "node", e.origin.Node)
	case e.failedNode == "" && e.routeState.Cause == spool.CauseFastRetry:
		return wire.Bad, i18n.T("attempt/starting", "age", e.settings.Retry)
	case e.origin.Node != "" && !last.IsRefusal() && !e.forCustomer:
		return wire.Bad, i18n.T("attempt/cluster")
	}
	return wire.Bad, i18n.T("attempt")
}

// awaitsObjectStore reports whether the last completed attempt could not read queued mail from the object store.
func (e *inboundExplainer) awaitsObjectStore() bool {
	return e.queue.Messages > 0 && e.queue.Fault().Cause.IsObjectFault()
}

// objectFaultAdvice returns the advice for mail that cannot be read from the object store.
func objectFaultAdvice(cause fault.Cause) i18n.Text {
	if cause == fault.ObjectDamaged {
		return i18n.T("object-store/damaged")
	}
	return i18n.T("object-store")
}

// isDelivering reports whether a delivery session has an unexpired claim on the queue.
func (e *inboundExplainer) isDelivering() bool {
	c := e.queue.Claim
	return c != nil && c.Until > mail.At(e.now)
}

// isRetrying reports whether a running session supersedes the last attempt. It does not while a failing route waits
// for its own retry.
func (e *inboundExplainer) isRetrying() bool {
	r := e.delayed
	isWaiting := r != nil && r.Verdict == wire.Bad && r.State == wire.RouteWaiting
	return e.isDelivering() && !isWaiting
}

// checkActiveSession reports on the running delivery session. If earlier attempts failed, this one probably will
// too, so the verdict is then OK only once it has delivered a message.
func (e *inboundExplainer) checkActiveSession() finding.Finding {
	q := &e.queue
	args := []any{"age", e.since(q.Claim.Since), "cause", orUnknown(causeTexts[q.Claim.Cause]), "outcome", e.describeLastOutcome()}
	hadTrouble := e.lastAttemptFailed() || e.replies.refused || e.awaitsObjectStore()
	if !hadTrouble || e.isReceiving() {
		return finding.OK("last-attempt/busy", args...)
	}
	f := finding.Warn("last-attempt/again", args...)
	if q.Failing && q.Failures > 1 {
		f.Verdict = e.badUnlessOffline()
	}
	switch {
	case e.awaitsObjectStore():
		return f.Case("storage")
	case !q.Fault().IsRefusal():
		return f.Case("unreachable")
	}
	return f
}

// describeLastOutcome describes the result of the last completed delivery attempt.
func (e *inboundExplainer) describeLastOutcome() i18n.Text {
	q := &e.queue
	isRepeated := q.Failing && q.Failures > 1
	return i18n.T("outcome", "result", orUnknown(outcomeTexts[q.LastOutcome]), "failures", i18n.If(isRepeated, q.Failures), "reason", q.LastReason)
}
