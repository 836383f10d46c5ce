package machine

import (
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file models the expiry of held or suspended outbound mail, and its one-day grace period afterward.

// adaptToVersion converts a command to the form that a current node proposes. It keeps the legacy form while a node
// at an older protocol version is a member.
func (e *environment) adaptToVersion(payload any) any {
	if e.hasOldMember {
		return payload
	}
	switch c := payload.(type) {
	case spool.Claim:
		c.RecordEnd = c.Queue.IsOutbound()
		return c
	case spool.HoldQueue:
		c.RecordEnd = true
		return c
	case spool.Suspend:
		c.RecordEnd = true
		return c
	case spool.Expire:
		return spool.ExpireWithGrace{Limit: c.Limit}
	}
	return payload
}

// graceModel tracks when outbound queues were held or suspended, to predict their grace periods.
type graceModel struct {
	stoppedUntil map[spool.QueueName]mail.Time // the latest time at which each queue was stopped
	lastAttempt  map[spool.QueueName]mail.Time // Queue.LastAttempt before the current log entry
	lastSuccess  map[spool.QueueName]mail.Time // the same for Queue.LastSuccess
	untried      map[spool.Item]bool           // the outbound messages that had an untried recipient then
}

func newGraceModel() graceModel {
	return graceModel{stoppedUntil: map[spool.QueueName]mail.Time{}, lastAttempt: map[spool.QueueName]mail.Time{},
		lastSuccess: map[spool.QueueName]mail.Time{}, untried: map[spool.Item]bool{}}
}

// readAttempts reads the results of earlier attempts on q, which the model does not predict.
func (g *graceModel) readAttempts(r spool.Reader, q spool.QueueName) {
	rec, _, err := r.Queue(q)
	must(err)
	g.lastAttempt[q], g.lastSuccess[q] = rec.LastAttempt, rec.LastSuccess
	if !q.IsOutbound() || rec.Messages == 0 {
		return
	}
	isUntried := func(r spool.Recipient) bool { return r.LastReply == mail.Reply{} || r.Deferral.Skipped }
	for m := range r.Messages(q, 0, &err) {
		g.untried[spool.Item{Queue: q, ID: m.ID}] = slices.ContainsFunc(m.To, isUntried)
	}
	must(err)
}

// update runs before each command. It records that each hold or suspension has stopped its queues until now, or
// until it expired.
func (g *graceModel) update(m *spoolModel) {
	for _, q := range queues {
		if !q.IsOutbound() {
			continue
		}
		stop := func(until mail.Time, exists bool) {
			if exists && (until == 0 || until > m.now) {
				until = m.now
			}
			g.stoppedUntil[q] = max(g.stoppedUntil[q], until)
		}
		until, exists := m.holds[q]
		stop(until, exists)
		for _, scope := range []spool.SuspensionScope{spool.ScopeAll, spool.SuspensionScope(q)} {
			until, exists := m.suspensions[scope]
			stop(until, exists)
		}
	}
}

// recordSessionStart is called when a session starts. If this is the first attempt since q was stopped and it is
// overdue, the grace period starts now.
func (g *graceModel) recordSessionStart(m *spoolModel, q spool.QueueName) {
	last := g.stoppedUntil[q]
	if g.lastAttempt[q] >= last || m.now <= last.Add(m.settings.Spool.OutboundRetryMax) {
		return
	}
	for it, msg := range m.queues {
		if it.Queue == q && msg.arrivedAt <= last {
			g.stoppedUntil[q] = m.now
		}
	}
}

// deadline returns the time until which a message stays queued regardless of its age, or 0 if it has no grace
// period.
func (g *graceModel) deadline(m *spoolModel, it spool.Item, msg *message) mail.Time {
	last := g.stoppedUntil[it.Queue]
	switch {
	case !it.Queue.IsOutbound():
		return 0
	case msg.arrivedAt > last:
		last = 0
	case g.lastAttempt[it.Queue] < last: // no attempt since the queue was stopped
		last = m.now
	}
	if success := g.lastSuccess[it.Queue]; g.untried[it] && success > msg.arrivedAt && m.protocol >= spool.BoundsVersion {
		last = max(last, success)
	}
	if last == 0 {
		return 0
	}
	return last.Add(24 * time.Hour)
}

// extendReleased gives released outbound mail at least one more day before it expires.
func (m *spoolModel) extendReleased(c spool.Release) {
	for _, it := range c.Items {
		if msg := m.queues[it]; msg != nil && msg.held && it.Queue.IsOutbound() {
			msg.expires = max(msg.expires, m.now.Add(24*time.Hour))
		}
	}
}
