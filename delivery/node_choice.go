package delivery

import (
	"cmp"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

// This file chooses the node for a session, from the nodes' load and their earlier results with the queue.

const (
	historyCacheSize = 50_000 // queues per cache generation

	// maxGreylisting is how long a queue stays with a node that the server only defers. A longer deferral is more
	// likely a block of that node's address.
	maxGreylisting = time.Hour

	maxSlotWaits = 10 // how often a retry is postponed for a slot on a suitable node
)

// historyKey identifies a queueHistory. Each route of a split queue has one too, because its retries are separate.
type historyKey struct {
	queue spool.QueueName
	route uint64 // 0 for the whole queue
}

// queueHistory holds the results of the nodes with one queue. Like the agenda, it is advisory and not replicated.
type queueHistory struct {
	failures []nodeFailure // the nodes whose last session failed, oldest first
	last     nodeFailure   // the last session, if it was unable to connect
	service  service       // of its server; zero if it is unknown

	deferredNode  string    // the node whose mail the server has deferred, perhaps by greylisting
	deferredSince mail.Time // the first such deferral since a delivery
	slotWaits     int       // since the last session
}

// nodeFailure is a node's failed session.
type nodeFailure struct {
	node          string
	unreachableAt mail.Time // 0 unless it was unable to connect
	isCharged     bool      // nodeHealth has counted the failure
}

// failureIndex returns the position of node in h.failures, or -1.
func (h *queueHistory) failureIndex(node string) int {
	return slices.IndexFunc(h.failures, func(f nodeFailure) bool { return f.node == node })
}

// rulesOut reports whether a session on node would probably fail or be greylisted again.
func (h *queueHistory) rulesOut(node string) bool {
	if h.deferredNode != "" {
		return node != h.deferredNode
	}
	return len(h.failures) > 0 && h.failureIndex(node) == len(h.failures)-1
}

// record adds the result of a session on node. hasMail means that the queue is not empty afterward.
func (h *queueHistory) record(node string, status session.ReachStatus, hasMail bool, now mail.Time) {
	h.failures = slices.DeleteFunc(h.failures, func(f nodeFailure) bool { return f.node == node })
	if h.deferredNode != node || status == session.ReachDelivered {
		h.deferredSince = now
	}
	h.deferredNode = ""
	h.slotWaits = 0
	h.last = nodeFailure{}
	switch {
	case status == session.ReachUnreachable:
		h.last = nodeFailure{node: node, unreachableAt: now}
		h.failures = append(h.failures, h.last)
	case status == session.ReachFailed, now.Sub(h.deferredSince) >= maxGreylisting:
		h.failures = append(h.failures, nodeFailure{node: node})
	case hasMail:
		h.deferredNode = node
	}
}

// recordReach updates the history of a queue and the health of the nodes after a session on node.
func (sch *Scheduler) recordReach(node string, res *session.Result, now mail.Time) {
	status := res.Reach.Status
	if res.Retry {
		status = session.ReachFailed
	}
	rs := &sch.remotes
	route := rs.dueRoutes[res.Queue]
	delete(rs.dueRoutes, res.Queue)
	if sch.Remote == nil || status == session.ReachNotTried {
		return
	}
	for _, id := range slices.Compact([]uint64{route, 0}) {
		key := historyKey{res.Queue, id}
		h := rs.historyOf(key)
		if id == 0 {
			sch.recordEvidence(node, res, &h)
		}
		if server := cmp.Or(res.Reach.Missed, res.Reach.Server); server.Addr.IsValid() {
			h.service = serviceOf(server)
		}
		h.record(node, status, res.Next != 0, now)
		if len(h.failures) == 0 && h.deferredNode == "" {
			rs.history.Delete(key)
		} else {
			rs.history.Put(key, h)
		}
	}
}

// recordEvidence reports the connections of a session on node to sch.health. h is the queue's history before the
// session. A server that has failed for several nodes was probably offline, so it counts against none.
func (sch *Scheduler) recordEvidence(node string, res *session.Result, h *queueHistory) {
	if missed := res.Reach.Missed; missed.Addr.IsValid() && len(h.failures) == 0 {
		sch.health.recordMiss(node, connection{queue: res.Queue, server: missed})
	}
	if !isReached(res.Reach) {
		return
	}
	reached := connection{node, res.Queue, res.Reach.Server}
	if isPrompt(res.Reach) {
		sch.health.recordSuccess(reached, time.Now())
	} else {
		sch.health.recordMiss(node, connection{queue: res.Queue, server: reached.server})
	}
	hasFailedToo := h.failureIndex(node) >= 0
	for i, f := range h.failures {
		if f.unreachableAt != 0 && !f.isCharged && !hasFailedToo {
			sch.health.recordMiss(f.node, reached)
		}
		h.failures[i].isCharged = true
	}
}

// FailedNode returns the node that was unable to connect at the last attempt for q, or "" if none is known. Only the
// leader knows it, and not for the routes of a split queue.
func (sch *Scheduler) FailedNode(q spool.QueueName) string {
	history := sch.health.history.Load()
	split, _ := sch.State.Split(q) // the session reports a read error
	if history == nil || split.IsSplit() {
		return ""
	}
	h, _ := history.Get(historyKey{queue: q})
	row, _, err := sch.State.Queue(q)
	if err != nil || row.LastAttempt > h.last.unreachableAt {
		return ""
	}
	return h.last.node
}

// retryFailedOn schedules the queues whose last session was unable to connect from node.
func (sch *Scheduler) retryFailedOn(node string, now mail.Time) {
	var queues []spool.QueueName
	for key, h := range sch.remotes.history.All() {
		if h.last.node == node {
			queues = append(queues, key.queue)
		}
	}
	slices.Sort(queues)
	for _, q := range slices.Compact(queues) {
		sch.retryEarly(q, now)
	}
}

// retryEarly schedules a queue whose last node has probably caused its failure.
func (sch *Scheduler) retryEarly(q spool.QueueName, now mail.Time) {
	cause := spool.CauseTimer
	if split, _ := sch.State.Split(q); split.IsSplit() {
		cause = spool.CauseSweep // a timer tries only the routes that are due
	}
	sch.schedule(now, AgendaItem{Queue: q, Cause: cause, At: now})
}

// failedOnSickNode reports whether a session was unable to connect from a node that was found to be sick while it ran.
func (sch *Scheduler) failedOnSickNode(node string, res *session.Result) bool {
	isSickForServer := func(n nodeLoad) bool {
		return n.name == node && n.isSickFor(serviceOf(res.Reach.Missed))
	}
	return res.Cause != spool.CauseSweep && slices.ContainsFunc(sch.remotes.nodes, isSickForServer)
}

// historyOf returns the history of a queue or route. A route starts with a copy of its queue's.
func (rs *remoteSessions) historyOf(key historyKey) queueHistory {
	h, ok := rs.history.Get(key)
	if !ok && key.route != 0 {
		h, _ = rs.history.Get(historyKey{queue: key.queue})
		h.failures = slices.Clone(h.failures)
	}
	return h
}

// nodeFor returns the index of the node for a session in sch.remotes.nodes, or -1 if it must wait for a slot.
func (sch *Scheduler) nodeFor(it AgendaItem) int {
	rs := &sch.remotes
	key := historyKey{queue: it.Queue}
	split, _ := sch.State.Split(it.Queue) // the session reports a read error
	if i := slices.IndexFunc(split.Routes, func(r spool.RouteState) bool { return r.IsDue(sch.Now()) }); i >= 0 {
		key.route = split.Routes[i].ID
		rs.dueRoutes[it.Queue] = key.route
	}
	h := rs.historyOf(key)
	hasSickNode := slices.ContainsFunc(rs.nodes, func(n nodeLoad) bool { return len(n.sickFor) > 0 })
	if hasSickNode && h.service == (service{}) {
		h.service = sch.expectedService(it.Queue)
	}
	i := chooseNode(rs.nodes, &h, it.Cause)
	if i < 0 || !h.rulesOut(rs.nodes[i].name) || !it.Cause.Properties().Background {
		return i
	}
	isWorthWaiting := func(n nodeLoad) bool { return n.takes(h.service) && n.running >= n.limit && !h.rulesOut(n.name) }
	if h.slotWaits < maxSlotWaits && slices.ContainsFunc(rs.nodes, isWorthWaiting) {
		h.slotWaits++
		rs.history.Put(key, h)
		return -1
	}
	return i
}

// expectedService returns the service of a queue's default route. A failed session reveals that of any other route.
func (sch *Scheduler) expectedService(q spool.QueueName) service {
	if q.IsAccount() {
		a, _ := sch.Directory.Account(q.Login()) // the session reports a read error
		return service{port: cmp.Or(directory.RouteOf(a, nil).Port, nexthop.PortSMTP)}
	}
	cfg := sch.conf.Load()
	mx, _ := sch.mxCache.entries.Get(q.Domain())
	rules := cfg.smarthostRules.ForDomain(q.Domain(), func() ([]string, error) { return mx.primary, nil })
	if hop := rules[len(rules)-1].NextHop; !hop.IsDirect() {
		return service{hop.Route.Port, hop.Server()}
	}
	return service{port: uint16(cfg.OutboundPort)}
}

// nodeLoad is a node's current load and health.
type nodeLoad struct {
	name    string
	limit   int // maximum number of sessions
	running int
	usable  bool

	storeFailing bool
	sickFor      []service // see nodeHealth; without the services for which no healthy node is usable
}

func (n nodeLoad) isSickFor(s service) bool { return slices.Contains(n.sickFor, s) }

// takes reports whether the node gets the sessions for a service.
func (n nodeLoad) takes(s service) bool { return n.usable && !n.isSickFor(s) }

// chooseNode returns the index of the node for a queue's next session, or -1 if none has a free slot. Ties go to the
// first node. The leader is listed first, because a local session needs no RPC.
//
// A node that is sick for the queue's service takes part only in sweeps, in case it is the only node that a customer's
// firewall admits.
func chooseNode(nodes []nodeLoad, h *queueHistory, cause spool.Cause) int {
	best := -1
	for i, n := range nodes {
		isExcluded := n.isSickFor(h.service) && cause != spool.CauseSweep
		if !n.usable || isExcluded || n.running >= n.limit {
			continue
		}
		if best < 0 || h.compare(n, nodes[best]) < 0 {
			best = i
		}
	}
	return best
}

// compare orders two nodes by preference.
func (h *queueHistory) compare(a, b nodeLoad) int {
	return cmp.Or(
		falseFirst(a.storeFailing, b.storeFailing), // such a node would defer the same mail at every retry
		cmp.Compare(h.failureIndex(a.name), h.failureIndex(b.name)),
		falseFirst(a.isSickFor(h.service), b.isSickFor(h.service)),
		falseFirst(a.name != h.deferredNode, b.name != h.deferredNode),
		// The relative load includes the new session, so that the largest of several idle nodes is chosen.
		cmp.Compare((a.running+1)*b.limit, (b.running+1)*a.limit),
	)
}

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// clusterSlots returns the cluster's current session limit: the running sessions on all nodes plus the free slots
// of the nodes that take sessions for port 25, as most are.
func clusterSlots(nodes []nodeLoad, running int) int {
	total := running
	for _, n := range nodes {
		if n.takes(service{port: nexthop.PortSMTP}) {
			total += max(0, n.limit-n.running)
		}
	}
	return total
}
