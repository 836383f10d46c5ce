package machine

import (
	"slices"

	"bsmtpd/spool"
)

// This file generates and models customers' requests for delivery: ETRN, ATRN and wake-up mail.

// deliveryRequest generates a request for immediate delivery, or an ATRN takeover of a queue that has a running
// session.
func (d *deliverySimulator) deliveryRequest() proposal {
	sessions := slices.DeleteFunc(d.activeSessions(), func(s *session) bool { return s.queue.IsOutbound() })
	if len(sessions) > 0 && d.rng.IntN(3) == 0 {
		return proposal{payload: spool.TakeOver{Queue: pick(d.rng, sessions...).queue, Node: "n1", TTL: claimTTL, ReservedUntil: pick(d.rng, 0, d.clock)}}
	}
	return proposal{payload: spool.RequestDelivery{Queue: pick(d.rng, queues...), Cause: pick(d.rng, spool.CauseWakeup, spool.CauseETRN)}}
}

// claimCommand generates the claim for a new session: usually a Claim, and sometimes a TakeOver as for ATRN.
func (d *deliverySimulator) claimCommand(q spool.QueueName, cause spool.Cause) proposal {
	if q.IsAccount() && d.isUpgraded() && d.rng.IntN(5) == 0 {
		rec, _, err := d.node.spool().Queue(q)
		must(err)
		return proposal{payload: spool.TakeOver{Queue: q, Node: "n1", TTL: claimTTL, ReservedUntil: rec.ReservedUntil}}
	}
	return proposal{payload: spool.Claim{Queue: q, Node: "n1", TTL: claimTTL, Cause: cause}}
}

func (m *spoolModel) requestDelivery(c spool.RequestDelivery, got spool.RequestResult) {
	if c.Queue.IsPushed() && got.Messages != m.queueLen(c.Queue) {
		fail(0, "the request for %s reports %d messages; there are %d", c.Queue, got.Messages, m.queueLen(c.Queue))
	}
	if got.Coalesced && (got.Messages == 0 || m.isClaimed(c.Queue) || m.isHeld(c.Queue)) {
		fail(3, "who asks for %s is to wait for an attempt that will not come: %+v", c.Queue, got)
	}
}

func (m *spoolModel) takeOver(c spool.TakeOver, got spool.ClaimResult) {
	if got.Denial == spool.Granted && got.Cause != spool.CauseATRN {
		fail(0, "a customer's own connection to %s is taken for %s", c.Queue, got.Cause)
	}
	if got.Denial == spool.AlreadyClaimed && got.Until <= m.now {
		fail(0, "%s is not claimed for the customer who requested it: %+v", c.Queue, got)
	}
	m.claim(spool.Claim{Queue: c.Queue, Node: c.Node, TTL: c.TTL, Cause: spool.CauseATRN}, got)
}
