package machine

import (
	"net/netip"
	"slices"

	"bsmtpd/cluster/machine"
	"bsmtpd/delivery"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/spool"
)

// session simulates a delivery session for one queue. Like a real one, it claims the queue, reads messages a page
// at a time, delivers them, reports the results and finishes.
type session struct {
	queue         spool.QueueName
	id            uint64
	until         mail.Time // expiry of the claim, from ClaimResult
	cause         spool.Cause
	startedAt     mail.Time
	prevAttempt   mail.Time // from ClaimResult
	page          []spool.Message
	cursor        mail.ID
	results       []spool.Result // not reported yet
	lastSeenID    mail.ID
	earliestRetry mail.Time // earliest RetryAt of the messages left in the queue
	sent          int
	halted        bool
	connLost      bool
	hasRecalls    bool      // it has yet to confirm them
	recalled      []mail.ID // it ends at the first of these

	schedulesRoutes bool        // from ClaimResult
	split           spool.Split // when the session began
	progress        spool.Progress
}

// pageSize is the number of messages that a session reads at once. A message may change between being read and
// being delivered.
const pageSize = 3

// deliverySimulator runs the delivery scheduler and its sessions, and records what the receiving servers get.
type deliverySimulator struct {
	*environment
	spool  *spoolModel
	node   *replica
	bugs   *plantedBugs
	submit func(...proposal) ([]machine.Reply, bool)

	agenda            *delivery.Agenda
	effects           []spool.Effect
	sessions          map[spool.QueueName]*session
	delivered         map[copyKey]int // how often a server has received each copy
	allowedDuplicates map[copyKey]int // how many duplicates of each copy are explained by lost results
	attempted         map[spool.Item]bool
	lastAttemptedID   map[routeKey]mail.ID // highest ID that has had its first attempt, to check the order
}

func newDeliverySimulator(env *environment, spoolState *spoolModel, node *replica, bugs *plantedBugs,
	submit func(...proposal) ([]machine.Reply, bool)) *deliverySimulator {
	return &deliverySimulator{
		environment:       env,
		spool:             spoolState,
		node:              node,
		bugs:              bugs,
		submit:            submit,
		sessions:          map[spool.QueueName]*session{},
		delivered:         map[copyKey]int{},
		allowedDuplicates: map[copyKey]int{},
		attempted:         map[spool.Item]bool{},
		lastAttemptedID:   map[routeKey]mail.ID{},
	}
}

// schedule runs one iteration of the scheduler. It passes effects and due queues to the agenda, and starts sessions.
func (d *deliverySimulator) schedule() {
	effects := d.effects
	d.effects = nil
	for _, e := range effects {
		switch e.Kind {
		case spool.EffectDue:
			d.addToAgenda(delivery.AgendaItem{Queue: e.Queue, Cause: e.Cause, At: d.clock})
		case spool.EffectRecall:
			if s := d.sessions[e.Queue]; s != nil {
				s.hasRecalls = true
			}
		case spool.EffectStop:
			for _, s := range d.activeSessions() {
				if s.queue == e.Queue || e.Queue == spool.QueueName(spool.ScopeAll) {
					s.halted = true
				}
			}
		}
	}
	due, err := d.node.spool().Due(d.clock, 1000)
	must(err)
	for _, q := range due {
		if !d.agenda.Contains(q.Queue) {
			d.addToAgenda(delivery.AgendaItem{Queue: q.Queue, Cause: q.Cause, At: q.At})
		}
	}
	agenda := d.agenda
	for _, it := range agenda.Next(d.clock) {
		d.startSession(it)
		if d.agenda != agenda { // a simulated power failure has reset the agenda
			return
		}
	}
}

func (d *deliverySimulator) addToAgenda(it delivery.AgendaItem) {
	if it.Queue.IsAccount() {
		it.Dest.Network = netip.MustParsePrefix("203.0.113.0/24")
	}
	d.agenda.Add(d.clock, it)
}

func (d *deliverySimulator) startSession(it delivery.AgendaItem) {
	s := &session{queue: it.Queue, startedAt: d.clock}
	replies, ok := d.submit(d.claimCommand(s.queue, it.Cause))
	if !ok {
		return
	}
	got := replies[0].Value.(spool.ClaimResult)
	if got.Denial != spool.Granted {
		d.releaseSlot(s.queue)
		return
	}
	s.cause, s.id, s.until = got.Cause, got.Session, got.Until
	if s.id%2 == 0 { // the other sessions simulate an older build
		s.prevAttempt = got.PrevAttempt
	}
	s.schedulesRoutes = got.SchedulesRoutes
	s.split = d.node.split(s.queue)
	d.sessions[s.queue] = s
}

// releaseSlot frees a queue's session slot. If the queue was triggered during the session, it is planned again if
// its record says that it is due.
func (d *deliverySimulator) releaseSlot(q spool.QueueName) {
	delete(d.sessions, q)
	if d.agenda.Done(q) == spool.CauseNone {
		return
	}
	rec, ok, err := d.node.spool().Queue(q)
	must(err)
	if ok && rec.Next != 0 && rec.Next <= d.clock {
		d.addToAgenda(delivery.AgendaItem{Queue: q, Cause: rec.Cause, At: rec.Next})
	}
}

// hasClaim reports whether the session's claim is still valid, with a safety margin.
func (d *deliverySimulator) hasClaim(s *session) bool { return d.clock.Add(claimTTL/10) < s.until }

// stepSession advances a session by one random step.
func (d *deliverySimulator) stepSession(s *session) {
	switch {
	case s.halted || s.connLost || !d.hasClaim(s):
		d.finish(s)
	case s.hasRecalls:
		d.confirmRecalls(s)
	case d.shouldFail(25):
		d.countFault("a server is not to be reached")
		s.connLost = true
	case len(s.results) > 0 && d.rng.IntN(3) == 0:
		d.report(s)
	case d.rng.IntN(12) == 0:
		d.renewClaim(s)
	case len(s.page) > 0 && slices.Contains(s.recalled, s.page[0].ID):
		d.finish(s)
	case len(s.page) > 0:
		m := s.page[0]
		s.page = s.page[1:]
		d.processMessage(s, &m)
	case !d.readPage(s):
		d.finish(s)
	}
}

// readPage reads the session's next page, and reports whether it has any messages.
func (d *deliverySimulator) readPage(s *session) bool {
	var err error
	for m := range d.node.spool().Messages(s.queue, s.cursor, &err) {
		s.page = append(s.page, m)
		s.cursor = m.ID
		if len(s.page) == pageSize {
			break
		}
	}
	must(err)
	return len(s.page) > 0
}

// processMessage skips or delivers a message by the same rules as a real session.
func (d *deliverySimulator) processMessage(s *session, m *spool.Message) {
	s.lastSeenID = max(s.lastSeenID, m.ID)
	switch {
	case m.Hold != nil, s.skips(routeOf(m).id):
	case m.RetryAt > d.clock && !s.cause.IsUrgent():
		s.recordRetry(m.RetryAt)
	default:
		d.deliver(s, m)
	}
}

func (s *session) recordRetry(until mail.Time) {
	if s.earliestRetry == 0 || until < s.earliestRetry {
		s.earliestRetry = until
	}
}

// deliver simulates sending a message, with a random result for each recipient. It checks that a delivered copy was
// still queued (invariant 2), and that the first attempts on a route are in order of arrival (invariant 4).
func (d *deliverySimulator) deliver(s *session, m *spool.Message) {
	it := spool.Item{Queue: s.queue, ID: m.ID}
	if msg := d.spool.queues[it]; !d.attempted[it] && s.queue.IsAccount() && msg != nil && !msg.operatorChanged {
		route := routeOf(m)
		if m.ID < d.lastAttemptedID[route] {
			fail(4, "%s was first tried after %s, which came later", m.ID, d.lastAttemptedID[route])
		}
		d.lastAttemptedID[route] = m.ID
	}
	d.attempted[it] = true
	r := spool.Result{ID: m.ID, Remote: "mx.example", IsExtra: s.cause == spool.CauseFastRetry}
	for _, to := range m.To {
		rr := spool.RecipientResult{Address: to.Address, Status: spool.Sent, Reply: mail.Reply{Code: 250, Text: "ok"}, Relayed: d.rng.IntN(4) == 0}
		switch {
		case d.shouldFail(8):
			rr.Status, rr.Reply.Code = spool.Failed, 550
			rr.Fault = fault.Other
		case d.shouldFail(5):
			rr.Status, rr.Reply.Code = spool.Deferred, 451
			rr.StartsGrace = s.queue.IsAccount() && len(m.To) > 1
			r.RetryAt = d.clock + mail.Time(d.rng.Int64N(3*3600*1_000_000))
			s.recordRetry(r.RetryAt)
			rr.Deferral = d.deferral(s, r.RetryAt)
			rr.Fault = rotate(r.RetryAt, fault.None, fault.Other, fault.Kept, fault.AwaitsNode)
			if s.queue.IsAccount() { // the model does not extend the lifetime of outbound mail
				rr.Fault = rotate(r.RetryAt, fault.None, fault.Other, fault.Body)
			}
		default:
			d.recordDelivery(copyKey{m.ID, s.queue, to.Address})
			s.sent++
			s.progress.Delivered = true
		}
		r.To = append(r.To, rr)
	}
	if d.shouldFail(30) {
		d.countFault("the connection is lost before the final reply")
		d.allowDuplicates(s.queue, []spool.Result{r})
		s.connLost = true
		return
	}
	s.results = append(s.results, r)
}

func (d *deliverySimulator) recordDelivery(k copyKey) {
	if status := d.spool.copies[k]; status.state != stateQueued && !status.fetchedDuringPush {
		fail(2, "%s for %s was delivered, though it is %s", k.id, k.to, status.state)
	}
	if d.delivered[k]++; d.delivered[k] > 1+d.allowedDuplicates[k] {
		fail(2, "%s for %s was delivered %d times; %d can be explained", k.id, k.to, d.delivered[k], 1+d.allowedDuplicates[k])
	}
}

// allowDuplicates permits one more delivery of each sent copy in results, because these results may never be
// recorded.
func (d *deliverySimulator) allowDuplicates(q spool.QueueName, results []spool.Result) {
	for _, r := range results {
		for _, rr := range r.To {
			if rr.Status == spool.Sent {
				d.allowedDuplicates[copyKey{r.ID, q, rr.Address}]++
			}
		}
	}
}

// report settles the session's pending results. It returns false after a simulated power failure.
func (d *deliverySimulator) report(s *session) bool {
	c := spool.Settle{Queue: s.queue, Session: s.id, Results: s.results, PrevAttempt: s.prevAttempt}
	if s.schedulesRoutes && d.shouldFail(2) {
		attempts := d.attempts(s, spool.OutcomeDone)
		c.Attempts = attempts[:len(attempts)/2]
	}
	d.bugs.corruptSettle(&c, d.node.spool(), func(id mail.ID) bool { return id <= s.cursor })
	p := proposal{payload: c}
	if d.isUpgraded() {
		p.payload = spool.SettleWithTrash(c)
	}
	if _, ok := d.submit(p); !ok {
		return false
	}
	d.clearResults(s)
	return true
}

// clearResults drops the session's pending results once they have been settled.
func (d *deliverySimulator) clearResults(s *session) {
	for _, r := range s.results { // a copy that was removed meanwhile is not recorded as sent, and may be sent again
		for _, rr := range r.To {
			if k := (copyKey{r.ID, s.queue, rr.Address}); rr.Status == spool.Sent && !d.spool.copies[k].sent {
				d.allowedDuplicates[k]++
			}
		}
	}
	s.results = nil
}

func (d *deliverySimulator) renewClaim(s *session) {
	replies, ok := d.submit(proposal{payload: spool.Claim{Queue: s.queue, Node: "n1", Session: s.id, TTL: claimTTL, Cause: s.cause}})
	if !ok {
		return
	}
	if got := replies[0].Value.(spool.ClaimResult); got.Denial == spool.Granted {
		s.until = got.Until
	}
}

// finish ends a session. Messages that it has read but not processed do not count as seen. It reports its last
// results either before the Finish command or with it.
func (d *deliverySimulator) finish(s *session) {
	if len(s.results) > 0 && d.shouldFail(2) && !d.report(s) {
		return
	}
	c := spool.Finish{Queue: s.queue, Session: s.id, Outcome: spool.OutcomeDone, Began: s.startedAt, Reason: "bye", Sent: s.sent,
		EarliestRetry: s.earliestRetry, Cause: s.cause, LastSeenID: max(s.lastSeenID, 1)}
	switch {
	case s.connLost:
		c.Outcome = []spool.Outcome{spool.OutcomeFailed, spool.OutcomeLost}[d.rng.IntN(2)]
	case s.lastSeenID == 0:
		c.Outcome = spool.OutcomeNothingSent
	}
	c.Fault = d.attemptFault(c.Outcome)
	if attempts := d.attempts(s, c.Outcome); s.schedulesRoutes {
		c.Attempts = attempts
		c.IsSplit = slices.Contains(splitQueues, s.queue)
		c.Progress = s.progress
	} else {
		c.Routes = legacyRoutes(s.split, attempts)
	}
	if len(s.results) > 0 {
		last := spool.Settle{Queue: s.queue, Session: s.id, Results: s.results}
		d.bugs.corruptSettle(&last, d.node.spool(), func(id mail.ID) bool { return id <= s.cursor })
		c.Results, c.PrevAttempt = last.Results, s.prevAttempt
	}
	if _, ok := d.submit(proposal{payload: c}); ok {
		d.clearResults(s)
		d.releaseSlot(s.queue)
	}
}

// rotate selects a value by a time. Unlike pick, it leaves the random sequence of rareSeeds unchanged.
func rotate[T any](at mail.Time, values ...T) T { return values[int(at%1009)%len(values)] }

// attemptFault returns a description of an attempt with the given outcome. A node sends none until it has seen the
// finalization.
func (d *deliverySimulator) attemptFault(outcome spool.Outcome) fault.Info {
	if !outcome.IsFailure() {
		return rotate(d.clock, fault.Info{}, fault.Info{Cause: fault.Body, ReplyClass: 4})
	}
	return rotate(d.clock, fault.Info{}, fault.Info{Cause: fault.Bug}, fault.Info{Cause: fault.Banner, ReplyClass: 4},
		fault.Info{Cause: fault.Unreachable, TimedOut: true, Fallback: fault.PinMismatch})
}

// killSession simulates a session that crashes without reporting anything.
func (d *deliverySimulator) killSession(s *session) {
	d.countFault("a session dies")
	d.allowDuplicates(s.queue, s.results)
	d.releaseSlot(s.queue)
}

func (d *deliverySimulator) resetPlan() {
	d.agenda = delivery.NewAgenda(delivery.AgendaLimits{Sessions: 1 + d.rng.IntN(4), Background: 1, PerNetwork: d.rng.IntN(3), MaxWaiting: 1 + d.rng.IntN(6)}, nil)
	d.effects = nil
}

// activeSessions returns the running sessions in a deterministic order.
func (d *deliverySimulator) activeSessions() []*session {
	var out []*session
	for _, q := range queues {
		if s := d.sessions[q]; s != nil {
			out = append(out, s)
		}
	}
	return out
}

func (d *deliverySimulator) stepRandomSession() {
	if active := d.activeSessions(); len(active) > 0 {
		d.stepSession(pick(d.rng, active...))
	} else {
		d.schedule()
	}
}

func (d *deliverySimulator) killRandomSession() {
	if active := d.activeSessions(); len(active) > 0 {
		d.killSession(pick(d.rng, active...))
	}
}
