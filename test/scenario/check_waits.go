package scenario

import (
	"slices"
	"time"
)

// The numbers of bound 1 and of guarantee B31.
const (
	pauseAfter    = 3  // deferrals or cut-offs in a row
	maxExcused    = 20 // further ones, pipelined or not, if the text may blame each message
	minPause      = 5 * time.Second
	outboundPause = time.Minute // of a destination that throttles
	promptly      = 10 * time.Second
	maxFastOutage = 10 * time.Minute
)

// checkOrder checks that the mail of one sender for one recipient arrives in order until the first refusal.
func (j *judge) checkOrder() {
	log := j.Log
	if i := slices.IndexFunc(log, func(e Event) bool { return e.Reply != "" && !j.isFree(e) }); i >= 0 {
		log = log[:i]
	}
	previous := map[[2]string]Copy{}
	for m, c := range j.Copies {
		pair := [2]string{m.From, c.User}
		older, hasOlder := previous[pair]
		if i := log.Delivery(c); i >= 0 && hasOlder && !log[:i].Tried(older) {
			j.report(InOrder, log[i], "%v overtook the untried %v", c, older)
		}
		previous[pair] = c
	}
}

// isFree reports whether e refuses a connection in a way that must cost no message its turn.
func (j *judge) isFree(e Event) bool {
	return e.Cause == TooManyConns && j.Wording == nil && e.isTemporary()
}

// checkProgress checks that retries lead somewhere: deliverable mail that was only deferred has left after maxBackoff,
// which is longer than any generated failure.
func (j *judge) checkProgress(m Message, c Copy) {
	if !j.Queued[c] || !m.IsDeliverable(c.User) || j.End < m.Arrival+maxBackoff {
		return
	}
	var last Event
	for _, e := range j.Log {
		if e.Cause == Banned { // it can recur until the run ends
			return
		}
		if !e.Concerns(c) {
			continue
		}
		if j.mayBackOff(e) {
			return
		}
		last = e
	}
	// Without fast retries, a limit lets only a few messages pass at each regular one.
	isLimited := j.Route != Customer && slices.ContainsFunc(j.Log, func(e Event) bool { return e.isLimit() && e.Time+maxBackoff > j.End })
	if !isLimited && !j.hasShared(j.Log, m, c) {
		j.report(Progress, last, "%v is still queued", c)
	}
}

// checkTurn checks that the repeated transfer at index i, unless it is of good mail, does not precede untried good mail.
// A client cannot know which of its pipelined small messages a dropped line or a ban has cut off.
func (j *judge) checkTurn(previous, i int) {
	e := j.Log[i]
	m := j.message(e.ID)
	isDrop := func(d Event) bool { return d.ID == e.ID && slices.Contains([]Cause{LineDrop, Banned}, d.Cause) }
	wasDropped := slices.ContainsFunc(j.Log[previous:i], isDrop) && m.bodyBytes() < smallBytes
	metLimit := func(d Event) bool { return d.ID == e.ID && d.Cause == ConnLimit }
	keepsTurn := j.Route == ATRN && slices.ContainsFunc(j.Log[previous:i], metLimit) // it could not be repeated at once
	if j.IsGood(m) || wasDropped || keepsTurn {
		return
	}
	start, _ := j.Log.attempt(i)
	untried := j.untried(j.Log[:i], start)
	if k := slices.IndexFunc(untried, j.IsGood); k >= 0 {
		j.report(FailedGoesLast, e, "%s was sent again at %s, before the untried %s", e.ID, e.Time, untried[k].ID)
	}
}

// checkThrottle checks that the client pauses when the server defers all mail. Within minPause, it may offer pauseAfter
// messages and a pipelined one, plus one for each earlier deferral since the last delivery. It thus needs ten pauses to
// get past 3,000 messages. Failures on one connection count separately only if the client had to wait for each.
// Other connections may each have begun a transaction before the first failure.
func (j *judge) checkThrottle() {
	var row []Event
	deferrals, limit := 0, pauseAfter+1
	if j.Wording != nil {
		limit += maxExcused
	}
	for _, e := range j.Log {
		if e.isAcknowledged() {
			row = nil
			deferrals = 0
		}
		if !e.isTemporary() {
			continue
		}
		deferrals++
		if e.Cause != LateStart && e.Cause != ClientRate {
			continue
		}
		row = slices.DeleteFunc(row, func(old Event) bool {
			isRepeated := old.ID == e.ID && e.ID != ""
			return isRepeated || old.Time <= e.Time-minPause || old.Time < j.lastTrigger(e.Time)
		})
		if n := len(row); n > 0 && row[n-1].Connection == e.Connection && j.Streaming() {
			continue
		}
		isOwnConn := func(old Event) bool { return old.Connection == e.Connection }
		if len(row) > 0 && j.overlaps(row[0], e) && !slices.ContainsFunc(row, isOwnConn) {
			continue
		}
		row = append(row, e)
		if earlier := deferrals - len(row); len(row) > limit+earlier {
			j.report(ThrottleSlows, e, "%d failures in a row from %s to %s (%s)", len(row), row[0].Time, e.Time, e.Cause)
		}
	}
}

// overlaps reports whether the client may have begun the transaction of e before it knew of an earlier refusal.
func (j *judge) overlaps(earlier, e Event) bool {
	conn := j.Conns[e.Connection-1]
	isFurther := conn.Beside > 0 || e.Untested
	isOpen := isFurther && conn.Time.Truncate(time.Millisecond) <= earlier.Time
	isOpen = isOpen || e.Connection < earlier.Connection
	return isOpen && e.Time <= earlier.Time+j.ScanTime
}

// lastTrigger returns the time of the last login or new mail up to t.
func (j *judge) lastTrigger(t time.Duration) time.Duration {
	last := j.lastLogin(t)
	for _, m := range j.Backlog {
		if m.Arrival <= t {
			last = max(last, m.Arrival)
		}
	}
	return last
}

// deadline is the time by which a copy must be offered, and the reason.
type deadline struct {
	at    time.Duration
	rule  Rule
	after Event
}

// pauses adds up how long other mail's failures may delay a copy. A sender may pause after every third deferral, for a
// third of minPause per deferral since the last delivery. A message counts once. A sender or user counts three
// times, unless mail for the copy's own user has failed too.
type pauses struct {
	total    time.Duration
	messages map[string]bool
	causes   map[Cause]int
}

// pauseLength returns the pause that may follow the nth deferral since the last delivery.
func pauseLength(n int) time.Duration {
	return minPause * time.Duration(max(n, pauseAfter)) / pauseAfter
}

func newPauses() *pauses { return &pauses{messages: map[string]bool{}, causes: map[Cause]int{}} }

// add counts e, which is the nth deferral since the last delivery.
func (p *pauses) add(e Event, n int, isUserRefused bool) {
	isShared := e.Cause == SenderDeferral || e.Cause == UserDeferral || e.Cause == UserRate
	isKnown := isShared && p.causes[e.Cause] >= pauseAfter && !isUserRefused
	if isKnown || p.messages[e.ID] {
		return
	}
	p.messages[e.ID] = true
	p.causes[e.Cause]++
	if len(p.messages)%pauseAfter == 0 {
		p.total += pauseLength(n)
	}
}

// checkWait checks that a copy is offered when it arrives, and again after each refusal that would apply to it.
func (j *judge) checkWait(m Message, c Copy) {
	atArrival := deadline{at: j.nextChance(m.Arrival), rule: GoodMailPasses}
	due := atArrival
	paused := newPauses()
	var slept time.Duration
	var rejection Event // the copy's last result, if that has rejected its address
	var deferrals, backoffs int
	isUserRefused := false
	isLate := func(now time.Duration) bool {
		for now > due.at+paused.total+promptly {
			limit := due.at + paused.total + promptly
			j.report(due.rule, due.after, "%v waited until %s, want at most %s (after %q at %s)", c, now, limit, due.after.Cause, due.after.Time)
			if due.rule != FastRetry {
				return true
			}
			due = j.regularRetryAfter(due.after, m, c, backoffs)
		}
		return false
	}
	end := j.bounceTime(c)
	for i, e := range j.Log.until(end) {
		if e.Time >= due.at {
			paused.total += e.Slept - slept
		}
		slept = e.Slept
		if isLate(e.Time) {
			return
		}
		isOwn := e.Concerns(c)
		if e.isAcknowledged() {
			if isOwn {
				return
			}
			deferrals = 0
			if due.after.Cause == Breakdown && e.Time+retryInterval < m.Arrival { // the route has stopped failing
				due = atArrival
			}
		}
		if e.isTemporary() {
			deferrals++
		}
		if e.Reply != "" && slices.Contains(e.Users, c.User) {
			isUserRefused = true
		}
		isShared := j.mayShare(i, m, c)
		doublesDelay := j.mayBackOff(e) || j.Route.IsOutbound()
		if isShared || isOwn && doublesDelay {
			backoffs++
		}
		next := j.retryAfter(e, m, c, backoffs)
		switch {
		case isShared, isOwn && e.isRejection() && e.At == Rcpt && e.Cause != TooManyConns:
			rejection = e
		case isOwn && !e.endsAtMail():
			rejection = Event{}
		case (isOwn || e.Cause == LineDrop) && rejection.isRejection(): // the address still has to wait for its turn
			next.at = max(next.at, j.regularRetryAfter(rejection, m, c, backoffs).at)
		}
		wasTried := isOwn && e.Cause != TooManyConns
		if wasTried || next.at > due.at {
			due = next
			paused = newPauses()
		}
		if e.isTemporary() && e.Time+pauseLength(deferrals) > due.at {
			paused.add(e, deferrals, isUserRefused)
		}
	}
	isLate(end)
}

// mayBackOff reports whether e is a rejection, or a reset that can come after the client has sent the end of data.
func (j *judge) mayBackOff(e Event) bool {
	if e.Cause == SingleReset {
		return j.Unanswered(j.message(e.ID))
	}
	return e.isRejection() || e.Reply == Reset
}

// appliesTo reports whether the reason for the refusal e may keep a sender from offering c, a copy of m.
func (e Event) appliesTo(m Message, c Copy) bool {
	switch e.Cause {
	case LateStart, ClientRate, LineDrop, ConnRate, Banned:
		return true
	case Breakdown:
		return e.At != EndOfData || e.Concerns(c) // refusals after DATA never delay new mail
	case UserRate, UserDeferral, NoSuchUser:
		return slices.Contains(e.Users, c.User)
	case SenderDeferral:
		return m.From == LimitedSender
	case SPF:
		return m.From == StrictSender
	case BadMessage:
		return e.ID == m.ID
	}
	return e.Concerns(c)
}

// retryAfter returns the deadline that e sets for c, or the zero deadline. backoffs counts c's rejections and lost replies.
func (j *judge) retryAfter(e Event, m Message, c Copy, backoffs int) deadline {
	if fast, ok := j.fastRetryAfter(e, m); ok && e.appliesTo(m, c) {
		return deadline{fast, FastRetry, e}
	}
	return j.regularRetryAfter(e, m, c, backoffs)
}

// regularRetryAfter is like retryAfter, but ignores the reply's text.
func (j *judge) regularRetryAfter(e Event, m Message, c Copy, backoffs int) deadline {
	regular := deadline{e.Time + retryInterval, RegularRetry, e}
	isFirstRejection := backoffs == 1 && e.isRejection() // its delay is the waiting time
	switch {
	case e.Reply == "":
		return deadline{}
	case j.Route.IsOutbound():
		return j.outboundRetryAfter(e, backoffs)
	case e.isRejection() && backoffs > 0 && e.At == Rcpt: // rejected addresses take turns
		regular.at = e.Time + maxBackoff + retryInterval
	case !e.appliesTo(m, c) && j.Route != ATRN: // there, any refusal can cost the only connection
		return deadline{}
	case e.Cause == Breakdown && m.Arrival > e.Time: // the route keeps failing while no rejected address is due (B30)
		regular.at = m.Arrival + retryInterval
	case backoffs > 1, isFirstRejection: // the first regular retry after the delay
		regular.at = e.Time + backoff(backoffs) + retryInterval
	}
	if e.Cause == LineDrop {
		call := e.Time.Truncate(j.Calls.Every) + j.Calls.Every
		switch {
		case backoffs > 0:
			regular.at = max(regular.at, call) + retryInterval
		case j.lastLogin(call) == call && j.Route != ATRN:
			return deadline{call, GoodMailPasses, e}
		default:
			regular.at = call + retryInterval
		}
	}
	regular.at = j.nextChance(regular.at)
	return regular
}

// outboundRetryAfter returns the deadline that e sets for all outbound mail. The delay doubles with each of the
// copy's failures. The queue's own delay doubles too, so it exceeds the run so far by at most its first value
// and a pause.
func (j *judge) outboundRetryAfter(e Event, backoffs int) deadline {
	at := e.Time
	if e.Cause == LineDrop {
		at = at.Truncate(j.Calls.Every) + j.Calls.Every
	}
	delay := min(max(outboundRetry<<min(backoffs, 6), at+outboundRetry+outboundPause), maxBackoff)
	if e.isRejection() {
		delay = max(delay, otherWait)
	}
	return deadline{at + delay, RegularRetry, e}
}

// nextChance returns the first time from t on at which the route can deliver.
func (j *judge) nextChance(t time.Duration) time.Duration {
	if j.Route == ATRN {
		return (t + PollInterval - 1).Truncate(PollInterval)
	}
	return t
}

// fastRetryAfter returns when m is due after e, if the server's true reply text calls for a fast retry (B31, B36).
func (j *judge) fastRetryAfter(e Event, m Message) (at time.Duration, ok bool) {
	if j.Wording != nil || j.Route != Customer {
		return 0, false
	}
	if j.isTransferLimited(m, e) {
		return 0, false
	}
	switch e.Cause {
	case LateStart:
		return 2 * j.LateStart.For, true
	case UserDeferral:
		return 2 * j.UserDeferral.For, e.Reply != MailboxFull && j.UserDeferral.For <= maxFastOutage
	case ClientRate, UserRate:
		return e.Time + 2*RatePeriod, true
	case Greylisting:
		return e.Time + greylistRetry, true
	case ConnRate:
		return e.Time + time.Second, true
	case ConnLimit, TooManyConns:
		return e.Time, true
	}
	return 0, false
}
