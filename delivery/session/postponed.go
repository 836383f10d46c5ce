package session

import (
	"cmp"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// This file moves a feeder's mail into its mailOrder and out again.

// messageRef identifies some recipients of a message that is not kept in memory.
type messageRef struct {
	id      mail.ID
	from    mail.Address
	account mail.Login
	to      []mail.Address
	size    int64
	arrived mail.Time
	isBlank bool // one of the recipients has no stored reply
}

func refTo(m *spool.Message, to []spool.Recipient) messageRef {
	ref := messageRef{id: m.ID, from: m.From, account: accountOf(m), size: m.Size, arrived: m.Arrived}
	for _, r := range to {
		ref.to = append(ref.to, r.Address)
		ref.isBlank = ref.isBlank || r.LastReply == mail.Reply{}
	}
	return ref
}

// learnFailures takes the earlier failures of a message into account for the mail that resembles it.
func (f *feeder) learnFailures(m *spool.Message, to []spool.Recipient) {
	var failed []mail.Address
	afterData := false
	for _, r := range to {
		d := &r.Deferral
		f.a.rejections.learn(m, &r)
		switch {
		case isRejectedAddress(d) && d.History.Backoffs > 1:
			f.order.recordRetry(r.Address, d.At)
		case d.Scope != spool.ScopeNone, d.Interruptions > 0:
			failed = append(failed, r.Address)
			afterData = afterData || stageOf(d) == replyclass.EndOfData
		}
		if f.a.rules.joinsFastRetry(d) && m.Size < cmp.Or(f.smallest.size, largeMessage) {
			f.smallest = messageRef{id: m.ID, size: m.Size}
		}
	}
	if len(failed) > 0 {
		f.order.blame(m, failed, afterData)
		f.a.budget.learn(m, &to[0].Deferral)
	}
}

// conditionFor returns the condition for sending m to a recipient.
func (a *attempt) conditionFor(m *spool.Message, r *spool.Recipient) condition {
	d := &r.Deferral
	c := condition{readiness: a.rules.readiness(m, r), isRejected: d.History.IsRejected || r.LastReply.Permanent()}
	c.isCutOff = d.Interruptions > 0 && stageOf(d) == replyclass.EndOfData
	c.isCostly = isCostly(m, d)
	c.isRationed = isRejectedAddress(d) && !d.History.AtFallback && !a.rules.isExempt(m, d)
	if c.isRationed && c.readiness <= optional {
		c.isExpected = d.Scope != spool.ScopeNone || a.rules.mayBeRepaired(r)
	}
	if c.isRationed && c.readiness == ifReleased && a.cause.Properties().Online { // the customer may have added the user
		c.readiness = due
	}
	return c
}

// postpone adds m to the order, for those of the recipients to whom the attempt may send it.
func (f *feeder) postpone(m *spool.Message, to []spool.Recipient, at placement) {
	a := f.a
	groups := map[condition][]spool.Recipient{}
	for _, r := range to {
		c := a.conditionFor(m, &r)
		mayBeSmallest := m.Size < largeMessage && a.rules.joinsFastRetry(&r.Deferral)
		if c.readiness > due {
			a.recordNotDue(m, &r.Deferral)
		}
		if c.readiness != notDue || mayBeSmallest {
			groups[c] = append(groups[c], r)
		}
	}
	for c, group := range groups {
		slices.SortStableFunc(group, func(a, b spool.Recipient) int { return cmp.Compare(a.Deferral.At, b.Deferral.At) })
		p := postponedMessage{messageRef: refTo(m, group), condition: c, placement: at, triedAt: group[0].Deferral.At}
		isRepaired := a.rules.mayBeRepaired(&group[0]) || a.rules.isExempt(m, &group[0].Deferral)
		if c.isRejected && isRepaired { // it then goes in order of arrival
			p.triedAt = 0
		}
		if c.isRationed && c.readiness == due && !a.mayExist(m, p.to[0]) {
			p.rank = 1 // it only breaks ties, so that all addresses get their turn
			if a.cause.Properties().Online {
				p.rank = int64(a.began)
			}
		}
		if !f.order.push(p) {
			a.budget.leave(&p)
		}
	}
}

// takeBack postpones or defers a job if it is stale, and reports whether it was. The worker must then remove it. A job
// keeps its place if it is a batch, waits for another server, or tests a new connection.
func (f *feeder) takeBack(j *job) bool {
	hasUncountedTransfer := j.wasDoubted && j.transfers.Load() > 0 && j.refusal.results == nil
	testsConn := j.wasResent || hasUncountedTransfer
	if j.batches > 0 || len(j.deferrals) > 0 || testsConn || !f.order.recall(j) {
		return false
	}
	if j.wasDoubted {
		f.a.addresses.recordUnsettled(j)
	}
	if !f.a.recordHeldRefusal(j) {
		f.postpone(&j.msg, j.to, placement{turn: j.turn})
	}
	return true
}

// invalidateJobs makes the emitted jobs stale, and takes back those that no worker has.
func (f *feeder) invalidateJobs() {
	f.order.invalidate()
	var kept []*job
	for _, j := range f.pool.takeAll() {
		if f.takeBack(j) {
			f.releaseReadAhead(j)
			f.jobDone(j)
		} else {
			kept = append(kept, j)
		}
	}
	f.pool.putBack(kept)
}

// emitYielding emits the mail that has let smaller mail pass, up to the given turn. It returns false if the attempt
// must end.
func (f *feeder) emitYielding(turn int64) bool {
	for {
		p, ok := f.order.popYielding(turn)
		if !ok {
			return true
		}
		if !f.offer(p) {
			f.abandon(&p)
			return false
		}
	}
}

// emitPostponed emits the postponed messages until there is new mail. It returns false if the attempt must end.
func (f *feeder) emitPostponed() bool {
	if f.smallest.id != 0 {
		f.order.promote(f.smallest.id)
		f.smallest.id = 0
	}
	for {
		if postponed, _ := f.order.count(); postponed == 0 {
			return true
		}
		if f.mustEnd() {
			return false
		}
		refusesLarge := f.pool.refusesLarge()
		p, ok := f.order.pop(func(m *postponedMessage) bool {
			if refusesLarge && m.size >= largeMessage {
				return true
			}
			return f.a.budget.isUndecided(&m.condition)
		})
		if ok {
			if !f.offer(p) {
				f.abandon(&p)
				return false
			}
			if postponed, _ := f.order.count(); postponed > 0 && f.hasNewMail() {
				return true
			}
			continue
		}
		select {
		case <-f.order.settled:
		case <-f.a.wake:
			return true
		case <-f.a.control.halted():
		case <-f.ctx.Done():
		}
	}
}

// offer emits a message whose turn has come, if its condition is met. It returns false if the attempt must end.
func (f *feeder) offer(p postponedMessage) bool {
	a := f.a
	f.sizes.begin(p.turn)
	if p.isRationed {
		return f.offerAddresses(p)
	}
	f.noteSkipped(&p)
	if len(p.to) == 0 || !a.budget.admits(&p) {
		return true
	}
	m, to, ok := f.reread(p.messageRef)
	return ok && f.emitMessage(&m, to)
}

// offerAddresses is like offer for recipients that were rejected at RCPT. It emits only one, unless they are released,
// can bounce, or have their daily ETRN.
func (f *feeder) offerAddresses(p postponedMessage) bool {
	a := f.a
	if a.budget.releasesRejected() {
		return f.emitAddresses(p, p.to)
	}
	var chosen []mail.Address
	if p.readiness <= optional {
		m, to, ok := f.reread(p.messageRef)
		if !ok {
			return false
		}
		p.to = nil
		for _, r := range a.rejections.share(&m, to, nil) {
			if a.rejections.wouldBounce(&m, &r) { // the server will not be asked about this copy again
				chosen = append(chosen, r.Address)
			} else {
				p.to = append(p.to, r.Address)
			}
		}
	}
	chosen = append(chosen, a.addresses.takeUnasked(&p)...)
	if len(chosen) == 0 && len(p.to) > 0 {
		i := a.addresses.choose(&p)
		if i < 0 {
			a.status.recordRetryAt(0)
			f.withheld = append(f.withheld, p)
			return true
		}
		chosen = []mail.Address{p.to[i]}
		p.to = slices.Delete(slices.Clone(p.to), i, i+1)
	}
	if len(p.to) > 0 && !f.order.push(p) {
		a.budget.leave(&p)
	}
	return len(chosen) == 0 || f.emitAddresses(p, chosen)
}

// emitAddresses emits p for some of its recipients, unless the attempt has paused.
func (f *feeder) emitAddresses(p postponedMessage, chosen []mail.Address) bool {
	p.to = chosen
	p.readiness = due
	if !f.a.budget.admits(&p) {
		return true
	}
	m, to, ok := f.reread(p.messageRef)
	return ok && f.emitMessage(&m, to)
}

// releaseWithheld postpones the withheld mail again if it is released, and reports whether there was any.
func (f *feeder) releaseWithheld() bool {
	if len(f.withheld) == 0 || !f.a.budget.releasesRejected() {
		return false
	}
	for _, p := range f.withheld {
		f.order.push(p) // without room, it waits for its own retry
	}
	f.withheld = nil
	return true
}

// noteSkipped removes the recipients from p whose envelope the server defers. Their untried mail gets the code of that
// reply once, so that queue lists and delay warnings cover it.
func (f *feeder) noteSkipped(p *postponedMessage) {
	skipped := f.a.budget.skipEnvelopes(p)
	if len(skipped) > 0 && p.isBlank && p.readiness == untried {
		for i := range skipped {
			skipped[i].Fault = f.a.results.generated()
		}
		f.a.reporter.report(spool.Result{ID: p.id, To: skipped, IsExtra: true})
	}
}

// abandonPostponed leaves the remaining postponed messages to the next attempt. The workers must have ended.
func (f *feeder) abandonPostponed() {
	for i := range f.order.postponed {
		f.abandon(&f.order.postponed[i])
	}
}

func (f *feeder) abandon(p *postponedMessage) {
	if p.readiness <= due {
		f.a.status.recordUnanswered(p.id)
	}
}

// reread returns a message and ref's recipients, or none if there is nothing to do. ok is false after a read error.
func (f *feeder) reread(ref messageRef) (m spool.Message, to []spool.Recipient, ok bool) {
	a := f.a
	var err error
	for m = range a.deps.State.Messages(a.queue, ref.id-1, &err) {
		break
	}
	if err = a.faults.ignoreDamaged(err); err != nil {
		a.recordReadError(err)
		return m, nil, false
	}
	if m.ID != ref.id || f.skipsStopped(&m) {
		return m, nil, true
	}
	fillDeferrals(&m)
	return m, slices.DeleteFunc(slices.Clone(m.To), func(r spool.Recipient) bool { return !slices.Contains(ref.to, r.Address) }), true
}
