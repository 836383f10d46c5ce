package diagnose

import (
	"fmt"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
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

func (e *inboundExplainer) checkLastAttempt() wire.Check {
	q := &e.queue
	if q.LastAttempt == 0 {
		return endpoint.NewCheck("last-attempt", wire.Skipped, "", "no delivery attempts yet")
	}
	failed := e.lastAttemptFailed()
	last := q.Fault()
	if e.isRetrying() {
		return e.checkActiveSession()
	}
	if e.awaitsObjectStore() {
		return endpoint.NewCheck("last-attempt", wire.Bad, objectFaultAdvice(last.Cause),
			"the last attempt %s deferred older mail: %s", e.formatAgo(q.LastAttempt), q.LastReason)
	}
	text := fmt.Sprintf("last attempt %s (%s)", e.formatAgo(q.LastAttempt), orUnknown(causeTexts[q.LastCause]))
	if e.failedNode != "" {
		text += ", from " + e.failedNode
	}
	if q.LastRemote != "" && !last.Cause.IsDialFailure() {
		text += ", to " + q.LastRemote
	}
	text += ": " + e.describeLastOutcome()
	if q.LastSuccess != 0 && q.LastSuccess < q.LastAttempt {
		text += "; last successful delivery " + e.formatAgo(q.LastSuccess)
	}
	if c := e.routeState.Concurrency; c.RefusedUntil > mail.At(e.now) && !c.WentSilent {
		text += fmt.Sprintf("; the server allowed only %s, which is the limit until %s or a change of route",
			endpoint.Plural(c.RefusedAbove, "connection"), formatUTC(c.RefusedUntil))
	}
	retryAdvice := "to try from another node: bsmtpd queue retry --account " + string(e.acct.Login)
	switch advice := e.lastFaultAdvice(); {
	case failed && advice != "":
		return endpoint.NewCheck("last-attempt", wire.Bad, advice, "%s", text)
	case failed && e.isOffline():
		return endpoint.NewCheck("last-attempt", wire.Warn, "the customer is offline; delivery is retried as soon as they reconnect", "%s", text)
	case failed && last.Cause.IsDynamicAddress():
		return endpoint.NewCheck("last-attempt", wire.Bad, "the customer's current address was not known; see the route check for the current state", "%s", text)
	case failed && e.isFailedNodeDegraded:
		advice = e.failedNode + " is degraded and probably caused this error; " + retryAdvice
		return endpoint.NewCheck("last-attempt", wire.Bad, advice, "%s", text)
	case failed && e.failedNode == "" && e.origin.Fault != "" && !e.forCustomer:
		advice = e.origin.Node + " is degraded and may have caused this error; run this command on another node"
		return endpoint.NewCheck("last-attempt", wire.Bad, advice, "%s", text)
	case failed && e.failedNode == "" && e.routeState.Cause == spool.CauseFastRetry:
		advice := fmt.Sprintf("the server may still be starting or limiting its rate, so the delay between attempts doubles up to %s; "+
			"see the server and port 25 checks for the current state", formatAge(e.settings.Retry))
		return endpoint.NewCheck("last-attempt", wire.Bad, advice, "%s", text)
	case failed && e.origin.Node != "" && !last.IsRefusal() && !e.forCustomer:
		advice = "the customer's server, the network or the node that made the attempt may be at fault; see the port 25 check; "
		return endpoint.NewCheck("last-attempt", wire.Bad, advice+retryAdvice, "%s", text)
	case failed:
		const advice = "the customer's server or the network caused this error; see the server and port 25 checks for the current state"
		return endpoint.NewCheck("last-attempt", wire.Bad, advice, "%s", text)
	case last.IsRefusal():
		return endpoint.NewCheck("last-attempt", wire.Warn, "the customer's server did not accept all messages; see its reply for the reason", "%s", text)
	}
	return endpoint.NewCheck("last-attempt", wire.OK, "", "%s", text)
}

// awaitsObjectStore reports whether the last completed attempt could not read queued mail from the object store.
func (e *inboundExplainer) awaitsObjectStore() bool {
	return e.queue.Messages > 0 && e.queue.Fault().Cause.IsObjectFault()
}

// objectFaultAdvice returns the advice for mail that cannot be read from the object store.
func objectFaultAdvice(cause fault.Cause) string {
	if cause == fault.ObjectDamaged {
		return "the receiving server is not at fault, and the mail stays queued; run 'bsmtpd objects repair'"
	}
	return "the receiving server is not at fault, and the mail is delivered when the store returns; for the cause: bsmtpd status"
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
func (e *inboundExplainer) checkActiveSession() wire.Check {
	const name, advice = "last-attempt", "check again when the session has ended"
	q := &e.queue
	text := fmt.Sprintf("delivery in progress, started %s (%s)", e.formatAgo(q.Claim.Since), orUnknown(causeTexts[q.Claim.Cause]))
	switch withPrevious := text + "; previous attempt: " + e.describeLastOutcome(); {
	case !e.lastAttemptFailed() && !e.replies.refused && !e.awaitsObjectStore(), e.out.Progress.Sent > 0:
		return endpoint.NewCheck(name, wire.OK, "", "%s", text)
	case q.Failing && q.Failures > 1 && !e.isOffline():
		return endpoint.NewCheck(name, wire.Bad, advice, "%s", withPrevious)
	default:
		return endpoint.NewCheck(name, wire.Warn, advice, "%s", withPrevious)
	}
}

// describeLastOutcome describes the result of the last completed delivery attempt.
func (e *inboundExplainer) describeLastOutcome() string {
	q := &e.queue
	text := orUnknown(outcomeTexts[q.LastOutcome])
	if q.Failing && q.Failures > 1 {
		text += fmt.Sprintf(" (%d consecutive failures)", q.Failures)
	}
	if q.LastReason != "" {
		text += ": " + q.LastReason
	}
	return text
}
