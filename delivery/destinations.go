package delivery

import (
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/internal/lru"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/spool"
)

// Destination identifies the servers of a queue. Sessions with the same Destination share a concurrency limit.
type Destination struct {
	Network netip.Prefix // the network of a customer's server, if its route is an IP address
	MXSet   string       // the name of a set of remote MX hosts, or of a smarthost; see outboundDestination
}

// providerPrefix starts an MXSet that names a large provider. A provider has many sets of MX hosts, so one
// unreachable set does not mark the whole destination as down.
const providerPrefix = "@"

// smarthostPrefix starts an MXSet that names a smarthost.
const smarthostPrefix = "smtp://"

// Parameters of destLimiter.
const (
	initialWindow    = 5      // connection limit for a new destination
	skippedCacheSize = 50_000 // skipped queues per cache generation
	throttleCooldown = time.Minute
)

// destLimiter limits the concurrent connections to each set of remote MX hosts.
//
// The limit applies per set and not per domain, because thousands of domains can share one set. It starts small and
// grows by one with each successful session, which doubles it in each round of sessions. It is halved when the
// servers throttle.
//
// An unreachable destination is marked down. Attempts for all its queues then fail without connecting, so they do
// not tie up slots. Periodically one session probes the destination. If it succeeds, the skipped queues are
// retried.
//
// A destLimiter does no I/O. Like the agenda, it is advisory and not replicated, so a node that first becomes leader
// starts at initialWindow.
type destLimiter struct {
	maxConns int // maximum connections per destination
	states   *lru.Cache[Destination, *destState]
	skipped  *lru.Cache[spool.QueueName, Destination] // queues that were skipped because their destination was down
}

// destState holds the connection limit (window) and availability of one destination.
type destState struct {
	window        int
	cooldownUntil mail.Time // the window does not grow before this time

	failedNode string          // the first node that could not reach the destination since its last reply
	downReason string          // why the destination is marked down; empty if it is up
	downFault  fault.Info      // describes downReason
	probeAt    mail.Time       // when a session may next probe the destination
	probeQueue spool.QueueName // the queue whose session is probing; empty if there is none
}

func newDestLimiter() *destLimiter {
	return &destLimiter{states: lru.New[Destination, *destState](destCacheSize), skipped: lru.New[spool.QueueName, Destination](skippedCacheSize)}
}

func (l *destLimiter) get(dest Destination) *destState {
	d, ok := l.states.Get(dest)
	if !ok {
		d = &destState{window: initialWindow}
		l.states.Put(dest, d)
	}
	return d
}

// connLimit returns the connection limit for dest. A destination that is down has no limit, because its sessions do
// not connect.
func (l *destLimiter) connLimit(dest Destination) int {
	d, ok := l.states.Get(dest)
	switch {
	case !ok:
		return min(initialWindow, l.maxConns)
	case d.downReason != "":
		return math.MaxInt
	}
	return min(d.window, l.maxConns)
}

// skipReason returns why a queue must not connect now, or "" if it may. It lets one queue probe a destination that
// is down once probeAt is reached, or earlier for an urgent cause such as an operator's request.
func (l *destLimiter) skipReason(it AgendaItem, now mail.Time) (reason string, info fault.Info) {
	if it.Dest.MXSet == "" {
		return "", info
	}
	d, ok := l.states.Get(it.Dest)
	if !ok || d.downReason == "" {
		return "", info
	}
	isProbeDue := now >= d.probeAt || it.Cause.Properties().Request
	if d.probeQueue == "" && isProbeDue {
		d.probeQueue = it.Queue
		return "", info
	}
	l.skipped.Put(it.Queue, it.Dest)
	return d.downReason, d.downFault
}

// endProbe records that the session of q has ended, so that another queue may probe dest.
func (l *destLimiter) endProbe(dest Destination, q spool.QueueName) {
	if d, ok := l.states.Get(dest); ok && d.probeQueue == q {
		d.probeQueue = ""
	}
}

// takeSkipped removes and returns the queues that were skipped while dest was down.
func (l *destLimiter) takeSkipped(dest Destination) (queues []spool.QueueName) {
	for q, queueDest := range l.skipped.All() {
		if queueDest == dest {
			queues = append(queues, q)
		}
	}
	slices.Sort(queues)
	for _, q := range queues {
		l.skipped.Delete(q)
	}
	return queues
}

// applyFeedback updates the state of dest from a session's feedback. If dest has recovered, it returns the skipped
// queues.
func (l *destLimiter) applyFeedback(dest Destination, now mail.Time, fb session.DestFeedback) (retry []spool.QueueName) {
	d := l.get(dest)
	status := fb.Status
	if status == session.DestUnreachable && strings.HasPrefix(dest.MXSet, providerPrefix) {
		status = session.DestUnknown
	}
	switch status {
	case session.DestOK:
		d.failedNode = ""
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
		d.downFault = fb.Fault
	}
	return retry
}
