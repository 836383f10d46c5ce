package diagnose

import (
	"slices"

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

// failureID returns the wire.Check.FailureID of a failure, or 0 for the zero key.
func (e *inboundExplainer) failureID(key failureKey) int {
	if key != (failureKey{}) && !slices.Contains(e.failures, key) {
		e.failures = append(e.failures, key)
	}
	return slices.Index(e.failures, key) + 1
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
