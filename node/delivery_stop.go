package node

import (
	"bsmtpd/api/diagnose"
	"bsmtpd/mail"
)

// pauseReason explains why this node's scheduler is paused, or returns "" if it is not. Any pause makes the node
// unfit to lead.
func (n *Node) pauseReason() string {
	scheduler := n.scheduler.Load()
	switch {
	case scheduler == nil, !scheduler.IsPaused():
		return ""
	case n.cluster.ResourceShortage() != nil:
		return `it cannot write to its spool; run "bsmtpd status --all" on it for the remedy`
	case mail.KindOf(n.diskSpace.Admit()) == mail.Unavailable:
		return `it is out of disk space; run "bsmtpd status --all" on it to see what to free`
	}
	return "see its log for the cause"
}

// deliveryStop returns why no node delivers mail, or nil.
func (n *Node) deliveryStop() *diagnose.DeliveryStop {
	if n.cluster.IsRemoved() { // its view of the cluster is stale
		return nil
	}
	if n.cluster.LeaderlessReason() != "" {
		return &diagnose.DeliveryStop{
			IsLeaderless: true,
			Cause:        "this node finds no leader",
			Advice: `run "bsmtpd cluster status" on each node; start those that are down, and check the cluster port; ` +
				`if a majority is permanently lost, see "bsmtpd cluster rescue --help"`,
		}
	}
	paused := n.cluster.PausedLeader()
	if n.cluster.IsLeader() { // a standalone node has no health reports
		paused.Node = n.opts.Config.Node.Name
		paused.Reason = n.pauseReason()
	}
	if paused.Reason == "" {
		return nil
	}
	stop := &diagnose.DeliveryStop{
		Cause:  paused.Node + " has paused the scheduler: " + paused.Reason,
		Advice: "deliveries then resume automatically",
	}
	if paused.Successor != "" {
		stop.Advice = "to resume deliveries now: bsmtpd cluster transfer " + paused.Successor
	}
	return stop
}
