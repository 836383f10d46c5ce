package machine

import (
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Mail to the world while nobody may try it, and the day that it has afterwards.

// adaptToVersion is how a node of this build proposes a command: as one of the last release while there is one.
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

// graceModel is what has kept mail to the world from being tried.
type graceModel struct {
	stoppedUntil map[spool.QueueName]mail.Time // the last moment of it
	lastAttempt  map[spool.QueueName]mail.Time // when the last one began, before the entry that is taken
}

func newGraceModel() graceModel {
	return graceModel{stoppedUntil: map[spool.QueueName]mail.Time{}, lastAttempt: map[spool.QueueName]mail.Time{}}
}

// update is done before each command: whatever stops a queue has done so until now, or until it was over.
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
		for _, scope := range []spool.Scope{spool.ScopeAll, spool.Scope(q)} {
			until, exists := m.suspensions[scope]
			stop(until, exists)
		}
	}
}

// recordSessionStart is for a session that begins. If nobody has tried the queue for long, its mail has a day from now on.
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

// deadline is until when a message stays, whatever its age is.
func (g *graceModel) deadline(m *spoolModel, it spool.Item, msg *message) mail.Time {
	last := g.stoppedUntil[it.Queue]
	switch {
	case !it.Queue.IsOutbound() || msg.arrivedAt > last:
		return 0
	case g.lastAttempt[it.Queue] < last: // nobody has tried it since
		last = m.now
	}
	return last.Add(24 * time.Hour)
}

// lasts: mail to the world that is released has a day at least.
func (m *spoolModel) extendReleased(c spool.Release) {
	for _, it := range c.Items {
		if msg := m.queues[it]; msg != nil && msg.held && it.Queue.IsOutbound() {
			msg.expires = max(msg.expires, m.now.Add(24*time.Hour))
		}
	}
}
