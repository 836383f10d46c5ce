package simtest

import (
	"fmt"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
)

// This file checks invariant 7: nodes that have applied the same Raft log entries have identical state.

// replica is a node and its applied index.
type replica struct {
	node    *Node
	applied uint64
}

// replicas returns the applied index of each running node. It fails the test if a node reports a replica mismatch
// or an unexpected log rollback.
func (ns *nodeSet) replicas() (out []replica) {
	ns.t.Helper()
	for _, n := range ns.nodes {
		if n.isDown() || n.proc.node.Cluster().Failed() != nil {
			continue
		}
		if rollback, _ := n.proc.node.Cluster().RollbackWarning(); rollback != "" && !n.restored { // simulated disks never lose synced data
			ns.Errorf("%s wrongly reports lost log entries: %s", n.name, rollback)
		}
		for _, warning := range n.proc.node.Cluster().Warnings().Texts() { // the nodes also compare their own replicas
			if strings.Contains(warning, "replica") {
				ns.reportViolation(7, "%s says: %s", n.name, warning)
			}
		}
		m, err := machine.Load(n.proc.node.Cluster().StateStore())
		ns.must("read how far "+n.name+" is", err)
		out = append(out, replica{n, m.Applied()})
	}
	return out
}

// checkReplicas compares the state of all nodes that have the same applied index. The simulation must be idle.
func (ns *nodeSet) checkReplicas() {
	ns.t.Helper()
	replicas := ns.replicas()
	for i, a := range replicas {
		for _, b := range replicas[i+1:] {
			if a.applied != b.applied {
				continue
			}
			if diff := ns.diffState(a.node, b.node); diff != "" {
				ns.reportViolation(7, "%s and %s have both applied %d entries, and %s", a.node.name, b.node.name, a.applied, diff)
				return
			}
		}
	}
}

// checkDeclared checks that the declaration of a record kind covers every key on the running nodes.
func (ns *nodeSet) checkDeclared() {
	ns.t.Helper()
	for _, n := range ns.nodes {
		if n.isDown() || n.proc.node.Cluster().Failed() != nil {
			continue
		}
		if err := machine.RecordKinds.CheckKeys(n.proc.node.Cluster().StateStore()); err != nil && !kv.IsDamage(err) {
			ns.Errorf("%s: %v", n.name, err)
		}
	}
}

// diffState describes how the replicated state of two nodes differs, or returns "" if it is identical.
func (ns *nodeSet) diffState(a, b *Node) string {
	stateA, stateB := a.proc.node.Cluster().Spool(), b.proc.node.Cluster().Spool()
	x, err := machine.Hash(stateA)
	ns.must("hash the rows", err)
	y, err := machine.Hash(stateB)
	ns.must("hash the rows", err)
	if x == y {
		return ""
	}
	records := func(n *Node) map[string]string {
		r, out := n.proc.node.Cluster().Spool(), map[string]string{}
		var err error
		for k, v := range r.R.Scan([]byte{0}, []byte{0xff}, &err) {
			if v, shared, cerr := r.Canonical(k, v); cerr != nil {
				out[string(k)] = "unreadable: " + cerr.Error()
			} else if shared {
				out[string(k)] = string(v)
			}
		}
		ns.must("read the rows", err)
		return out
	}
	recordsA, recordsB := records(a), records(b)
	var diff []string
	for k, v := range recordsA {
		if recordsB[k] != v {
			diff = append(diff, fmt.Sprintf("%q is %.80q and %.80q", k, v, recordsB[k]))
		}
	}
	for k, v := range recordsB {
		if _, ok := recordsA[k]; !ok {
			diff = append(diff, fmt.Sprintf("%q is only there, %.80q", k, v))
		}
	}
	slices.Sort(diff)
	return fmt.Sprintf("%d rows differ: %s", len(diff), strings.Join(diff[:min(len(diff), 5)], "; "))
}

// WaitConverged waits until all nodes are running and have the same applied index, and fails the test after
// timeout.
func (ns *nodeSet) WaitConverged(timeout time.Duration) {
	ns.t.Helper()
	var replicas []replica
	converged := func() bool {
		replicas = ns.replicas()
		return len(replicas) == len(ns.nodes) && !slices.ContainsFunc(replicas, func(r replica) bool { return r.applied != replicas[0].applied })
	}
	synctest.Wait()
	for deadline := time.Now().Add(timeout); !converged(); {
		if !time.Now().Before(deadline) {
			var positions []string
			for _, r := range replicas {
				positions = append(positions, fmt.Sprintf("%s is at %d", r.node.name, r.applied))
			}
			ns.reportViolation(7, "not all %d nodes are equally far within %s though all is well: %s", len(ns.nodes), timeout, strings.Join(positions, ", "))
			return
		}
		time.Sleep(100 * time.Millisecond)
		synctest.Wait()
	}
}
