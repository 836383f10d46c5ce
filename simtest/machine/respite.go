package machine

import (
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Mail to the world while nobody may try it, and the day that it has afterwards.

// says is how a node of this build proposes a command: as one of the last release while there is one.
func (e *environment) says(fields any) any {
	if e.older {
		return fields
	}
	switch c := fields.(type) {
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
	return fields
}

// stops is what has kept mail to the world from being tried.
type stops struct {
	to       map[spool.QueueName]mail.Time // the last moment of it
	attempts map[spool.QueueName]mail.Time // when the last one began, before the entry that is taken
}

func newStops() stops {
	return stops{to: map[spool.QueueName]mail.Time{}, attempts: map[spool.QueueName]mail.Time{}}
}

// note is done before each command: whatever stops a queue has done so until now, or until it was over.
func (s *stops) note(m *spoolModel) {
	for _, q := range queues {
		if !q.IsOutbound() {
			continue
		}
		stop := func(until mail.Time, there bool) {
			if there && (until == 0 || until > m.now) {
				until = m.now
			}
			s.to[q] = max(s.to[q], until)
		}
		until, there := m.holds[q]
		stop(until, there)
		for _, scope := range []spool.Scope{spool.ScopeAll, spool.Scope(q)} {
			until, there := m.rules[scope]
			stop(until, there)
		}
	}
}

// begins is for a session that begins. If nobody has tried the queue for long, its mail has a day from now on.
func (s *stops) begins(m *spoolModel, q spool.QueueName) {
	last := s.to[q]
	if s.attempts[q] >= last || m.now <= last.Add(m.set.Spool.OutboundRetryMax) {
		return
	}
	for it, msg := range m.queues {
		if it.Queue == q && msg.arrived <= last {
			s.to[q] = m.now
		}
	}
}

// spare is until when a message stays, whatever its age is.
func (s *stops) spare(m *spoolModel, it spool.Item, msg *message) mail.Time {
	last := s.to[it.Queue]
	switch {
	case !it.Queue.IsOutbound() || msg.arrived > last:
		return 0
	case s.attempts[it.Queue] < last: // nobody has tried it since
		last = m.now
	}
	return last.Add(24 * time.Hour)
}

// lasts: mail to the world that is released has a day at least.
func (m *spoolModel) lasts(c spool.Release) {
	for _, it := range c.Items {
		if msg := m.queues[it]; msg != nil && msg.held && it.Queue.IsOutbound() {
			msg.expires = max(msg.expires, m.now.Add(24*time.Hour))
		}
	}
}
