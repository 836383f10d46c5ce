package plan

import (
	"cmp"
	"maps"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// This file moves the jobs from the driver into the order, and from there to the ready ones.

const (
	minReady = 16  // jobs that are kept ready
	maxReady = 512 // the same for prefetching, or if further connections need mail with other envelopes
	maxWhole = 256 // jobs in the order that keep their headers
)

// queue holds the jobs that no connection has.
type queue struct {
	order    order
	ready    []*Job // admitted, in the order of sending
	withheld []*Job // for rejected addresses, which a later acceptance can release
	smallest *Job   // the deferred message that a fast retry may always send
	loads    loads

	isReading bool
	isAtEnd   bool
}

func (e Mail) apply(a *Attempt) {
	q := &a.queue
	q.isReading = false
	q.isAtEnd = e.IsEnd
	if e.RouteChangedAt != a.routeChangedAt {
		a.routeChangedAt = e.RouteChangedAt
		a.forgetFormerRoute()
	}
	if q.order.isEmpty() { // no mail is left to pass
		q.order.sizes.yielding = nil
	}
	a.learnHistories(e.Histories)
	for _, j := range e.Jobs {
		a.add(j)
	}
	if e.IsEnd && q.smallest != nil {
		q.order.promote(q.smallest)
		q.smallest = nil
	}
	if a.phase == ended { // it was halted meanwhile
		a.abandonJobs()
	}
}

func (a *Attempt) learnHistories(h Histories) {
	if r := &a.rejections; r.histories == nil || len(r.histories) >= maxOrdered {
		r.histories = h
	} else {
		maps.Copy(r.histories, h)
	}
}

// add puts the recipients of a message into the order, if this attempt may send it to them.
func (a *Attempt) add(j *Job) {
	q := &a.queue
	q.loads.isNeeded = q.loads.isNeeded || j.IsRemote
	isUntried := func(r spool.Recipient) bool { return !WasTried(r) }
	if a.Policy.SparesLine && a.MaxConnections > 1 && slices.ContainsFunc(j.To, isUntried) {
		j.turn = q.order.sizes.assign(j)
	}
	j.isForged = j.Msg.IsForged()
	hasFailed := slices.ContainsFunc(j.To, WasTried)
	if hasFailed || q.order.jobs.Len() >= maxWhole { // it may wait long, among many
		j.Msg = new(*j.Msg)
		j.Msg.PrependHeaders = ""
		j.IsThin = true
	}
	if !hasFailed {
		q.order.push(j)
		return
	}
	a.learnFailures(j)
	for len(j.To) > 0 {
		c := a.conditionFor(j.Msg, &j.To[0])
		to := j.To[:1]
		if len(j.To) == 1 {
			j.To = nil
		} else {
			to = j.takeAll(func(r *spool.Recipient) bool { return a.conditionFor(j.Msg, r) == c })
		}
		a.addGroup(j.part(to), c)
	}
}

// learnFailures takes the earlier failures of a message into account for the mail that resembles it.
func (a *Attempt) learnFailures(j *Job) {
	o := &a.queue.order
	var failed []mail.Address
	afterData := false
	for i := range j.To {
		r, d := &j.To[i], &j.To[i].Deferral
		a.learnRejection(j, r)
		switch {
		case isRejectedAddress(d) && d.History.Backoffs > 1: // other rejected addresses go first
			o.retriedAt.put(r.Address, max(o.retriedAt[r.Address], d.At))
		case d.Scope != spool.ScopeNone, d.Interruptions > 0:
			failed = append(failed, r.Address)
			afterData = afterData || stageOf(d) == replyclass.EndOfData
		}
	}
	if len(failed) > 0 {
		o.blame(j.Msg, failed, afterData)
		a.learnCutOff(j.Msg, &j.To[0].Deferral)
	}
}

// conditionFor returns the condition for sending m to a recipient.
func (a *Attempt) conditionFor(m *spool.Message, r *spool.Recipient) condition {
	d := &r.Deferral
	c := condition{readiness: a.readiness(m, r), isRejected: d.History.IsRejected || r.LastReply.Permanent()}
	c.isCutOff = d.Interruptions > 0 && stageOf(d) == replyclass.EndOfData
	c.isCostly = isCostly(m, d)
	c.isRationed = isRejectedAddress(d) && !d.History.AtFallback && !a.isExempt(m, d)
	switch {
	case !c.isRationed:
	case c.readiness <= optional:
		c.isExpected = d.Scope != spool.ScopeNone || a.mayBeRepaired(r)
	case c.readiness == ifReleased && a.Cause.Properties().Online: // the customer may have added the user
		c.readiness = due
	}
	return c
}

// addGroup adds a job whose recipients all have the same condition.
func (a *Attempt) addGroup(j *Job, c condition) {
	q := &a.queue
	j.condition = c
	j.To = slices.SortedStableFunc(slices.Values(j.To), func(x, y spool.Recipient) int { return cmp.Compare(x.Deferral.At, y.Deferral.At) })
	first := &j.To[0]
	for i := 0; i < len(j.To) && c.readiness > due; i++ {
		a.recordNotDue(j.Msg, &j.To[i].Deferral)
	}
	isSmaller := q.smallest == nil || j.Msg.Size < q.smallest.Msg.Size
	isSmallest := isSmaller && !j.IsLarge() && a.joinsFastRetry(&first.Deferral)
	if c.readiness == notDue && !isSmallest {
		return
	}
	if c.readiness != untried && q.order.isFull() {
		a.leave(j)
		return
	}
	if isSmallest {
		q.smallest = j
	}
	isRepaired := a.mayBeRepaired(first) || a.isExempt(j.Msg, &first.Deferral)
	if !c.isRejected || !isRepaired { // otherwise it goes in order of arrival
		j.triedAt = first.Deferral.At
	}
	// Spammers guess most addresses that were never valid.
	if c.isRationed && c.readiness == due && !j.IsAuthenticated && !a.history(first.Address).Known {
		j.rank = 1 // it only breaks ties, so that all addresses get their turn
		if a.Cause.Properties().Online {
			j.rank = int64(a.began)
		}
	}
	q.order.push(j)
}

// refill admits jobs from the order until enough are ready.
func (a *Attempt) refill() {
	q := &a.queue
	for a.isSending() && a.needsReady() {
		if len(q.withheld) > 0 && a.budget.releases {
			a.requeue(q.withheld)
			q.withheld = nil
		}
		j := q.order.first()
		goesFirst := j != nil && q.order.precedesUnread(j)
		switch {
		case !q.isAtEnd && !goesFirst:
			if !q.isReading {
				q.isReading = true
				a.do(Read{})
			}
			return
		case j == nil, a.mustWait(j):
			return
		}
		q.order.pop()
		a.admit(j)
	}
}

func (a *Attempt) needsReady() bool {
	q := &a.queue
	switch n := len(q.ready); {
	case n < minReady:
		return true
	case n >= maxReady:
		return false
	case q.ready[n-1].needsLoad():
		return sizeOf(q.ready) < prefetchBytes
	}
	return a.lacksOtherEnvelopes()
}

// mustWait reports whether j needs the results of the open jobs first. It does not wait for a long transfer.
func (a *Attempt) mustWait(j *Job) bool {
	isUndecided := a.isUndecided(j)
	// On several connections, it could otherwise pass untried mail.
	followsUntried := a.keepsOrder() && j.readiness != untried
	if !isUndecided && !followsUntried {
		return false
	}
	isAwaited := func(o *Job) bool {
		matters := isUndecided || o.isUntried()
		return matters && !a.isLong(o)
	}
	return slices.ContainsFunc(a.queue.ready, isAwaited) || a.pool.hasJob(isAwaited)
}

// admit makes a job ready if its condition is met.
func (a *Attempt) admit(j *Job) {
	if j.isRationed {
		a.chooseAddresses(j)
	} else {
		a.skipEnvelopes(j)
	}
	if len(j.To) == 0 || j.hasFailedLoad || !a.admits(j) {
		return
	}
	j.mayBounce = j.doubtedAt == 0 && slices.ContainsFunc(j.To, a.stillCounts)
	rest, batches := a.splitRecipients(j)
	if len(rest) == len(j.To) && len(rest) <= maxJobRecipients {
		a.queue.ready = append(a.queue.ready, j)
		return
	}
	for to := range slices.Chunk(rest, maxJobRecipients) {
		a.queue.ready = append(a.queue.ready, j.part(to))
	}
	for _, to := range batches {
		batch := j.part(to)
		batch.batches = len(batches)
		batch.isPinned = true
		a.queue.ready = append(a.queue.ready, batch)
	}
}

// reorder returns the ready jobs to the order, after something that may change it.
func (a *Attempt) reorder() { a.requeue(nil) }

// requeue is like reorder, and also takes back jobs that precede the ready ones.
func (a *Attempt) requeue(jobs []*Job) {
	q := &a.queue
	all := slices.Concat(jobs, q.ready)
	q.ready = q.ready[:0]
	for _, j := range all {
		switch {
		case len(j.To) == 0:
		case j.isPinned, len(j.pending) > 0:
			q.ready = append(q.ready, j)
		default:
			q.order.push(j)
		}
	}
}

// sendFirst makes jobs ready ahead of all others.
func (a *Attempt) sendFirst(jobs ...*Job) { a.queue.ready = slices.Insert(a.queue.ready, 0, jobs...) }

// isOutOfMail reports whether all mail has been read and answered.
func (a *Attempt) isOutOfMail() bool {
	q := &a.queue
	return q.isAtEnd && q.order.isEmpty() && len(q.ready) == 0 && !a.pool.hasJob(nil)
}

// abandonJobs leaves the remaining jobs to the next attempt.
func (a *Attempt) abandonJobs() {
	q := &a.queue
	for _, j := range slices.Concat(a.failover.held, q.ready, q.order.jobs.Items) {
		a.recordPending(j)
		if len(j.To) > 0 && j.readiness <= due {
			a.Abandon(j.Msg.ID)
		}
	}
	a.failover.held, q.ready, q.order.jobs.Items, q.withheld = nil, nil, nil, nil
	q.order.recipients = 0
	q.loads.current = nil
}
