package soak

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Fates of a message.
const (
	arrived     = "arrived"
	quarantined = "kept in quarantine"
	refused     = "refused"
	returned    = "returned to its sender"
	waits       = "waits"
	kept        = "never left the customer's own server"
	missing     = "missing"
)

// fate is what became of a message, by what the world outside has seen. state is what the provider's own
// history says of a message that was taken.
func fate(i *item, state string) string {
	switch {
	case len(i.came) > 0:
		return arrived
	case strings.HasPrefix(i.told, "failed"):
		return returned
	case i.taken.IsZero():
		return refused
	case i.customer.world != "" && i.to != "" && !reaches(i):
		return kept // which was refused for now, and tries for days
	case state == "quarantined":
		return quarantined
	case state == "waiting":
		return waits
	default:
		return missing
	}
}

// judge says which promise was broken to a message; empty: none.
func judge(i *item, became, state string) string {
	who := fmt.Sprintf("message %d (%s, %s) from %s to %s", i.n, i.kind.name, i.id, i.from, i.to)
	switch {
	case became == missing:
		return fmt.Sprintf("%s was taken, and nobody knows of it; the history says %q", who, state)
	case i.changed && i.customer.server != "old":
		return who + " was changed on its way"
	case i.kind.never && became == arrived && !i.customer.plain:
		return who + " came through the filter"
	case !i.kind.wanted || became == arrived:
		return ""
	case !reaches(i):
		return "" // refused or returned: it could not arrive
	case became == refused:
		return fmt.Sprintf("%s was wanted, and was refused after %d tries: %s", who, i.tries, i.refusal)
	default:
		return fmt.Sprintf("%s was wanted, and is %s: %s", who, became, i.told)
	}
}

// reaches reports whether there is anybody who could get the message.
func reaches(i *item) bool {
	if strings.HasPrefix(i.to, "weg@") {
		return false
	}
	for _, p := range places() {
		if strings.HasSuffix(i.to, "@"+p.domain) {
			return p.writes()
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
