// Package health finds the nodes that are running but cannot do their work, and moves leadership away from them.
//
// Each node's [Monitor] exchanges a [Report] with every peer, and derives the same list of [Fault] values from them. A
// fault is relative to the other voters, so a problem that all nodes share is no fault. See
// doc/design/cluster.md.
package health

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// A disk is much slower than another if its writes take at least minSlowSync, and slowFactor times as long. The same
// factor applies to links.
const (
	minSlowSync = 250 * time.Millisecond
	slowFactor  = 5
)

// Report is what a node sends its peers about itself.
type Report struct {
	Eligible bool              `json:"eligible"`           // it is in service, and can help to commit entries
	Paused   string            `json:"paused,omitempty"`   // why it starts no deliveries, and the remedy
	Traffic  int64             `json:"traffic,omitempty"`  // bytes per second on its cluster port, since its last poll
	Applied  uint64            `json:"applied"`            // index of its last applied entry
	Delivery map[string]string `json:"delivery,omitempty"` // from the leader: why nodes cannot deliver, by name

	// The Monitor fills in the remaining fields.
	SyncTime      time.Duration  `json:"sync_time"`                // mean duration of its latest Raft log writes
	Unreachable   []string       `json:"unreachable,omitempty"`    // the peers that missed its last poll
	SlowLinks     []string       `json:"slow_links,omitempty"`     // the peers that are much slower to reach than another
	SinceHandover *time.Duration `json:"since_handover,omitempty"` // since it last tried to hand over; nil if never
	Repeats       int            `json:"repeats,omitempty"`        // earlier handovers in the same series as that one
	CutOffFrom    string         `json:"cut_off_from,omitempty"`   // its leader, if it gets heartbeats but cannot connect
}

func (r Report) reaches(node string) bool { return !slices.Contains(r.Unreachable, node) }

func (r Report) hasSlowLinkTo(node string) bool { return slices.Contains(r.SlowLinks, node) }

func (r Report) hasGoodLinkTo(node string) bool { return r.reaches(node) && !r.hasSlowLinkTo(node) }

func (r Report) isMuchSlowerThan(other Report) bool {
	return r.SyncTime >= max(minSlowSync, slowFactor*other.SyncTime)
}

// Kind classifies a Fault. It is the value of a metric label.
type Kind string

// Values of Kind.
const (
	Unreachable Kind = "unreachable" // a quorum cannot connect to the node's cluster port
	CutOff      Kind = "cut_off"     // it cannot connect to a leader whose link is not reported
	SlowDisk    Kind = "slow_disk"   // its disk is much slower than those of a quorum
	SlowLink    Kind = "slow_link"   // a quorum finds the link to it much slower than that to another node
	Paused      Kind = "paused"      // it starts no deliveries, unlike another voter
	Delivery    Kind = "delivery"    // it cannot connect to mail servers, which does not prevent it from leading
)

// isSlowness reports whether the fault only delays commits. Overload can look like such a fault.
func (k Kind) isSlowness() bool { return k == SlowDisk || k == SlowLink }

// Fault identifies a problem of a running node.
type Fault struct {
	Node string
	Kind Kind
}

// view is one node's knowledge of the cluster.
type view struct {
	voters  []string
	reports map[string]Report // by node; none for a node that is down or runs an older release
}

// hasQuorum reports whether a majority of all voters has a report that satisfies match.
func (v view) hasQuorum(match func(voter string, r Report) bool) bool {
	count := 0
	for _, voter := range v.voters {
		if r, ok := v.reports[voter]; ok && match(voter, r) {
			count++
		}
	}
	return count > len(v.voters)/2
}

// leaderFaults returns the faults that make a node unfit to lead, the most severe first.
func (v view) leaderFaults(node string) (faults []Kind) {
	own := v.reports[node]
	if v.hasQuorum(func(_ string, r Report) bool { return !r.reaches(node) }) {
		faults = append(faults, Unreachable)
	}
	if own.Paused != "" && slices.ContainsFunc(v.voters, v.isWorking) {
		faults = append(faults, Paused)
	}
	if v.hasQuorum(func(_ string, r Report) bool { return own.isMuchSlowerThan(r) }) {
		faults = append(faults, SlowDisk)
	}
	if v.hasQuorum(func(_ string, r Report) bool { return r.hasSlowLinkTo(node) }) {
		faults = append(faults, SlowLink)
	}
	return faults
}

func (v view) isRunning(node string) bool {
	_, hasReport := v.reports[node]
	return hasReport
}

// isWorking reports whether a node is running and not paused.
func (v view) isWorking(node string) bool { return v.isRunning(node) && v.reports[node].Paused == "" }

// hasBadLink reports whether a running node is reported as Unreachable or with a SlowLink.
func (v view) hasBadLink(node string) bool {
	isLinkFault := func(k Kind) bool { return k == Unreachable || k == SlowLink }
	return v.isRunning(node) && slices.ContainsFunc(v.leaderFaults(node), isLinkFault)
}

// describe returns the cause and the remedy of one of a node's leaderFaults.
func (v view) describe(f Fault) string {
	switch f.Kind {
	case Unreachable:
		return "it is running, but most nodes cannot connect to its cluster port; check its firewall and node.cluster.advertise"
	case SlowDisk:
		return fmt.Sprintf("its disk takes at least %d times as long to sync as those of most nodes; "+
			"check for competing I/O or a failing disk", slowFactor)
	case SlowLink:
		return fmt.Sprintf("most nodes' requests to it fail, or take at least %d times as long as those to another node; "+
			"check its network for packet loss or congestion, and its CPU load", slowFactor)
	}
	return "it has paused its deliveries: " + v.reports[f.Node].Paused
}

// faults returns all faults with their descriptions. These contain no measurements, so that the dashboard can merge
// the warnings of all nodes.
func (v view) faults() map[Fault]string {
	out := map[Fault]string{}
	for _, node := range slices.Sorted(maps.Keys(v.reports)) {
		for _, kind := range v.leaderFaults(node) {
			out[Fault{node, kind}] = v.describe(Fault{node, kind})
		}
		for name, text := range v.reports[node].Delivery { //deterministic: fills a map
			if v.isRunning(name) {
				out[Fault{name, Delivery}] = text
			}
		}
		if leader := v.reports[node].CutOffFrom; leader != "" && !v.hasBadLink(leader) {
			out[Fault{node, CutOff}] = "it cannot connect to the cluster port of the leader " + leader + "; check the firewalls of both"
		}
	}
	return out
}

// canCommit reports whether a voter can be part of a healthy quorum, and node can connect to it. A paused voter can,
// because it still stores the log.
func (v view) canCommit(voter, node string) bool {
	isImpaired := slices.ContainsFunc(v.leaderFaults(voter), func(k Kind) bool { return k != Paused })
	return v.reports[voter].Eligible && !isImpaired && v.reports[node].reaches(voter)
}

// canReplace reports whether a voter is fit to lead, and node can connect to it.
func (v view) canReplace(voter, node string) bool {
	return v.isWorking(voter) && v.canCommit(voter, node)
}

// preferred returns the most up-to-date voter that can replace node. It returns "" if no voter has a fault, because
// Raft's data is more recent than the reports.
func (v view) preferred(node string) (best string) {
	if !slices.ContainsFunc(v.voters, func(voter string) bool { return len(v.leaderFaults(voter)) > 0 }) {
		return ""
	}
	for _, name := range v.voters {
		if name != node && v.canReplace(name, node) && v.reports[name].Applied > v.reports[best].Applied {
			best = name
		}
	}
	return best
}

// successor returns the voter that should lead instead of node, or "" if node has no fault or no voter qualifies. The
// successor has applied the entry at minApplied, and is connected in both directions to a quorum of healthy voters.
// Of several, it has the fastest disk.
func (v view) successor(node string, minApplied uint64) (best string) {
	faults := v.leaderFaults(node)
	if len(faults) == 0 {
		return ""
	}
	own := v.reports[node]
	for _, name := range v.voters {
		candidate := v.reports[name]
		connected := v.hasQuorum(func(voter string, r Report) bool {
			return v.canCommit(voter, node) && r.hasGoodLinkTo(name) && candidate.hasGoodLinkTo(voter)
		})
		alsoSlow := faults[0] == SlowDisk && !own.isMuchSlowerThan(candidate)
		if !v.canReplace(name, node) || !connected || alsoSlow || candidate.Applied < minApplied {
			continue
		}
		if best == "" || candidate.SyncTime < v.reports[best].SyncTime {
			best = name
		}
	}
	return best
}
