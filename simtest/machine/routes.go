package machine

import (
	"math/bits"
	"slices"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file simulates the routes of split queues, and checks their schedules.

var splitQueues = []spool.QueueName{"account/anna", "account/carla"}

const routesPerQueue = 2 // of a split queue

type routeKey struct {
	queue spool.QueueName
	id    uint64
}

// routeOf returns an arbitrary but constant route for a message.
func routeOf(m *spool.Message) routeKey {
	if !slices.Contains(splitQueues, m.Queue) {
		return routeKey{queue: m.Queue}
	}
	return routeKey{m.Queue, uint64(bits.OnesCount64(uint64(m.ID)) % routesPerQueue)}
}

func (r *replica) split(q spool.QueueName) spool.Split {
	s, err := r.spool().Split(q)
	must(err)
	return s
}

func (r *replica) messages(q spool.QueueName) []spool.Message {
	var err error
	all := slices.Collect(r.spool().Messages(q, 0, &err))
	must(err)
	return all
}

// skips reports whether the session leaves a route to its next retry.
func (s *session) skips(route uint64) bool {
	r := s.split.Route(route)
	return r.Failing && r.Next > s.startedAt && !s.cause.Properties().AllRoutes
}

// deferral returns a random Deferral and adds it to the session's progress. It is also proposed before finalization,
// when the spool must ignore it.
func (d *deliverySimulator) deferral(s *session, retryAt mail.Time) spool.Deferral {
	out := spool.Deferral{At: d.clock, RetryAt: retryAt, Scope: pick(d.rng, spool.ScopeMessage, spool.ScopeRecipient, spool.ScopeRoute)}
	if out.Scope == spool.ScopeMessage {
		out.EarlyAt = d.clock.Add(5 * time.Minute)
		s.progress.EarlyRetry = out.EarlyAt
	} else {
		s.progress.Deferred = true
	}
	return out
}

// attempts returns the reports on the routes of a split queue. Some routes fail regardless of the session's outcome.
func (d *deliverySimulator) attempts(s *session, outcome spool.Outcome) (all []spool.Attempt) {
	if !slices.Contains(splitQueues, s.queue) {
		return nil
	}
	for id := range uint64(routesPerQueue) {
		if s.skips(id) {
			continue
		}
		state := s.split.Route(id)
		a := spool.Attempt{Route: id, Due: state.Next, Cause: s.cause, Began: s.startedAt, Outcome: outcome,
			LastSuccess: state.LastSuccess, EarliestRetry: s.earliestRetry, Progress: s.progress}
		if s.progress.Delivered {
			a.LastSuccess = d.clock
		}
		if d.shouldFail(3) {
			a.Outcome = spool.OutcomeLost
		}
		a.Fault = d.attemptFault(a.Outcome)
		a.Empty = !a.Outcome.IsFailure()
		for _, m := range d.node.messages(s.queue) {
			if routeOf(&m).id == id {
				a.Empty = false
				a.Unfinished = m.ID > s.lastSeenID
			}
		}
		all = append(all, a)
	}
	return all
}

// recordDenial updates sim.denied after a command.
func (sim *simulation) recordDenial(p proposal, reply machine.Reply) {
	result, ok := reply.Value.(spool.ClaimResult)
	if !ok {
		return
	}
	claim, _ := p.payload.(spool.Claim)
	if c, ok := p.payload.(spool.TakeOver); ok {
		claim.Queue = c.Queue
	}
	sim.denied[claim.Queue] = result.Denial == spool.Held
}

// checkRoutes checks that each route with mail has an attempt within the retry interval, and that its queue is due by
// then unless something blocks it (invariant 6).
func (sim *simulation) checkRoutes() {
	model := sim.model.spool
	for _, name := range splitQueues {
		q, _, err := sim.node.spool().Queue(name)
		must(err)
		split := sim.node.split(name)
		isBlocked := q.Claim != nil || q.Hold != nil || sim.denied[name]
		for _, m := range sim.node.messages(name) {
			r := split.Route(routeOf(&m).id)
			isLegacy := r.LastAttempt == 0
			switch {
			case isLegacy, m.Hold != nil:
			case r.Next > model.now+mail.Time(model.maxRetry):
				fail(6, "at %d, a route of %s waits longer than the retry interval: %+v", model.now, name, r)
			case isBlocked:
			case q.Next > max(r.Next, model.now, q.ReservedUntil): // a route without a schedule needs a session now
				fail(6, "at %d, the queue of message %s is not due with its route: %+v, %+v", model.now, m.ID, q, r)
			}
		}
	}
}

// sharedScheduleProtocol is the last protocol version in which an account's routes share one schedule.
const sharedScheduleProtocol = 23

// checkNoRouteSchedules checks that no field of protocol version 24 is stored before that version.
func (r *replica) checkNoRouteSchedules() {
	var messages []spool.Message
	var err error
	for q := range r.spool().Queues("", &err) {
		if q.RetryAt != 0 || q.WorksOffline {
			fail(0, "protocol version %d cannot read the queue %+v", r.m.Protocol(), q)
		}
		for _, s := range r.split(q.Name).Routes {
			if s != (spool.RouteState{ID: s.ID, Failing: s.Failing, HasProblem: s.HasProblem, LastSuccess: s.LastSuccess}) {
				fail(0, "protocol version %d cannot read the route %+v", r.m.Protocol(), s)
			}
		}
		messages = append(messages, r.messages(q.Name)...)
	}
	must(err)
	for e := range r.spool().Trash(spool.Item{}, &err) {
		messages = append(messages, e.Message)
	}
	must(err)
	for e := range r.spool().Deleted(spool.Item{}, &err) {
		messages = append(messages, e.Message)
	}
	must(err)
	for _, m := range messages {
		if slices.ContainsFunc(m.To, func(to spool.Recipient) bool { return to.Deferral != spool.Deferral{} }) {
			fail(0, "protocol version %d cannot read the message %+v", r.m.Protocol(), m)
		}
	}
}
