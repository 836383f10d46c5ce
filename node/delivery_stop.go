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
	case mail.KindOf(n.diskSpace.Admit()) == mail.Unavailable:
		return `it is out of disk space or file descriptors; "bsmtpd status --all" shows what to free`
	}
	return "of a local fault; see its log"
}

// deliveryStop returns why no node delivers mail, or nil.
func (n *Node) deliveryStop() *diagnose.DeliveryStop {
	if n.cluster.LeaderlessReason() != "" {
		return &diagnose.DeliveryStop{
			Cause:  "the cluster has no leader, or this node cannot reach it",
			Advice: `start the nodes that "bsmtpd cluster status" shows as unreachable`,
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
		Cause:  paused.Node + " schedules them, but is paused because " + paused.Reason,
		Advice: "they resume automatically after the repair",
	}
	if paused.Successor != "" {
		stop.Advice = "to resume them now: bsmtpd cluster transfer " + paused.Successor
	}
	return stop
}
