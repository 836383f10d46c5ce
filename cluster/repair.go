package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"bsmtpd/cluster/datadir"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
)

// A node with peers repairs damage that it cannot drop by a resync (resync.go).

// repairEvery is how often a node that still serves checks whether it can stop for a repair.
const repairEvery = 5 * time.Second

// repairsItself is the part of a damaged node's warning by which its peers recognize it.
const repairsItself = "this node repairs itself from its peers"

// canRepair reports whether a resync can replace this node's state.
func (n *ground) canRepair() bool {
	return !n.opts.offline && !n.opts.alone && n.opts.Listen != "" && canResync(n.host, n.opts.Dir, n.opts.Node)
}

// damageAdvice returns the operator's next step for damage that has not stopped the node.
func (n *ground) damageAdvice() string {
	if n.canRepair() {
		return "check the disk; " + repairsItself + " when all of them are healthy and form a quorum without it"
	}
	return salvageAdvice(n.opts.Dir)
}

// requestRepair requests a resync for damage that stops the node, if it has peers. It returns what the operator has to do.
func (n *ground) requestRepair(damage error) (advice string, requested bool) {
	if !n.canRepair() {
		return salvageAdvice(n.opts.Dir), false
	}
	if err := datadir.RequestResync(n.host, n.opts.Dir, damage.Error()); err != nil {
		return fmt.Sprintf("the repair from its peers could not be requested (%s): replace this node", err), false
	}
	return "check the disk, and start the node again: " + repairsItself, true
}

// repairAtStart requests a resync if damage has ended a start, and reports whether to start over.
func (n *Node) repairAtStart(err error) bool {
	if !kv.IsDamage(err) && !errors.Is(err, datadir.ErrDamaged) || host.Barred(n.host.FS, n.opts.Dir, err) != nil {
		return false
	}
	if n.Failed() != nil || n.opts.restartOf != nil { // Options.Fatal has been called, or this is the second attempt
		return false
	}
	_, requested := n.requestRepair(err)
	if requested {
		n.metrics.badReads.Inc()
		n.log.Error("the data directory is damaged; check the disk. "+repairsItself, "error", err)
	}
	return requested
}

// repairLoop stops the node for a resync when it has lasting damage and the cluster can do without it.
// Until then the node avoids being the leader.
func (n *Node) repairLoop() {
	for {
		select {
		case <-n.stop:
			return
		case <-n.damage.found:
		}
		for {
			if host.Sleep(n.ctx, repairEvery) != nil {
				return
			}
			d := n.lastingDamage()
			if d == nil {
				break
			}
			if n.canRepair() && n.peersAreHealthy() {
				n.Resign(n.ctx)
				n.fail(d)
				return
			}
			n.handOver()
			n.dropper.noSuccessor.Store(n.IsLeader())
		}
		n.dropper.noSuccessor.Store(false)
	}
}

// handOver transfers leadership to a healthy voter, if there is one. A damaged leader may be unable to
// send a follower the entries or the snapshot that it needs.
func (n *Node) handOver() {
	if !n.IsLeader() {
		return
	}
	ctx, cancel := context.WithTimeout(n.ctx, statusTime+resignTime)
	defer cancel()
	committed := n.raft.CommitIndex()
	members, _ := n.Status(ctx) // none after an error
	for _, m := range members {
		if m.Role == RoleVoter && m.healthy() && m.Self.Last >= committed && n.Transfer(ctx, m.Node) == nil {
			n.log.Warn("this node is damaged and has transferred leadership", "to", m.Node)
			return
		}
	}
}

// healthy reports whether a member serves and knows of no damage.
func (m *MemberStatus) healthy() bool {
	damaged := slices.ContainsFunc(m.Self.Warnings, func(w string) bool { return strings.Contains(w, repairsItself) })
	return m.Reachable && !m.Self.Leaving && len(m.Self.NotReady) == 0 && !damaged
}

// lastingDamage returns the damage that was found last, if reading it again fails too.
func (n *Node) lastingDamage() *kv.Damage {
	n.damage.mu.Lock()
	d := n.damage.last
	n.damage.mu.Unlock()
	if d.Retry != nil {
		if kv.IsDamage(d.Retry()) {
			return d
		}
		return nil
	}
	if !n.canRepair() { // Locate reads a whole file
		return nil
	}
	if gaps, _ := n.db.Locate(d); len(gaps) > 0 {
		return d
	}
	return nil
}

// peersAreHealthy reports whether all other voters serve, know of no damage, and are a quorum.
func (n *Node) peersAreHealthy() bool {
	ctx, cancel := context.WithTimeout(n.ctx, 2*statusTime)
	defer cancel()
	members, err := n.Status(ctx)
	voters, others := 0, 0
	for _, m := range members {
		if m.Role != RoleVoter && m.Role != RoleLeader {
			continue
		}
		if voters++; m.Node == n.opts.Node {
			continue
		}
		if others++; !m.healthy() {
			return false
		}
	}
	return err == nil && 2*others > voters
}
