package scenario

import (
	"slices"
	"time"
)

// maxUnprovenBounces is how many messages in a row may bounce without evidence that the server works.
const maxUnprovenBounces = 2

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

// hasEvidence reports whether the server has shown that it works since the rejection at index i.
func (l Log) hasEvidence(i int) bool {
	return slices.ContainsFunc(l[i+1:], func(e Event) bool {
		if l[i].At == Rcpt && e.Refusal == (Refusal{At: Rcpt}) {
			return true
		}
		return e.isAcknowledged() && e.Began > i
	})
}

// unproven returns the number of different messages that were rejected without evidence.
func (l Log) unproven() int {
	ids := map[string]bool{}
	for i, e := range l {
		if e.ID != "" && e.isRejection() && !l.hasEvidence(i) {
			ids[e.ID] = true
		}
	}
	return len(ids)
}

// checkBounce checks bound 3. With true reply texts, no limit on volume may cause a bounce at all (B36).
func (j *judge) checkBounce(b Bounce) {
	log := j.Log.until(b.Time)
	var rejections []int
	for i, e := range log {
		if e.isRejection() && e.Concerns(b.Copy) {
			rejections = append(rejections, i)
		}
	}
	if len(rejections) == 0 {
		j.report(NoWrongBounce, Event{}, "%v bounced at %s without a rejection", b.Copy, b.Time)
		return
	}
	last := rejections[len(rejections)-1]
	e := log[last]
	if j.Wording == nil && e.Cause != Breakdown && !j.message(b.ID).MayBounce(b.User) {
		j.report(NoWrongBounce, e, "%v bounced at %s after %q", b.Copy, b.Time, e.Reply)
	}
	if log.hasEvidence(last) {
		return
	}
	for _, i := range rejections {
		_, end := j.Log.attempt(i)
		attempt := j.Log.until(end)
		if n := attempt.unproven(); n > maxUnprovenBounces && !attempt.hasEvidence(i) {
			j.report(BounceEvidence, e, "%v bounced at %s, but was one of %d rejections in a row at %s", b.Copy, b.Time, n, end)
			return
		}
	}
	if untried := j.untried(log, e.Time); len(untried) > 0 {
		j.report(BounceEvidence, e, "%v bounced at %s while %s was untried", b.Copy, b.Time, untried[0].ID)
	}
}

// checkPromptBounce checks that a true rejection bounces at once if the server has worked so far. A probe can supply the
// evidence for an unknown user. Other mail needs a later delivery.
func (j *judge) checkPromptBounce(m Message, c Copy) {
	i := slices.IndexFunc(j.Log, func(e Event) bool { return e.Concerns(c) })
	if j.Wording != nil || i < 0 || !m.MayBounce(c.User) {
		return
	}
	_, end := j.Log.attempt(i)
	log := j.Log.until(end)
	hasDelivered := false
	for _, e := range log {
		isJustified := e.Cause == NoSuchUser || e.Cause == BadMessage
		if e.isTemporary() {
			return
		}
		if e.isRejection() && !isJustified {
			return
		}
		hasDelivered = hasDelivered || e.Delivered
	}
	isProven := c.User == UnknownUser
	if log[i].At == EndOfData {
		isProven = log.hasEvidence(i)
	}
	if hasDelivered && isProven && j.bounceTime(c) > end+time.Minute {
		j.report(PromptBounce, log[i], "%v did not bounce after its rejection at %s", c, log[i].Time)
	}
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
