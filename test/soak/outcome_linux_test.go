package soak

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Outcomes of a message.
const (
	outcomeDelivered    = "arrived"
	outcomeQuarantined  = "kept in quarantine"
	outcomeRejected     = "refused"
	outcomeBounced      = "returned to its sender"
	outcomeQueued       = "waits"
	outcomeNotSubmitted = "never left the customer's own server"
	outcomeMissing      = "missing"
)

// outcomeOf returns a message's outcome, based on what the senders and destination servers observed. For an
// accepted message, state is its state in the provider's history.
func outcomeOf(e *entry, state string) string {
	switch {
	case len(e.arrivals) > 0:
		return outcomeDelivered
	case strings.HasPrefix(e.dsnStatus, "failed"):
		return outcomeBounced
	case e.acceptedAt.IsZero():
		return outcomeRejected
	case e.customer.submitAddr != "" && e.to != "" && !isDeliverable(e):
		return outcomeNotSubmitted // the relay deferred it, and the customer's server retries for days
	case state == "quarantined":
		return outcomeQuarantined
	case state == "waiting":
		return outcomeQueued
	default:
		return outcomeMissing
	}
}

// checkOutcome describes how a message's outcome violates the expectations, or returns "" if it is acceptable.
func checkOutcome(e *entry, outcome, state string) string {
	label := fmt.Sprintf("message %d (%s, %s) from %s to %s", e.n, e.kind.name, e.id, e.from, e.to)
	switch {
	case outcome == outcomeMissing:
		return fmt.Sprintf("%s was accepted, but is missing; the history says %q", label, state)
	case e.changed && e.customer.serverKind != "old":
		return label + " was changed on its way"
	case e.kind.mustBlock && outcome == outcomeDelivered && !e.customer.unfiltered:
		return label + " came through the filter"
	case !e.kind.mustDeliver || outcome == outcomeDelivered:
		return ""
	case !isDeliverable(e):
		return "" // an undeliverable message may be rejected or bounced
	case outcome == outcomeRejected:
		return fmt.Sprintf("%s was wanted, and was refused after %d tries: %s", label, e.attempts, e.rejection)
	default:
		return fmt.Sprintf("%s was wanted, and is %s: %s", label, outcome, e.dsnStatus)
	}
}

// isDeliverable reports whether the message can be delivered at all. It is false for the nonexistent user "weg" and
// for remote domains without a server.
func isDeliverable(e *entry) bool {
	if strings.HasPrefix(e.to, "weg@") {
		return false
	}
	for _, d := range newRemoteDomains() {
		if strings.HasSuffix(e.to, "@"+d.domain) {
			return d.hasServer()
		}
	}
	return true
}

// median sorts times and returns the median, or 0 if times is empty.
func median(times []time.Duration) time.Duration {
	if len(times) == 0 {
		return 0
	}
	slices.Sort(times)
	return times[len(times)/2]
}
