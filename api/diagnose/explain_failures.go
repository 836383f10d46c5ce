package diagnose

import (
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail/fault"
)

// failureKey identifies a failure. The probe, the queue, a route and a delivery problem each word the same failure
// differently, but agree on its key. The zero key means that there is no failure, or that its cause is unknown.
type failureKey struct {
	remote   string // the server's address and port
	route    uint64 // set instead of remote if the route yielded no address
	class    wire.Failure
	cause    fault.Cause // set if class covers several errors
	fallback fault.Cause
}

func newFailureKey(route uint64, remote string, info fault.Info) failureKey {
	isLocated := remote != "" || route != 0
	if info.Cause == fault.None || !isLocated {
		return failureKey{}
	}
	key := failureKey{remote: remote, class: queues.FailureToWire(info), fallback: info.Fallback}
	if remote == "" {
		key.route = route
	}
	if info.Cause.NeedsRepair() || info.Cause == fault.Banner || key.class == wire.FailureOther {
		key.cause = info.Cause
	}
	return key
}

// numberFailures gives the checks, the routes and the last attempt the same FailureID if they report the same failure.
func (e *inboundExplainer) numberFailures() {
	ids := map[failureKey]int{{}: 0}
	number := func(key failureKey) int {
		if _, found := ids[key]; !found {
			ids[key] = len(ids)
		}
		return ids[key]
	}
	for i := range e.out.Checks {
		e.out.Checks[i].FailureID = number(e.checkFailure(&e.out.Checks[i]))
	}
	for i := range e.out.Routes {
		e.out.Routes[i].FailureID = number(e.routeFailures[i])
	}
	e.out.LastFailureID = number(e.lastFailure())
}

// checkFailure returns the failure that a check quotes.
func (e *inboundExplainer) checkFailure(c *wire.Check) failureKey {
	if c.Name == "banner" && c.Verdict == wire.OK {
		return e.bannerFailure()
	}
	if c.Verdict == wire.OK {
		return failureKey{}
	}
	switch c.Name {
	case "server":
		return e.serverFailure()
	case "route":
		return e.lookupFailure()
	case "port25":
		if cause, _ := e.connectionFault(); e.probe == nil && cause != fault.None {
			return e.lastFailure()
		}
		return e.probeFailure()
	case "last-attempt":
		return e.lastFailure()
	case "deferred":
		return e.delayed.failure
	}
	return failureKey{}
}

func (e *inboundExplainer) probeFailure() failureKey {
	if e.probe == nil {
		return failureKey{}
	}
	return newFailureKey(e.routeID, e.probe.remote, e.probe.fault)
}

// lastFailure returns the failure of the queue's last attempt.
func (e *inboundExplainer) lastFailure() failureKey {
	var tried []uint64
	for id, t := range e.tallies {
		if t.Messages > 0 && e.routes.State(id).LastAttempt == e.queue.LastAttempt {
			tried = append(tried, id)
		}
	}
	var route uint64
	if len(tried) == 1 {
		route = tried[0]
	}
	return newFailureKey(route, e.queue.LastRemote, e.queue.Fault())
}

// serverFailure returns the failure that checkServer quotes, unless it reports on a single domain.
func (e *inboundExplainer) serverFailure() failureKey {
	switch route := e.replies.refusingRoute; {
	case e.rejectsOneDomain():
	case e.problem != nil:
		return newFailureKey(0, e.problem.Rejection.Remote, e.problem.Rejection.Fault())
	case route != nil:
		return newFailureKey(route.ID, route.LastRemote, route.Fault())
	}
	return failureKey{}
}

// lookupFailure returns the failure that checkRoute has found, if it concerns the route that the other checks describe.
func (e *inboundExplainer) lookupFailure() failureKey {
	if e.routeDomain == nil || e.routeDomain.Name != e.routeCauseDomain || e.routeAddress != "" {
		return failureKey{}
	}
	return newFailureKey(e.routeID, "", fault.Info{Cause: e.routeCause})
}

// bannerFailure returns the failure whose reply is the banner of the explanation.
func (e *inboundExplainer) bannerFailure() failureKey {
	key := e.lastFailure()
	if e.probe != nil && e.probe.banner != "" {
		key = e.probeFailure()
	}
	if key.cause != fault.Banner {
		return failureKey{}
	}
	return key
}
