package machine

import (
	"net/netip"

	"bsmtpd/cluster/machine"
	"bsmtpd/delivery"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// session pushes one queue, as delivery's do: it claims, reads messages a page at
// a time, hands them over, reports, and says how it ended.
type session struct {
	queue   spool.QueueName
	id      uint64
	until   mail.Time // the end of the claim, as the spool said
	cause   spool.Cause
	began   mail.Time
	tried   mail.Time // of the claim
	page    []spool.Message
	after   mail.ID
	results []spool.Result // not reported yet
	seen    mail.ID
	retry   mail.Time // the least of what stays
	sent    int
	halted  bool
	lost    bool
}

// pageOf is how many messages a session reads at once: what it has read may have
// been changed when it comes to it.
const pageOf = 3

// deliverySimulator runs the delivery scheduler and its sessions, and records what the receiving servers get.
type deliverySimulator struct {
	*environment
	spool  *spoolModel
	node   *replica
	bugs   *planted
	submit func(...proposal) ([]machine.Reply, bool)

	plan     *delivery.Plan
	hints    []spool.Effect
	sessions map[spool.QueueName]*session
	got      map[copyKey]int // copies at servers
	excused  map[copyKey]int // of them, those that may come again
	tried    map[spool.Item]bool
	first    map[spool.QueueName]mail.ID // the greatest that was tried in order
}

func newDeliverySimulator(env *environment, spoolState *spoolModel, node *replica, bugs *planted,
	submit func(...proposal) ([]machine.Reply, bool)) *deliverySimulator {
	return &deliverySimulator{
		environment: env,
		spool:       spoolState,
		node:        node,
		bugs:        bugs,
		submit:      submit,
		sessions:    map[spool.QueueName]*session{},
		got:         map[copyKey]int{},
		excused:     map[copyKey]int{},
		tried:       map[spool.Item]bool{},
		first:       map[spool.QueueName]mail.ID{},
	}
}

// turn is a turn of the pusher's loop: hints and due rows go to the planner, and
// sessions begin.
func (d *deliverySimulator) turn() {
	hints := d.hints
	d.hints = nil
	for _, e := range hints {
		switch e.Kind {
		case spool.EffectDue:
			d.add(delivery.PlanItem{Queue: e.Queue, Cause: e.Cause, At: d.clock})
		case spool.EffectStop:
			for _, s := range d.working() {
				if s.queue == e.Queue || e.Queue == spool.QueueName(spool.ScopeAll) {
					s.halted = true
				}
			}
		}
	}
	due, err := d.node.spool().Due(d.clock, 1000)
	must(err)
	for _, q := range due {
		if !d.plan.Contains(q.Queue) {
			d.add(delivery.PlanItem{Queue: q.Queue, Cause: q.Cause, At: q.At})
		}
	}
	plan := d.plan
	for _, it := range plan.Next(d.clock) {
		d.begin(it)
		if d.plan != plan { // the power failed
			return
		}
	}
}

func (d *deliverySimulator) add(it delivery.PlanItem) {
	if it.Queue.IsAccount() {
		it.Dest.Network = netip.MustParsePrefix("203.0.113.0/24")
	}
	d.plan.Add(d.clock, it)
}

func (d *deliverySimulator) begin(it delivery.PlanItem) {
	s := &session{queue: it.Queue, began: d.clock}
	replies, ok := d.submit(d.claiming(s.queue, it.Cause))
	if !ok {
		return
	}
	got := replies[0].Value.(spool.ClaimResult)
	if got.Denial != spool.Granted {
		d.ended(s.queue)
		return
	}
	s.cause, s.id, s.until = got.Cause, got.Session, got.Until
	if s.id%2 == 0 { // the others are of an older build
		s.tried = got.PrevAttempt
	}
	d.sessions[s.queue] = s
}

// ended frees a queue's place. What was added meanwhile is looked up in the row.
func (d *deliverySimulator) ended(q spool.QueueName) {
	delete(d.sessions, q)
	if d.plan.Done(q) == spool.CauseNone {
		return
	}
	row, ok, err := d.node.spool().Queue(q)
	must(err)
	if ok && row.Next != 0 && row.Next <= d.clock {
		d.add(delivery.PlanItem{Queue: q, Cause: row.Cause, At: row.Next})
	}
}

// holds reports whether the claim is surely the session's for a while.
func (d *deliverySimulator) holds(s *session) bool { return d.clock.Add(claimLife/10) < s.until }

// push does one step of a session.
func (d *deliverySimulator) push(s *session) {
	switch {
	case s.halted || s.lost || !d.holds(s):
		d.finish(s)
	case d.happens(25):
		d.fault("a server is not to be reached")
		s.lost = true
	case len(s.results) > 0 && d.rng.IntN(3) == 0:
		d.report(s)
	case d.rng.IntN(12) == 0:
		d.extend(s)
	case len(s.page) > 0:
		m := s.page[0]
		s.page = s.page[1:]
		d.consider(s, &m)
	case !d.read(s):
		d.finish(s)
	}
}

// read reads a page; false: there is nothing more.
func (d *deliverySimulator) read(s *session) bool {
	var err error
	for m := range d.node.spool().Messages(s.queue, s.after, &err) {
		s.page = append(s.page, m)
		s.after = m.ID
		if len(s.page) == pageOf {
			break
		}
	}
	must(err)
	return len(s.page) > 0
}

// consider decides about a message as delivery's feed does.
func (d *deliverySimulator) consider(s *session, m *spool.Message) {
	s.seen = max(s.seen, m.ID)
	switch {
	case m.Hold != nil:
	case m.RetryAt > d.clock && !s.cause.IsUrgent():
		s.stays(m.RetryAt)
	default:
		d.hand(s, m)
	}
}

func (s *session) stays(until mail.Time) {
	if s.retry == 0 || until < s.retry {
		s.retry = until
	}
}

// hand hands a message over to the customer's server, which takes it or not. What
// a server was given must wait for it (2), in order (4).
func (d *deliverySimulator) hand(s *session, m *spool.Message) {
	it := spool.Item{Queue: s.queue, ID: m.ID}
	if msg := d.spool.queues[it]; !d.tried[it] && s.queue.IsAccount() && msg != nil && !msg.moved {
		if m.ID < d.first[s.queue] {
			fail(4, "%s was first tried after %s, which came later", m.ID, d.first[s.queue])
		}
		d.first[s.queue] = m.ID
	}
	d.tried[it] = true
	r := spool.Result{ID: m.ID, Remote: "mx.example"}
	for _, to := range m.To {
		rr := spool.RecipientResult{Address: to.Address, Status: spool.Sent, Reply: mail.Reply{Code: 250, Text: "ok"}, Relayed: d.rng.IntN(4) == 0}
		switch {
		case d.happens(8):
			rr.Status, rr.Reply.Code = spool.Failed, 550
		case d.happens(5):
			rr.Status, rr.Reply.Code = spool.Deferred, 451
			rr.StartsGrace = s.queue.IsAccount() && len(m.To) > 1
			r.RetryAt = d.clock + mail.Time(d.rng.Int64N(3*3600*1_000_000))
			s.stays(r.RetryAt)
		default:
			d.arrives(copyKey{m.ID, s.queue, to.Address})
			s.sent++
		}
		r.To = append(r.To, rr)
	}
	if d.happens(30) {
		d.fault("the connection is lost before the final reply")
		d.excuse(s.queue, []spool.Result{r})
		s.lost = true
		return
	}
	s.results = append(s.results, r)
}

func (d *deliverySimulator) arrives(k copyKey) {
	if f := d.spool.copies[k]; f.place != queued && !f.crossed {
		fail(2, "%s for %s was delivered, though it is %s", k.id, k.to, f.place)
	}
	if d.got[k]++; d.got[k] > 1+d.excused[k] {
		fail(2, "%s for %s was delivered %d times; %d can be explained", k.id, k.to, d.got[k], 1+d.excused[k])
	}
}

// excuse notes copies whose delivery may go unrecorded.
func (d *deliverySimulator) excuse(q spool.QueueName, results []spool.Result) {
	for _, r := range results {
		for _, rr := range r.To {
			if rr.Status == spool.Sent {
				d.excused[copyKey{r.ID, q, rr.Address}]++
			}
		}
	}
}

// report reports what the session has learned; false: the power failed.
func (d *deliverySimulator) report(s *session) bool {
	c := spool.Settle{Queue: s.queue, Session: s.id, Results: s.results, PrevAttempt: s.tried}
	d.bugs.settle(&c, d.node.spool(), func(id mail.ID) bool { return id <= s.after })
	p := proposal{fields: c}
	if d.upgraded() {
		p.fields = spool.SettleWithTrash(c)
	}
	if _, ok := d.submit(p); !ok {
		return false
	}
	d.reported(s)
	return true
}

// reported takes the answer to what the session has told.
func (d *deliverySimulator) reported(s *session) {
	for _, r := range s.results { // what the record does not say any more may be sent again: it was removed meanwhile
		for _, rr := range r.To {
			if k := (copyKey{r.ID, s.queue, rr.Address}); rr.Status == spool.Sent && !d.spool.copies[k].sent {
				d.excused[k]++
			}
		}
	}
	s.results = nil
}

func (d *deliverySimulator) extend(s *session) {
	replies, ok := d.submit(proposal{fields: spool.Claim{Queue: s.queue, Node: "n1", Session: s.id, TTL: claimLife, Cause: s.cause}})
	if !ok {
		return
	}
	if got := replies[0].Value.(spool.ClaimResult); got.Denial == spool.Granted {
		s.until = got.Until
	}
}

// finish ends a session. What it has read and not handed out it has not seen. Its last
// results it reports before or along with that.
func (d *deliverySimulator) finish(s *session) {
	if len(s.results) > 0 && d.happens(2) && !d.report(s) {
		return
	}
	c := spool.Finish{Queue: s.queue, Session: s.id, Outcome: spool.OutcomeDone, Began: s.began, Reason: "bye", Sent: s.sent,
		EarliestRetry: s.retry, Cause: s.cause, LastSeenID: max(s.seen, 1)}
	switch {
	case s.lost:
		c.Outcome = []spool.Outcome{spool.OutcomeFailed, spool.OutcomeLost}[d.rng.IntN(2)]
	case s.seen == 0:
		c.Outcome = spool.OutcomeNothingSent
	}
	if len(s.results) > 0 {
		last := spool.Settle{Queue: s.queue, Session: s.id, Results: s.results}
		d.bugs.settle(&last, d.node.spool(), func(id mail.ID) bool { return id <= s.after })
		c.Results, c.PrevAttempt = last.Results, s.tried
	}
	if _, ok := d.submit(proposal{fields: c}); ok {
		d.reported(s)
		d.ended(s.queue)
	}
}

// die ends a session without a word.
func (d *deliverySimulator) die(s *session) {
	d.fault("a session dies")
	d.excuse(s.queue, s.results)
	d.ended(s.queue)
}

func (d *deliverySimulator) newPlan() {
	d.plan = delivery.NewPlan(delivery.PlanLimits{Sessions: 1 + d.rng.IntN(4), Background: 1, PerNetwork: d.rng.IntN(3), MaxWaiting: 1 + d.rng.IntN(6)})
	d.hints = nil
}

// working are the sessions at work, in order.
func (d *deliverySimulator) working() []*session {
	var out []*session
	for _, q := range queues {
		if s := d.sessions[q]; s != nil {
			out = append(out, s)
		}
	}
	return out
}

func (d *deliverySimulator) pushOne() {
	if all := d.working(); len(all) > 0 {
		d.push(pick(d.rng, all...))
	} else {
		d.turn()
	}
}

func (d *deliverySimulator) sessionDies() {
	if all := d.working(); len(all) > 0 {
		d.die(pick(d.rng, all...))
	}
}
