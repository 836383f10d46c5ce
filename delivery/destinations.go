package delivery

import (
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Destination is where the servers of a queue stand. Sessions to one site are counted together.
type Destination struct {
	Network netip.Prefix // of a customer's server, where its route is an address
	MXSet   string       // servers of the world, by the name that sightings give them
}

// providerPrefix begins the name of a receiver who has many sets of servers: where one of them is
// dead, that says nothing of the others.
const providerPrefix = "@"

// Bounds of what is known of servers in the world.
const (
	initialWindow    = 5      // connections to servers that nothing is known of
	skippedCacheSize = 50_000 // queues that were told to wait for their servers, twice
	throttleCooldown = time.Minute
)

// destLimiter says how many connections may go to each set of mail servers in the world.
//
// Thousands of domains share one set, so the count is the set's and not the domain's. It begins
// small, grows by one with every session that was served, so that it doubles with each round, and
// is halved when the servers say that it is too much. Servers that do not answer are set aside:
// the queues of all their domains are told so without a try, and keep no place from others. Now
// and then one session looks. When it is served, the queues that were told to wait are tried.
//
// It is pure, and a hint like the plan: whoever begins to lead begins with the first window.
type destLimiter struct {
	maxConns int // connections to one
	states   genCache[Destination, *destState]
	skipped  genCache[spool.QueueName, Destination] // queues that were told to wait
}

type destState struct {
	window        int
	cooldownUntil mail.Time // it does not grow before

	downReason string          // why the servers are set aside; empty: they are not
	probeAt    mail.Time       // then one session looks
	probeQueue spool.QueueName // whose session does
}

func newDestLimiter() *destLimiter {
	return &destLimiter{states: newGenCache[Destination, *destState](destCacheSize), skipped: newGenCache[spool.QueueName, Destination](skippedCacheSize)}
}

func (l *destLimiter) get(dest Destination) *destState {
	d, ok := l.states.get(dest)
	if !ok {
		d = &destState{window: initialWindow}
		l.states.put(dest, d)
	}
	return d
}

// connLimit is how many connections may go to a site. Queues of one that is set aside make none.
func (l *destLimiter) connLimit(dest Destination) int {
	d, ok := l.states.get(dest)
	switch {
	case !ok:
		return min(initialWindow, l.maxConns)
	case d.downReason != "":
		return math.MaxInt
	}
	return min(d.window, l.maxConns)
}

// skipReason says why a queue whose turn has come is not to be tried; empty: it is. For an
// operator who asks somebody looks before the time.
func (l *destLimiter) skipReason(it planItem, now mail.Time) string {
	if it.Dest.MXSet == "" {
		return ""
	}
	d, ok := l.states.get(it.Dest)
	switch {
	case !ok || d.downReason == "":
		return ""
	case d.probeQueue == "" && (now >= d.probeAt || it.Cause < spool.CauseNew):
		d.probeQueue = it.Queue
		return ""
	}
	l.skipped.put(it.Queue, it.Dest)
	return d.downReason
}

// sessionConns is how many connections a session may make to a site to which used go already and for
// which nobody else waits: half of the room, for somebody may come.
func (l *destLimiter) sessionConns(dest Destination, used int) int {
	if limit := l.connLimit(dest); limit != math.MaxInt {
		return max(1, (limit-used+1)/2)
	}
	return 1
}

// endProbe hears that the session of a queue has ended.
func (l *destLimiter) endProbe(dest Destination, q spool.QueueName) {
	if d, ok := l.states.get(dest); ok && d.probeQueue == q {
		d.probeQueue = ""
	}
}

// takeSkipped gives the queues that were told to wait for a site, and forgets them.
func (l *destLimiter) takeSkipped(dest Destination) (queues []spool.QueueName) {
	for _, m := range []map[spool.QueueName]Destination{l.skipped.current, l.skipped.previous} {
		for q, queueDest := range m {
			if queueDest == dest {
				queues = append(queues, q)
				delete(m, q)
			}
		}
	}
	slices.Sort(queues)
	return slices.Compact(queues)
}

// applyFeedback takes what a session has seen; again are queues that had to wait for these servers.
func (l *destLimiter) applyFeedback(dest Destination, now mail.Time, fb session.DestFeedback) (retry []spool.QueueName) {
	d := l.get(dest)
	status := fb.Status
	if status == session.DestUnreachable && strings.HasPrefix(dest.MXSet, providerPrefix) {
		status = session.DestUnknown
	}
	switch status {
	case session.DestOK:
		if d.downReason != "" {
			retry = l.takeSkipped(dest)
			d.downReason, d.window = "", 1
		}
		if now >= d.cooldownUntil {
			d.window = min(d.window+1, max(l.maxConns, initialWindow))
		}
	case session.DestThrottled:
		d.window, d.cooldownUntil = max(1, min(d.window, l.maxConns)/2), now.Add(throttleCooldown)
	case session.DestUnreachable, session.DestPaused:
		d.downReason, d.probeAt = fb.Reason, now.Add(fb.RetryAfter)
	}
	return retry
}
