package simtest

import (
	"cmp"
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file checks the invariants that apply to each route and recipient.

// checkOrder verifies that each route's messages get their first delivery attempt in order of acceptance. It
// skips messages that may have been accepted more than once, and messages that the operator removed and perhaps
// requeued.
func (ck *checker) checkOrder() {
	ck.t.Helper()
	if ck.config.Delivery.ConnectionsPerAccount > 1 {
		return // parallel connections may reorder messages
	}
	if s := ck.objects.store; s != nil && s.hasFailed() {
		return // local mail overtakes mail that cannot be read
	}
	for _, c := range ck.peers.customers {
		for _, s := range ck.peers.servers {
			if s.domain == string(c.domain) {
				ck.checkOrderAt(s)
			}
		}
	}
}

// checkOrderAt is checkOrder for one route. Once a try has failed for a recipient, the mail of others may overtake
// theirs, which still keeps its own order.
func (ck *checker) checkOrderAt(s *Server) {
	ck.t.Helper()
	acceptedOn := map[recipientKey]time.Time{} // the start of the connection
	for _, d := range s.Deliveries() {
		if !d.unacknowledged {
			acceptedOn[recipientKey{d.Number, d.To}] = d.conn.start
		}
	}
	tried := map[int]bool{}
	hasFailed := map[string]bool{}
	lastFor := map[string]mail.ID{} // of the messages with one recipient, because MAIL does not show whom a try is for
	var last mail.ID
	for _, conn := range s.Connections() {
		for _, n := range conn.messages {
			msg := ck.message(n)
			if msg == nil || tried[n] {
				continue
			}
			tried[n] = true
			previous := last
			for _, to := range msg.To {
				if hasFailed[to] {
					previous = min(previous, lastFor[to])
				}
				hasFailed[to] = hasFailed[to] || !acceptedOn[recipientKey{n, to}].Equal(conn.start)
			}
			copies := msg.Acceptances()
			if len(copies) != 1 || msg.numUnknownOutcomes() > 0 || ck.wasRemoved(copies[0].ID) {
				continue
			}
			id := copies[0].ID
			if id < previous {
				ck.reportViolation(4, "server %s: message %d (%s) was first tried at %s, after %s, which came later",
					s.name, n, id, formatSimTime(conn.start), previous)
			}
			last = id
			if len(msg.To) == 1 {
				lastFor[msg.To[0]] = id
			}
		}
	}
}

// checkWorkingRoute verifies that a working route is served whatever the account's other route does (guarantee B34).
// Its mail may have to wait for the claim of a dead session to expire.
func (ck *checker) checkWorkingRoute() {
	ck.t.Helper()
	if ck.monitor.working == "" {
		return
	}
	before := ck.monitor.untried
	ck.monitor.untried = map[mail.ID]time.Time{}
	state := ck.cluster.spoolState()
	q, _, err := state.Queue(spool.AccountQueue(ck.peers.defaultAccount))
	ck.must("read the queue", err)
	storeFailed := ck.objects.store != nil && ck.objects.store.hasFailed()
	if q.Messages == 0 || q.Hold != nil || storeFailed {
		return
	}
	isUntried := func(r spool.Recipient) bool { return r.Address == ck.monitor.working && r.LastReply == mail.Reply{} }
	for m := range state.Messages(q.Name, 0, &err) {
		if !slices.ContainsFunc(m.To, isUntried) {
			continue
		}
		since := cmp.Or(before[m.ID], time.Now())
		if waited := time.Since(since); waited > ck.config.Delivery.ClaimTTL+attemptSlack {
			ck.reportViolation(6, "message %s has waited %s for a working route; the queue is %+v with the claim %+v", m.ID, waited, q, q.Claim)
			continue
		}
		ck.monitor.untried[m.ID] = since
	}
	ck.must("read the messages", err)
}
