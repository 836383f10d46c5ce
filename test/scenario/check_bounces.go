package scenario

import (
	"slices"
	"time"
)

// The numbers of the rule for rejections. They are repeated here, so that the judge does not depend on the sender's code.
const (
	otherWait = 20 * time.Minute
	maxWait   = 5 * day
	waitSlack = 12*time.Second + errorDelay
)

// reason is a row of the rule's table.
type reason int

const (
	aboutUnknownUser reason = iota
	aboutFormerUser
	aboutSize
	aboutUs
	aboutOther
)

var waitingTimes = [...]time.Duration{aboutFormerUser: day, aboutUs: maxWait, aboutOther: otherWait}

// checkOutcome checks that a copy was acknowledged once, has bounced once, or is still queued.
func (j *judge) checkOutcome(c Copy) {
	var outcomes []string
	for _, e := range j.Log {
		if e.isAcknowledged() && e.Concerns(c) {
			outcomes = append(outcomes, "delivered")
		}
	}
	for _, b := range j.Bounces {
		if b.Copy == c {
			outcomes = append(outcomes, "bounced")
		}
	}
	if j.Queued[c] {
		outcomes = append(outcomes, "queued")
	}
	if len(outcomes) != 1 {
		j.report(OneOutcome, Event{}, "%v has the outcomes %v", c, outcomes)
	}
}

// reasons returns the rows that the rejection at index i can select for c. A true text selects one.
func (r *Run) reasons(i int, c Copy) []reason {
	e := r.Log[i]
	wasAccepted := r.UsedBefore && (c.User == "anna" || c.User == FormerUser)
	for k, d := range r.Log[:i] {
		wasAccepted = wasAccepted || d.isAcknowledged() && slices.Contains(d.Users, c.User) && r.precedes(k, i)
	}
	user, size := aboutUnknownUser, aboutOther
	if wasAccepted && r.Route != Smarthost { // no history is kept of other people's users
		user = aboutFormerUser
	}
	if len(r.message(c.ID).Text()) >= smallBytes {
		size = aboutSize
	}
	switch {
	case r.Wording != nil:
		return []reason{user, size, aboutOther}
	case e.Reply == tooLarge, e.Cause == ConnLimit && size == aboutSize: // "session size exceeds"
		return []reason{size}
	case e.isLimit(), e.Cause == TooManyConns, slices.Contains(spfRefusals, e.Refusal):
		return []reason{aboutUs}
	case e.Reply == unknownUser:
		return []reason{user}
	}
	return []reason{aboutOther}
}

// precedes reports whether the client must have got the reply of event i before that of event k.
func (r *Run) precedes(i, k int) bool {
	if r.Log[i].Connection == r.Log[k].Connection {
		return i < k
	}
	if r.ErrorLimits && r.Log[i].Reply != "" {
		return r.Log[i].Time+errorDelay < r.Log[k].Time
	}
	return r.Log[i].Time < r.Log[k].Time
}

// mayShare reports whether the event at index i can be a "no such user" that c shares without being offered.
func (r *Run) mayShare(i int, m Message, c Copy) bool {
	isAnswer := func(e Event) bool {
		namesUser := e.Reply == unknownUser || r.Wording != nil && e.isRejection()
		return namesUser && e.At == Rcpt && e.ID != "" && e.Users[0] == c.User
	}
	e := r.Log[i]
	if !isAnswer(e) || e.ID == c.ID || m.Arrival > e.Time+errorDelay {
		return false
	}
	// The copy shares the answer for its own sender, and one that two senders have got, now or when it first shared it.
	from := r.message(e.ID).From
	return from == m.From || slices.ContainsFunc(r.Log[:i], func(earlier Event) bool {
		return isAnswer(earlier) && r.message(earlier.ID).From != from
	})
}

// hasShared reports whether c can have shared an answer in log, which is a prefix of r.Log.
func (r *Run) hasShared(log Log, m Message, c Copy) bool {
	for i := range log {
		if r.mayShare(i, m, c) {
			return true
		}
	}
	return false
}

// lastRecovery returns the index of the last delivery before event i of a copy that the server had rejected, or -1.
func (r *Run) lastRecovery(i int) int {
	for k, e := range slices.Backward(r.Log[:i]) {
		wasRejected := func(old Event) bool {
			// A refused further connection proves nothing, so the client need not remember it.
			return old.isRejection() && !old.Untested && old.Concerns(Copy{e.ID, e.Users[0]})
		}
		if e.isAcknowledged() && r.precedes(k, i) && slices.ContainsFunc(r.Log[:k], wasRejected) {
			return k
		}
	}
	return -1
}

// acceptsBetween reports whether an event that matches can have reached the client between events i and k. A negative
// k stands for the end of i's attempt.
func (r *Run) acceptsBetween(i, k int, matches func(Event) bool) bool {
	_, end := r.Log.attempt(max(i, k))
	for n, e := range r.Log.until(end) {
		isTooLate := k >= 0 && r.precedes(k, n)
		if matches(e) && !r.precedes(n, i) && !isTooLate {
			return true
		}
	}
	return false
}

// earlierRejections returns the first rejection of c that counts at its rejection i, and the one before i. Immediate
// repeats count as one. Both are -1 if there is none.
func (r *Run) earlierRejections(i int, c Copy, why reason) (first, previous int) {
	first, previous = -1, -1
	m := r.message(c.ID)
	recovery := r.lastRecovery(i)
	start, _ := r.Log.attempt(i)
	for k, e := range r.Log[:i] {
		isOwn := e.isRejection() && e.Concerns(c)
		isCleared := recovery >= 0 && r.precedes(k, recovery)
		switch {
		case isCleared, !isOwn && !r.mayShare(k, m, c):
		case r.Wording == nil && r.reasons(k, c)[0] != why:
			if isOwn && e.Cause != TooManyConns {
				first, previous = -1, -1
			}
		case first < 0:
			first, previous = k, k
		case isOwn && e.Time < start:
			if _, end := r.Log.attempt(previous); e.Time > end {
				previous = k
			}
		}
	}
	return first, previous
}

// allowsBounce reports whether the rule lets c bounce for its own or shared rejection at index i.
func (r *Run) allowsBounce(i int, c Copy, why reason) bool {
	e := r.Log[i]
	isOtherUser := func(user string) bool {
		isWitness := user != "postmaster" || r.Route == Smarthost // no other user is known there
		return user != c.User && isWitness
	}
	acceptsOtherUser := func(a Event) bool {
		isAccepted := a.isAcknowledged() || e.At == Rcpt && a.Refusal == Refusal{At: Rcpt}
		return isAccepted && slices.ContainsFunc(a.Users, isOtherUser)
	}
	if why == aboutUnknownUser && r.acceptsBetween(i, -1, acceptsOtherUser) {
		return true
	}
	first, previous := r.earlierRejections(i, c, why)
	if first < 0 {
		return false
	}
	if why == aboutSize && !r.Log.followsOtherMail(i) {
		return true
	}
	if r.acceptsBetween(previous, i, Event.isAcknowledged) {
		return e.Time-r.Log[first].Time+waitSlack >= waitingTimes[why]
	}
	return r.idleTime(first, i)+waitSlack >= maxWait && why != aboutUs
}

// idleTime returns for how long the server has accepted no mail at event i, counted from event first at the earliest.
func (r *Run) idleTime(first, i int) time.Duration {
	since := r.Log[first].Time
	for _, e := range r.Log[first:i] {
		if e.isAcknowledged() {
			since = e.Time
		}
	}
	return r.Log[i].Time - since
}

// isJustified reports whether a rejection in the attempt that ended with b allows it.
func (r *Run) isJustified(b Bounce) bool {
	log := r.Log.until(b.Time)
	if len(log) == 0 || r.Route == Fallback {
		return false
	}
	m := r.message(b.ID)
	start, _ := log.attempt(len(log) - 1)
	for i, e := range log {
		isOwn := e.isRejection() && e.Concerns(b.Copy)
		allows := func(why reason) bool { return r.allowsBounce(i, b.Copy, why) }
		switch {
		case e.Time < start:
		case r.Route == MX:
			if isOwn {
				return true
			}
		case e.Cause == TooManyConns: // a refused further connection proves nothing
		case isOwn || r.mayShare(i, m, b.Copy):
			if slices.ContainsFunc(r.reasons(i, b.Copy), allows) {
				return true
			}
		}
	}
	return false
}

// checkBounce checks bound 3.
func (j *judge) checkBounce(b Bounce) {
	hasExpired := j.Route.IsOutbound() && b.Time >= j.message(b.ID).Arrival+maxWait
	if !hasExpired && !j.isJustified(b) {
		j.report(NoWrongBounce, Event{}, "%v bounced at %s", b.Copy, b.Time)
	}
}

// bouncesIn reports whether c has bounced by the end of the attempt that includes event i.
func (j *judge) bouncesIn(i int, c Copy) bool {
	_, end := j.Log.attempt(i)
	return j.bounceTime(c) <= end+time.Minute
}

// checkPromptBounce checks that mail bounces in the attempt of its first true rejection if that comes from an MX host,
// or names an unknown user at a server that has worked so far.
func (j *judge) checkPromptBounce(m Message, c Copy) {
	i := slices.IndexFunc(j.Log, func(e Event) bool {
		isShared := j.Route != MX && e.Cause == NoSuchUser && e.ID != "" && e.Users[0] == c.User && e.Time >= m.Arrival
		return e.Concerns(c) || isShared
	})
	if j.Wording != nil || i < 0 || !j.Log[i].isLasting() {
		return
	}
	_, end := j.Log.attempt(i)
	log := j.Log.until(end)
	hasFailed := slices.ContainsFunc(log, func(e Event) bool { return e.Reply != "" && !e.isLasting() })
	isTypo := c.User == UnknownUser && !hasFailed && slices.ContainsFunc(log, Event.isAcknowledged)
	if (isTypo || j.Route == MX) && !j.bouncesIn(i, c) {
		j.report(PromptBounce, j.Log[i], "%v did not bounce after the rejection at %s", c, j.Log[i].Time)
	}
}

// checkDueBounce checks that mail that is always rejected bounces at the first retry that the rule allows, and that
// this retry comes within a day. It disregards the time up to the last rejection that the server took back.
func (j *judge) checkDueBounce(m Message, c Copy) {
	if !m.MayBounce(c.User) || j.Route == MX {
		return
	}
	first, previous, accepted := -1, -1, -1
	doubted := map[string]bool{} // users with a rejection that need not last
	bounced := j.bounceTime(c)
	for i, e := range j.Log.until(bounced - time.Minute) {
		isDoubtful := e.isRejection() && !e.isLasting()
		switch {
		case isDoubtful:
			first = -1
			for _, user := range e.Users {
				doubted[user] = true
			}
		case e.isAcknowledged() && slices.ContainsFunc(e.Users, func(user string) bool { return doubted[user] }):
			first = -1
			if !j.hasQueuedRejected(i) {
				clear(doubted)
			}
		case e.isAcknowledged() && first >= 0 && e.Began > previous && j.precedes(previous, i):
			accepted = i
			hasWaited := e.Time >= j.Log[first].Time+j.longestWait(first, c)
			if hasWaited && e.Time+day < bounced && !j.nextMayNameConnLimit(i, c) {
				j.report(PromptBounce, e, "%v did not bounce within a day of the delivery at %s", c, e.Time)
				return
			}
		case !e.isRejection() || !e.Concerns(c):
		case first < 0:
			first, previous = i, i
		default:
			hasEvidence := accepted > previous && j.precedes(accepted, i)
			if j.isDue(first, i, c, hasEvidence) {
				j.report(PromptBounce, e, "%v did not bounce at %s, although it was first rejected at %s", c, e.Time, j.Log[first].Time)
				return
			}
			previous = i
		}
	}
}

// nextMayNameConnLimit reports whether the first result for c from event i on can read like a limit per connection. Such a
// rejection cannot bounce it.
func (j *judge) nextMayNameConnLimit(i int, c Copy) bool {
	next := slices.IndexFunc(j.Log[i:], func(e Event) bool { return e.Concerns(c) })
	return j.Wording != nil && next >= 0 && j.Log.followsOtherMail(i+next)
}

// hasQueuedRejected reports whether the server later delivers a message that was waiting at event i.
func (j *judge) hasQueuedRejected(i int) bool {
	return slices.ContainsFunc(j.Log[i+1:], func(e Event) bool { return e.Delivered && j.message(e.ID).Arrival <= j.Log[i].Time })
}

// longestWait returns the longest waiting time that the rejection at index i can select for c.
func (j *judge) longestWait(i int, c Copy) time.Duration {
	if j.Wording != nil {
		return maxWait
	}
	return max(waitingTimes[j.reasons(i, c)[0]], otherWait)
}

// isDue reports whether the rejection i of c had to bounce it, but did not.
func (j *judge) isDue(first, i int, c Copy, hasEvidence bool) bool {
	e := j.Log[i]
	_, end := j.Log.attempt(i)
	isRepeated := slices.ContainsFunc(j.Log.until(end)[i+1:], func(later Event) bool { return later.Concerns(c) })
	if e.Untested || j.nextMayNameConnLimit(i, c) || isRepeated || j.bouncesIn(i, c) {
		return false
	}
	if hasEvidence {
		return e.Time-j.Log[first].Time-errorDelay >= j.longestWait(i, c)
	}
	mayConcernUs := j.longestWait(i, c) == maxWait
	return j.idleTime(first, i)-errorDelay >= maxWait && !mayConcernUs
}

// checkMarks checks bound 4.
func (j *judge) checkMarks() {
	for _, mark := range j.Marks {
		var probe Event
		for _, e := range j.Log.until(mark.Time) {
			if e.ID == "" && slices.Contains(e.Users, mark.User) {
				probe = e
			}
		}
		if !probe.isRejection() {
			j.report(OnlyProbesMark, probe, "%s was marked as unknown at %s without a rejected probe", mark.User, mark.Time)
		}
	}
}
