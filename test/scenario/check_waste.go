package scenario

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// The numbers of bound 2.
const (
	retryInterval      = 20 * time.Minute
	retryJitter        = retryInterval / 100 // by which a delay may end after the regular retry that serves it
	outboundRetry      = 5 * time.Minute
	greylistRetry      = 5 * time.Minute
	maxRound           = 5 * time.Minute // how long the attempts of one regular retry take, with their pauses
	maxBackoff         = 4 * time.Hour
	maxTransfers       = 4 // in the retryInterval after the first transfer or a login
	smallBytes         = 64 << 10
	maxAddressRefusals = 20 // in a day
)

// backoff returns the delay after a message's nth rejection or lost final reply.
func backoff(n int) time.Duration { return min(retryInterval<<min(n-1, 4), maxBackoff) }

// checkTransfers checks the repeated transfers of each message to each group of recipients.
func (j *judge) checkTransfers() {
	var groups []string
	transfers := map[string][]int{}
	for i, e := range j.Log {
		if e.At != Body {
			continue
		}
		group := fmt.Sprint(e.ID, e.Users)
		if transfers[group] == nil {
			groups = append(groups, group)
		}
		transfers[group] = append(transfers[group], i)
	}
	for _, group := range groups {
		j.checkGroup(group, transfers[group])
	}
}

// checkGroup checks the transfers at the given indexes of the log.
func (j *judge) checkGroup(group string, transfers []int) {
	since, _ := j.Log.attempt(transfers[0])
	nextRegular := since + retryInterval
	count := 1
	isInStep := since == j.lastLogin(since) // with the route's regular retries, which count from the login
	for n, i := range transfers[1:] {
		e, previous := j.Log[i], transfers[n]
		if login := j.lastLogin(e.Time); login > since {
			since = login
			nextRegular = since + retryInterval
			count = 0
			isInStep = true
		}
		if j.Log.isReleased(previous, i) {
			continue
		}
		isRepeat := j.isRepeat(previous, i)
		hasJustArrived := func(m Message) bool { return m.Arrival == e.Time && m.Arrival > j.Log[previous].Time }
		if slices.ContainsFunc(j.Backlog, hasJustArrived) {
			j.report(NewMailAlone, e, "new mail caused a transfer of %s at %s", group, e.Time)
		}
		if j.isSmallestDeferred(i) {
			continue
		}
		if !isRepeat {
			j.checkTurn(previous, i)
		}
		count++
		limit := maxTransfers
		if e.Time < since+greylistRetry {
			limit--
		}
		switch {
		case e.Time < since+retryInterval:
			if count > limit {
				j.report(FewTransfers, e, "%s was sent %d times from %s to %s", group, count, since, e.Time)
			}
		case isRepeat:
		case !isInStep: // its own regular retry
			isInStep = true
		case e.Time < nextRegular:
			j.report(FewTransfers, e, "%s was sent at %s, before its regular retry at %s", group, e.Time, nextRegular)
		default:
			start, _ := j.Log.attempt(i)
			nextRegular = max(nextRegular, start-maxRound) + retryInterval
		}
	}
}

// isTransferLimited reports whether bound 2 may forbid a transfer of m in the minutes after the refusal e.
func (j *judge) isTransferLimited(m Message, e Event) bool {
	since, count := e.Time, 0
	for _, transfer := range j.Log.until(e.Time) {
		// After a 421 reply, the server does not read the data that the client has pipelined.
		isUnread := j.Streaming() && transfer.At != EndOfData && strings.HasPrefix(transfer.Reply, "421")
		isTransfer := transfer.At == Body || isUnread
		if !isTransfer || transfer.ID != m.ID {
			continue
		}
		since = max(min(since, transfer.Time), j.lastLogin(e.Time))
		if transfer.Time >= since {
			count++
		}
	}
	isLarge := m.bodyBytes() >= smallBytes
	isLate := e.Time+greylistRetry >= since+retryInterval
	if e.At == EndOfData && (isLarge || isLate) {
		return true
	}
	return count >= maxTransfers-1
}

// isSmallestDeferred reports whether event i transfers a small message, and no smaller one is deferred at the same step.
func (j *judge) isSmallestDeferred(i int) bool {
	m := j.message(j.Log[i].ID)
	if m.bodyBytes() >= smallBytes {
		return false
	}
	last := map[string]Refusal{}
	for _, e := range j.Log[:j.Log[i].Began] {
		if e.isResult() {
			last[e.ID] = e.Refusal
		}
	}
	return !slices.ContainsFunc(j.Backlog, func(other Message) bool {
		return other.Lines < m.Lines && last[other.ID] == last[m.ID] && !last[m.ID].isRejection()
	})
}

// checkBackoff checks that a copy's delay doubles with each rejection and each lost final reply. The first delay is
// that until the route's regular retry. The failures before it count as one, because checkTransfers limits them.
func (j *judge) checkBackoff(c Copy) {
	failures, previous := 0, -1
	var first time.Duration // the first of the failures
	for i, e := range j.Log {
		if !e.Concerns(c) {
			continue
		}
		if previous >= 0 {
			p := j.Log[previous]
			start, _ := j.Log.attempt(previous)
			switch {
			case j.Log.isReleased(previous, i):
				failures = 0
			case !slices.Equal(p.Users, e.Users): // another group of recipients
				failures = 0
			case p.isRejection() && j.isRepeat(previous, i):
				failures--
			case p.At != EndOfData && j.lastLogin(e.Time) > start: // the server may have been repaired
			case failures == 1 && e.Time < max(first, j.lastLogin(e.Time))+retryInterval:
				failures--
			case failures > 1 && e.Time < start+backoff(failures)-retryJitter:
				j.report(DelayDoubles, p, "%v was retried at %s after failure %d at %s (%s), want a delay of %s",
					c, e.Time, failures, start, p.Cause, backoff(failures))
			}
		}
		if previous < 0 {
			failures = 0
			first = e.Time
		}
		previous = -1
		if j.needsBackoff(e) {
			failures++
			previous = i
		}
	}
}

// needsBackoff reports whether e doubles its message's delay. A rejection before the data is exempt if its text can
// name a limit on volume.
func (j *judge) needsBackoff(e Event) bool {
	if e.At == EndOfData {
		return e.isRejection() || e.Reply == Reset
	}
	canNameVolume := j.Wording != nil || e.Cause == ClientRate || e.Cause == UserRate
	return e.isRejection() && !canNameVolume
}

// checkAddressRefusals limits the rejections at RCPT of probes and of copies whose last reply was one. The count
// restarts when the server accepts such a copy. A rejection that bounces its copy is free.
func (j *judge) checkAddressRefusals() {
	rejected := map[Copy]bool{}
	var times []time.Duration
	for i, e := range j.Log {
		if e.isTemporary() || e.isRejection() && e.At != Rcpt {
			maps.DeleteFunc(rejected, func(c Copy, _ bool) bool { return e.Concerns(c) })
		}
		if e.At != Rcpt {
			continue
		}
		c := Copy{e.ID, e.Users[0]}
		switch {
		case e.Reply == "" && rejected[c]:
			delete(rejected, c)
			times = nil
		case !e.isRejection():
		case e.ID != "" && !rejected[c]:
			rejected[c] = true
		case !j.Queued[c] && e.ID != "" && j.bouncesIn(i, c):
		default:
			times = slices.DeleteFunc(times, func(t time.Duration) bool { return t <= e.Time-24*time.Hour })
			times = append(times, e.Time)
			if len(times) > maxAddressRefusals {
				j.report(FewBadAddresses, e, "%d repeated rejections of addresses from %s to %s", len(times), times[0], e.Time)
			}
		}
	}
}
