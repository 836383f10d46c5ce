package spool

import (
	"errors"
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// Moves makes the moves of one command. The machine makes one for each command,
// with a Tx that is thrown away if the move returns an error.
//
// Its methods are the operations that commands share. A command's own steps begin at its Apply method.
//
// An error of Kind Broken, Invalid or Conflict is an answer to whoever proposed
// the command; any other error is the disk's and must stop the node. Broken, of
// rows that do not decode, is rare: see aside.go.
type Moves struct {
	Tx  kv.Tx
	Now mail.Time // machine time: it never goes back
	Set Settings

	// Protocol is the protocol version by whose rules the command is applied; 0 means the newest. See Since.
	Protocol int

	// NewID gives the IDs of this command, each once.
	NewID func() mail.ID

	// Charge takes room of a queue's account for a message, or says why not. Refund
	// gives it back. The spool does not know what a quota is, nor which queues use it.
	Charge func(q QueueName, size int64) (TargetResult, error)
	Refund func(q QueueName, bytes, messages int64) error

	// Place says where in the log a chunk stands that the command has brought;
	// nil: there is no log, and rows hold all chunks.
	Place func(chunk []byte) body.LogPos

	// Keeps: mail that is returned can be brought back, and what is removed stands below
	// its queue. The commands of older builds did neither.
	Keeps bool

	// Pass is told what becomes of a message that is Noted; nil: nobody is. A message that was
	// there before all nodes knew of it is not, nor is a letter of our own.
	Pass func(Passage) error

	// Changed is told of each message whose row is written, or with nil of one that has left its
	// queue; nil: nobody is. The spool does not know what a folder is.
	Changed func(Item, *Message) error

	// Folders saves and restores the folder entries of mail in the trash; nil if there are no folders.
	Folders FolderIndex

	// Lent is until when a queue's customer has its mail in his hands, so that none may be pushed;
	// nil, or a time that is over: he has not.
	Lent func(QueueName) (mail.Time, error)

	// Resumed is told of an account's queue in which mail was released or brought back; nil: nobody is. See SpareAged.
	Resumed func(*Moves, QueueName) error

	// Effects are what the rows now ask for.
	Effects []Effect

	Flow Flow // of this command
}

// Since reports whether the command is applied by the rules of a protocol version or a later one.
// Every change in how a command is applied must depend on it, so that all builds apply an entry alike.
func (m *Moves) Since(version int) bool { return m.Protocol == 0 || m.Protocol >= version }

func (m *Moves) effect(kind EffectKind, q QueueName, cause Cause) {
	m.Effects = append(m.Effects, Effect{Kind: kind, Queue: q, Cause: cause, Login: q.Login()})
}

// queue reads a queue's row, or makes an empty one, or a new one of a damaged.
func (m *Moves) queue(name QueueName) (*Queue, error) {
	q, _, err := Reader{R: m.Tx}.Queue(name)
	if undecodable(err) {
		return m.rebuild(name, err)
	}
	if err != nil {
		return nil, err
	}
	return &q, nil
}

// putQueue writes a queue's row. An empty queue to the world is forgotten, also
// when its session died. An account's row stays, it tells about the last attempt
// and login; but none is made where nothing has happened yet.
func (m *Moves) putQueue(q *Queue) error {
	nothing := q.Name.IsOut() || *q == Queue{Name: q.Name}
	if q.Messages == 0 && !q.claimed(m.Now) && q.Hold == nil && nothing {
		if err := m.schedule(q, 0, CauseNone); err != nil {
			return err
		}
		return m.dropQueue(q.Name)
	}
	return m.Tx.Set(queueKey(q.Name), kv.Encode(q))
}

// schedule sets when and why a queue is next tried, and keeps the schedule row
// in step; at 0 takes it off the schedule.
func (m *Moves) schedule(q *Queue, at mail.Time, cause Cause) error {
	if q.Next != 0 && q.Next != at {
		if err := m.Tx.Delete(schedKey(q.Next, q.Name)); err != nil {
			return err
		}
	}
	q.Next, q.Cause = at, cause
	if at == 0 {
		q.Cause = CauseNone
		return nil
	}
	return m.Tx.Set(schedKey(at, q.Name), []byte{byte(cause)})
}

// claimed reports whether a session may be at work on q now.
func (q *Queue) claimed(now mail.Time) bool { return q.Claim != nil && q.Claim.Until > now }

// held reports whether q is held as a whole.
func (q *Queue) held(now mail.Time) bool {
	return q.Hold != nil && (q.Hold.Until == 0 || q.Hold.Until > now)
}

// needsNext reports whether q must have a next event (B24): it has mail to push, and is not held
// until somebody lifts that.
func (q *Queue) needsNext() bool {
	return q.Messages > 0 && q.Name.Pushed() && !(q.Hold != nil && q.Hold.Until == 0)
}

// urgent is the more urgent of two causes.
func urgent(a, b Cause) Cause {
	if a == CauseNone || b != CauseNone && b < a {
		return b
	}
	return a
}

// arrange gives q its next event after a change outside a session: mail came or
// went, a hold began or ended. A session at work keeps its own row.
func (m *Moves) arrange(q *Queue) error {
	switch {
	case !q.Name.Pushed():
		return nil
	case q.claimed(m.Now):
		return nil
	case q.Messages == 0:
		return m.schedule(q, 0, CauseNone)
	case q.held(m.Now):
		return m.schedule(q, q.Hold.Until, CauseOperator)
	case q.Next != 0:
		return nil
	case q.Failing:
		return m.schedule(q, retryQueue(m.Set, q, m.Now), CauseTimer)
	}
	return m.schedule(q, m.Now, CauseNew)
}

// due makes a queue be tried at once, as far as nothing stands against it.
func (m *Moves) due(q *Queue, cause Cause) (Denial, error) {
	switch {
	case !q.Name.Pushed():
		return NotPushed, nil
	case q.claimed(m.Now):
		q.Again = urgent(q.Again, cause)
		m.effect(EffectDue, q.Name, cause)
		return Taken, nil
	case q.Messages == 0:
		return Empty, nil
	case q.held(m.Now):
		return Held, nil
	}
	at := max(m.Now, q.Quiet)
	if q.Next != 0 && q.Next <= at {
		cause = urgent(q.Cause, cause)
	}
	m.effect(EffectDue, q.Name, cause)
	return Granted, m.schedule(q, at, cause)
}

// insert puts a message into its queue and gives the queue its next event. The
// room must have been charged, and the body counted, before.
func (m *Moves) insert(msg *Message) error {
	q, err := m.queue(msg.Queue) // first: a damaged row is made of the messages that are there
	if err != nil {
		return err
	}
	if err := m.putMessage(msg); err != nil {
		return err
	}
	if err := m.Tx.Set(whereKey(msg.ID, msg.Queue), nil); err != nil {
		return err
	}
	if msg.Expires != 0 {
		if err := m.Tx.Set(timedKey(expiryPrefix, msg.Expires, msg.ID, msg.Queue), nil); err != nil {
			return err
		}
	}
	q.Messages++
	q.Bytes += msg.Size
	if msg.Hold != nil {
		q.Held++
	}
	if q.Messages%GrownBy == 0 && q.Name.IsMailbox() {
		m.effect(EffectGrown, q.Name, CauseNone)
	}
	if q.claimed(m.Now) { // the session at work takes it along
		m.effect(EffectDue, q.Name, CauseNew)
	} else if !q.Failing {
		if _, err := m.due(q, CauseNew); err != nil {
			return err
		}
	}
	if err := m.arrange(q); err != nil {
		return err
	}
	return m.putQueue(q)
}

func (m *Moves) putMessage(msg *Message) error {
	if err := m.Tx.Set(messageKey(msg.Queue, msg.ID), kv.Encode(msg)); err != nil {
		return err
	}
	return m.changed(Item{Queue: msg.Queue, ID: msg.ID}, msg)
}

func (m *Moves) changed(it Item, msg *Message) error {
	if m.Changed == nil || !it.Queue.Collected() {
		return nil
	}
	return m.Changed(it, msg)
}

// takeOut removes a message's rows from its queue, whose row the caller holds
// and writes back, and refunds its room. The body keeps its count: see dropBody.
func (m *Moves) takeOut(q *Queue, msg *Message) error {
	for _, key := range [][]byte{messageKey(msg.Queue, msg.ID), whereKey(msg.ID, msg.Queue)} {
		if err := m.Tx.Delete(key); err != nil {
			return err
		}
	}
	if msg.Expires != 0 {
		if err := m.Tx.Delete(timedKey(expiryPrefix, msg.Expires, msg.ID, msg.Queue)); err != nil {
			return err
		}
	}
	q.Messages--
	q.Bytes -= msg.Size
	if msg.Hold != nil {
		q.Held = max(0, q.Held-1)
	}
	if err := m.changed(Item{Queue: msg.Queue, ID: msg.ID}, nil); err != nil {
		return err
	}
	return m.refund(msg.Queue, msg.Size, 1)
}

// Forget drops the row of an empty queue whose account is being removed.
func (m *Moves) Forget(name QueueName) error {
	q, err := m.queue(name)
	if err != nil {
		return err
	}
	if q.Messages > 0 {
		return &mail.Error{Op: "spool", Kind: mail.Conflict, Err: fmt.Errorf("queue %s still holds %d messages", name, q.Messages)}
	}
	if err := m.schedule(q, 0, CauseNone); err != nil {
		return err
	}
	return errors.Join(m.Tx.Delete(digestKey(name)), m.forgetAcceptedOf(name), m.dropQueue(name))
}

func (m *Moves) dropQueue(name QueueName) error {
	return errors.Join(m.Tx.Delete(queueKey(name)), m.Tx.Delete(troubleKey(name)))
}
