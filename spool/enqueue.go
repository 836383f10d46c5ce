package spool

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"bsmtpd/mail"
)

// Enqueue is Arrive for a message that nobody has looked at, and that is for no quarantine.
func (m *Moves) Enqueue(c Enqueue, body []byte) (Enqueued, error) {
	for _, t := range c.Targets {
		if err := t.Queue.check(); err != nil {
			return Enqueued{}, err
		}
	}
	return m.Arrive(Arrive{Enqueue: c}, body)
}

// EnqueueNotice queues a generated message. It does nothing if the message has no targets, so that a command can record
// a fact even when there is nobody to notify.
func (m *Moves) EnqueueNotice(c Enqueue, body []byte) (Enqueued, error) {
	if len(c.Targets) == 0 {
		return Enqueued{}, nil
	}
	return m.Enqueue(c, body)
}

// Arrive keeps a message: a row in each target's queue, one body for all. A
// target that has no room is refused; where another one was accepted, its
// recipients are owed a bounce, and where none was, nothing is kept at all.
//
// Who has sent mail that goes to a quarantine may be anybody but the sender that it names. So
// where nobody else gets the message, it is refused as a whole if anything of it is: no bounce is
// owed, and nothing is dropped of which nobody wants one. A quarantine is full only there.
//
// body is the whole body, unless the command names a staged one.
func (m *Moves) Arrive(a Arrive, body []byte) (Enqueued, error) {
	c := &a.Enqueue
	if err := errors.Join(c.validate(m, body), a.check()); err != nil {
		return Enqueued{}, err
	}
	out := Enqueued{Targets: make([]TargetResult, len(c.Targets))}
	accepted, refused := 0, 0
	for i := range c.Targets {
		t := &c.Targets[i]
		if t.Queue.Login() != "" {
			res, err := m.Charge(t.Queue, a.size(i))
			if err != nil {
				return Enqueued{}, err
			}
			out.Targets[i] = res
		}
		switch {
		case out.Targets[i].Refusal == Accepted:
			accepted++
		case !t.Queue.IsQuarantine() && c.anyWants(t):
			refused++
		}
	}
	if accepted > 0 {
		if none, err := a.nobodyGets(m, &out); err != nil {
			return Enqueued{}, err
		} else if none {
			accepted = 0
		}
	}
	if accepted == 0 {
		return out, c.dropUnused(m) // a bounce that it would settle stays owed
	}
	if c.Settles != nil {
		if err := m.clearOwed(*c.Settles); err != nil {
			return Enqueued{}, err
		}
	}
	out.ID = m.NewID()
	id, err := c.keepBody(m, body, out.ID, accepted+refused)
	if err != nil {
		return Enqueued{}, err
	}
	for i := range c.Targets {
		t := &c.Targets[i]
		msg := a.message(i, out.ID, id, m.Now)
		if out.Targets[i].Refusal != Accepted {
			if t.Queue.IsQuarantine() {
				continue
			}
			if err := m.oweRefused(&msg, out.Targets[i].Refusal); err != nil {
				return Enqueued{}, err
			}
			continue
		}
		switch {
		case t.Queue.IsOut():
			msg.Expires = m.Now.Add(m.Set.OutLife)
		case t.Queue.IsQuarantine():
			msg.Expires = max(a.copy(i).Until, m.Now)
		}
		if err := m.insert(&msg); err != nil {
			return Enqueued{}, err
		}
		if t.Queue.IsQuarantine() {
			m.Flow.Kept++
		} else {
			m.Flow.In++
		}
	}
	return out, nil
}

// copy is what target i gets beside the body.
func (a *Arrive) copy(i int) Copy {
	if len(a.Copies) == 0 {
		return Copy{}
	}
	return a.Copies[i]
}

// size is how many bytes the message has for target i.
func (a *Arrive) size(i int) int64 {
	c := a.copy(i)
	return a.Enqueue.Size + int64(len(c.Fields)) - c.Skip
}

func (a *Arrive) check() error {
	if len(a.Copies) != 0 && len(a.Copies) != len(a.Enqueue.Targets) {
		return invalid("%d copies for %d queues", len(a.Copies), len(a.Enqueue.Targets))
	}
	for _, c := range a.Copies {
		if err := c.check(a.Enqueue.Size); err != nil {
			return err
		}
	}
	return nil
}

func (c *Copy) check(body int64) error {
	if c.Skip < 0 || c.Skip > body || c.Skip > int64(len(c.Fields)) {
		return invalid("cannot skip %d of %d message bytes for %d bytes of prepended headers", c.Skip, body, len(c.Fields))
	}
	if len(c.Fields) > MaxFields || c.Fields != "" && !strings.HasSuffix(c.Fields, "\r\n") {
		return invalid("invalid prepended headers: %d bytes (limit %d); each must end with CRLF", len(c.Fields), MaxFields)
	}
	return nil
}

// nobodyGets reports a message that goes to quarantines alone, and is to be refused: none of
// them has room, or another target misses it.
func (a *Arrive) nobodyGets(m *Moves, out *Enqueued) (bool, error) {
	refused, missed := slices.Clone(out.Targets), false
	for i, t := range a.Enqueue.Targets {
		missed = missed || refused[i].Refusal != Accepted && !t.Queue.IsQuarantine()
	}
	for i, t := range a.Enqueue.Targets {
		if refused[i].Refusal != Accepted {
			continue
		}
		if !t.Queue.IsQuarantine() {
			return false, nil
		}
		q, err := m.queue(t.Queue)
		if err != nil {
			return false, err
		}
		room := a.copy(i).Room
		switch {
		case q.Bytes+a.size(i) > room:
			refused[i] = TargetResult{Refusal: OverQuota, Usage: q.Bytes, Quota: room}
		case missed:
			refused[i].Refusal = ForAnother
		default:
			return false, nil
		}
	}
	out.Targets = refused
	return true, nil
}

func (c *Enqueue) validate(m *Moves, body []byte) error {
	n := 0
	seen := make(map[QueueName]bool, len(c.Targets))
	for _, t := range c.Targets {
		switch {
		case !t.Queue.Valid():
			return invalid("%q is not a queue", t.Queue)
		case len(t.To) == 0:
			return invalid("the message has no recipient in queue %s", t.Queue)
		case seen[t.Queue]:
			return invalid("queue %s is named twice", t.Queue)
		}
		seen[t.Queue] = true
		n += len(t.To)
	}
	switch {
	case n == 0 || n > MaxRecipients:
		return invalid("the message has %d recipients; expected 1 to %d", n, MaxRecipients)
	case c.Shares != 0:
		return nil
	case c.Staged == 0 && (int64(len(body)) != c.Size || len(body) > ChunkBytes):
		return invalid("the body has %d bytes and a declared size of %d; bodies above %d bytes must be staged", len(body), c.Size, ChunkBytes)
	case c.Staged == 0:
		return nil
	}
	size, err := m.bodies().StagedSize(c.Staged)
	if err == nil && size != c.Size {
		err = invalid("body %s has %d bytes, expected %d", c.Staged, size, c.Size)
	}
	return err
}

// anyWants reports whether the sender is to be told that a target was refused.
func (c *Enqueue) anyWants(t *Target) bool {
	if c.Envelope.From.IsNull() {
		return false
	}
	for _, r := range t.To {
		if r.Notify.OnFailure() {
			return true
		}
	}
	return false
}

// Later keeps nothing of a message whose sender has to wait, for reasons that are not the spool's.
func (m *Moves) Later(a Arrive, why mail.Reply) (Enqueued, error) {
	if id := a.Enqueue.Staged; id != 0 { // when the command comes twice, it may be the body of a message
		if _, err := m.bodies().StagedSize(id); err != nil {
			return Enqueued{}, err
		}
	}
	return Enqueued{Later: &why}, a.Enqueue.dropUnused(m)
}

// dropUnused drops the staged body of a message that nobody has room for.
func (c *Enqueue) dropUnused(m *Moves) error {
	if c.Staged == 0 {
		return nil
	}
	return m.bodies().Release(c.Staged)
}

func (c *Enqueue) keepBody(m *Moves, body []byte, id mail.ID, refs int) (BodyID, error) {
	if c.Shares != 0 {
		for range refs {
			if err := m.share(c.Shares); err != nil {
				return 0, err
			}
		}
		return c.Shares, nil
	}
	if c.Staged == 0 {
		return id, m.bodies().Put(id, body, refs)
	}
	return c.Staged, m.bodies().CommitStaged(c.Staged, refs)
}

// message is the row of target i.
func (a *Arrive) message(i int, id mail.ID, body BodyID, now mail.Time) Message {
	e, t := &a.Enqueue.Envelope, &a.Enqueue.Targets[i]
	msg := Message{ID: id, Queue: t.Queue, From: e.From, Return: e.Return, EnvID: e.EnvID, UTF8: e.UTF8,
		EightBit: e.EightBit, Size: a.size(i), Arrived: now, Body: body, Fields: a.copy(i).Fields, Skip: a.copy(i).Skip, Noted: a.Noted, To: make([]Recipient, len(t.To))}
	for i, r := range t.To {
		msg.To[i] = Recipient{Address: r.Address, Original: r.Original, Notify: r.Notify}
	}
	if c := a.copy(i); t.Queue.IsOut() {
		msg.From, msg.Sender, msg.TLS = cmp.Or(c.From, msg.From), c.Sender, c.TLS
	}
	msg.Hold = a.copy(i).Hold
	return msg
}

// HoldEntered holds a message that the current command has put into its queue. Unlike ActHold, it does not
// wait for a delivery session to end, because no session can have read what this command has added.
func (m *Moves) HoldEntered(msg *Message, h *Hold) error {
	q, err := m.queue(msg.Queue)
	if err != nil {
		return err
	}
	if msg.Hold == nil {
		q.Held++
	}
	msg.Hold = h
	return errors.Join(m.putMessage(msg), m.putQueue(q))
}
