package soak

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Fates of a message.
const (
	outcomeDelivered    = "arrived"
	outcomeQuarantined  = "kept in quarantine"
	outcomeRejected     = "refused"
	outcomeBounced      = "returned to its sender"
	outcomeQueued       = "waits"
	outcomeNotSubmitted = "never left the customer's own server"
	outcomeMissing      = "missing"
)

// outcomeOf is what became of a message, by what the world outside has seen. state is what the provider's own
// history says of a message that was taken.
func outcomeOf(e *entry, state string) string {
	switch {
	case len(e.arrivals) > 0:
		return outcomeDelivered
	case strings.HasPrefix(e.dsnStatus, "failed"):
		return outcomeBounced
	case e.acceptedAt.IsZero():
		return outcomeRejected
	case e.customer.submitAddr != "" && e.to != "" && !isDeliverable(e):
		return outcomeNotSubmitted // which was refused for now, and tries for days
	case state == "quarantined":
		return outcomeQuarantined
	case state == "waiting":
		return outcomeQueued
	default:
		return outcomeMissing
	}
}

// checkOutcome says which promise was broken to a message; empty: none.
func checkOutcome(e *entry, outcome, state string) string {
	label := fmt.Sprintf("message %d (%s, %s) from %s to %s", e.n, e.kind.name, e.id, e.from, e.to)
	switch {
	case outcome == outcomeMissing:
		return fmt.Sprintf("%s was taken, and nobody knows of it; the history says %q", label, state)
	case e.changed && e.customer.serverKind != "old":
		return label + " was changed on its way"
	case e.kind.mustBlock && outcome == outcomeDelivered && !e.customer.unfiltered:
		return label + " came through the filter"
	case !e.kind.mustDeliver || outcome == outcomeDelivered:
		return ""
	case !isDeliverable(e):
		return "" // refused or returned: it could not arrive
	case outcome == outcomeRejected:
		return fmt.Sprintf("%s was wanted, and was refused after %d tries: %s", label, e.attempts, e.rejection)
	default:
		return fmt.Sprintf("%s was wanted, and is %s: %s", label, outcome, e.dsnStatus)
	}
}

// isDeliverable reports whether there is anybody who could get the message.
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

// median of times; 0: there are none.
func median(times []time.Duration) time.Duration {
	if len(times) == 0 {
		return 0
	}
	slices.Sort(times)
	return times[len(times)/2]
}
