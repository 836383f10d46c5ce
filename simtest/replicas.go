package simtest

import (
	"fmt"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"bsmtpd/cluster/machine"
)

// This file is promise 7: replicas that have applied the same entries hold the same.

// replica is how far a node is.
type replica struct {
	of      *Computer
	applied uint64
}

// replicas are those of the nodes at work.
func (ns *nodeSet) replicas() (out []replica) {
	ns.t.Helper()
	for _, n := range ns.nodes {
		if n.down() || n.life.node.Cluster().Failed() != nil {
			continue
		}
		if old, _ := n.life.node.Cluster().RollbackWarning(); old != "" && !n.restored { // no disk of ours forgets what was synced
			ns.Errorf("%s wrongly reports lost log entries: %s", n.name, old)
		}
		for _, warning := range n.life.node.Cluster().Warnings() { // they compare themselves, too
			if strings.Contains(warning, "replica") {
				ns.breaks(7, "%s says: %s", n.name, warning)
			}
		}
		m, err := machine.Load(n.life.node.Cluster().StateStore())
		ns.ok("read how far "+n.name+" is", err)
		out = append(out, replica{n, m.Applied()})
	}
	return out
}

// checkReplicas compares all that have applied the same. Everything must be at rest.
func (ns *nodeSet) checkReplicas() {
	ns.t.Helper()
	all := ns.replicas()
	for i, a := range all {
		for _, b := range all[i+1:] {
			if a.applied != b.applied {
				continue
			}
			if diff := ns.differ(a.of, b.of); diff != "" {
				ns.breaks(7, "%s and %s have both applied %d entries, and %s", a.of.name, b.of.name, a.applied, diff)
				return
			}
		}
	}
}

// differ says in what two replicas differ; empty: in nothing.
func (ns *nodeSet) differ(a, b *Computer) string {
	one, other := a.life.node.Cluster().Spool(), b.life.node.Cluster().Spool()
	x, err := machine.Hash(one)
	ns.ok("hash the rows", err)
	y, err := machine.Hash(other)
	ns.ok("hash the rows", err)
	if x == y {
		return ""
	}
	rows := func(n *Computer) map[string]string {
		r, out := n.life.node.Cluster().Spool(), map[string]string{}
		var err error
		for k, v := range r.R.Scan([]byte{0}, []byte{0xff}, &err) {
			if v, shared, cerr := r.Canonical(k, v); cerr != nil {
				out[string(k)] = "unreadable: " + cerr.Error()
			} else if shared {
				out[string(k)] = string(v)
			}
		}
		ns.ok("read the rows", err)
		return out
	}
	mine, theirs := rows(a), rows(b)
	var diff []string
	for k, v := range mine {
		if theirs[k] != v {
			diff = append(diff, fmt.Sprintf("%q is %.80q and %.80q", k, v, theirs[k]))
		}
	}
	for k, v := range theirs {
		if _, there := mine[k]; !there {
			diff = append(diff, fmt.Sprintf("%q is only there, %.80q", k, v))
		}
	}
	slices.Sort(diff)
	return fmt.Sprintf("%d rows differ: %s", len(diff), strings.Join(diff[:min(len(diff), 5)], "; "))
}

// Agree waits until all nodes run and have applied the same, and fails if that takes
// too long.
func (ns *nodeSet) Agree(limit time.Duration) {
	ns.t.Helper()
	var all []replica
	same := func() bool {
		all = ns.replicas()
		return len(all) == len(ns.nodes) && !slices.ContainsFunc(all, func(r replica) bool { return r.applied != all[0].applied })
	}
	synctest.Wait()
	for end := time.Now().Add(limit); !same(); {
		if !time.Now().Before(end) {
			var at []string
			for _, r := range all {
				at = append(at, fmt.Sprintf("%s is at %d", r.of.name, r.applied))
			}
			ns.breaks(7, "not all %d nodes are equally far within %s though all is well: %s", len(ns.nodes), limit, strings.Join(at, ", "))
			return
		}
		time.Sleep(100 * time.Millisecond)
		synctest.Wait()
	}
}
