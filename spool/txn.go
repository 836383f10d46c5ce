package spool

import (
	"errors"
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// Txn makes the moves of one command. The machine makes one for each command,
// with a Tx that is thrown away if the move returns an error.
//
// Its methods are the operations that commands share. A command's own steps begin at its Apply method.
//
// An error of Kind Broken, Invalid or Conflict is an answer to whoever proposed
// the command; any other error is the disk's and must stop the node. Broken, of
// rows that do not decode, is rare: see repair.go.
type Txn struct {
	Tx       kv.Tx
	Now      mail.Time // machine time: it never goes back
	Settings Settings

	// Protocol is the protocol version by whose rules the command is applied; 0 means the newest. See Since.
	Protocol int

	// NewID gives the IDs of this command, each once.
	NewID func() mail.ID

	// Charge takes room of a queue's account for a message, or says why not. Refund
	// gives it back. The spool does not know what a quota is, nor which queues use it.
	Charge func(q QueueName, size int64) (TargetResult, error)
	Refund func(q QueueName, bytes, messages int64) error

	// LocateChunk says where in the log a chunk stands that the command has brought;
	// nil: there is no log, and rows hold all chunks.
	LocateChunk func(chunk []byte) body.LogPos

	// Keeps: mail that is returned can be brought back, and what is removed stands below
	// its queue. The commands of older builds did neither.
	TrashBounced bool

	// OnDisposition is told what becomes of a message that is Noted; nil: nobody is. A message that was
	// there before all nodes knew of it is not, nor is a letter of our own.
	OnDisposition func(Disposition) error

	// OnChange is told of each message whose row is written, or with nil of one that has left its
	// queue; nil: nobody is. The spool does not know what a folder is.
	OnChange func(Item, *Message) error

	// Folders saves and restores the folder entries of mail in the trash; nil if there are no folders.
	Folders FolderIndex

	// LeasedUntil is until when a queue's customer has its mail in his hands, so that none may be pushed;
	// nil, or a time that is over: he has not.
	LeasedUntil func(QueueName) (mail.Time, error)

	// OnResume is told of an account's queue in which mail was released or brought back; nil: nobody is. See ExtendGrace.
	OnResume func(*Txn, QueueName) error

	// Effects are what the rows now ask for.
	Effects []Effect

	Flow Flow // of this command
}

// Since reports whether the command is applied by the rules of a protocol version or a later one.
// Every change in how a command is applied must depend on it, so that all builds apply an entry alike.
func (txn *Txn) Since(version int) bool { return txn.Protocol == 0 || txn.Protocol >= version }

func (txn *Txn) addEffect(kind EffectKind, q QueueName, cause Cause) {
	txn.Effects = append(txn.Effects, Effect{Kind: kind, Queue: q, Cause: cause, Login: q.Login()})
}

// loadQueue reads a queue's row, or makes an empty one, or a new one of a damaged.
func (txn *Txn) loadQueue(name QueueName) (*Queue, error) {
	q, _, err := Reader{R: txn.Tx}.Queue(name)
	if isUndecodable(err) {
		return txn.rebuildQueue(name, err)
	}
	if err != nil {
		return nil, err
	}
	return &q, nil
}

// putQueue writes a queue's row. An empty queue to the world is forgotten, also
// when its session died. An account's row stays, it tells about the last attempt
// and login; but none is made where nothing has happened yet.
func (txn *Txn) putQueue(q *Queue) error {
	disposable := q.Name.IsOutbound() || *q == Queue{Name: q.Name}
	if q.Messages == 0 && !q.isClaimed(txn.Now) && q.Hold == nil && disposable {
		if err := txn.schedule(q, 0, CauseNone); err != nil {
			return err
		}
		return txn.deleteQueueRecords(q.Name)
	}
	return txn.Tx.Set(queueKey(q.Name), kv.Encode(q))
}

// schedule sets when and why a queue is next tried, and keeps the schedule row
// in step; at 0 takes it off the schedule.
func (txn *Txn) schedule(q *Queue, at mail.Time, cause Cause) error {
	if q.Next != 0 && q.Next != at {
		if err := txn.Tx.Delete(schedKey(q.Next, q.Name)); err != nil {
			return err
		}
	}
	q.Next, q.Cause = at, cause
	if at == 0 {
		q.Cause = CauseNone
		return nil
	}
	return txn.Tx.Set(schedKey(at, q.Name), []byte{byte(cause)})
}

// isClaimed reports whether a session may be at work on q now.
func (q *Queue) isClaimed(now mail.Time) bool { return q.Claim != nil && q.Claim.Until > now }

// isHeld reports whether q is held as a whole.
func (q *Queue) isHeld(now mail.Time) bool {
	return q.Hold != nil && (q.Hold.Until == 0 || q.Hold.Until > now)
}

// needsSchedule reports whether q must have a next event (B24): it has mail to push, and is not held
// until somebody lifts that.
func (q *Queue) needsSchedule() bool {
	return q.Messages > 0 && q.Name.IsPushed() && !(q.Hold != nil && q.Hold.Until == 0)
}

// moreUrgent is the more urgent of two causes.
func moreUrgent(a, b Cause) Cause {
	if a == CauseNone || b != CauseNone && b < a {
		return b
	}
	return a
}

// reschedule gives q its next event after a change outside a session: mail came or
// went, a hold began or ended. A session at work keeps its own row.
func (txn *Txn) reschedule(q *Queue) error {
	switch {
	case !q.Name.IsPushed():
		return nil
	case q.isClaimed(txn.Now):
		return nil
	case q.Messages == 0:
		return txn.schedule(q, 0, CauseNone)
	case q.isHeld(txn.Now):
		return txn.schedule(q, q.Hold.Until, CauseOperator)
	case q.Next != 0:
		return nil
	case q.Failing:
		return txn.schedule(q, nextRetry(txn.Settings, q, txn.Now), CauseTimer)
	}
	return txn.schedule(q, txn.Now, CauseNew)
}

// makeDue makes a queue be tried at once, as far as nothing stands against it.
func (txn *Txn) makeDue(q *Queue, cause Cause) (Denial, error) {
	switch {
	case !q.Name.IsPushed():
		return NotPushed, nil
	case q.isClaimed(txn.Now):
		q.PendingCause = moreUrgent(q.PendingCause, cause)
		txn.addEffect(EffectDue, q.Name, cause)
		return AlreadyClaimed, nil
	case q.Messages == 0:
		return Empty, nil
	case q.isHeld(txn.Now):
		return Held, nil
	}
	at := max(txn.Now, q.ReservedUntil)
	if q.Next != 0 && q.Next <= at {
		cause = moreUrgent(q.Cause, cause)
	}
	txn.addEffect(EffectDue, q.Name, cause)
	return Granted, txn.schedule(q, at, cause)
}

// insert puts a message into its queue and gives the queue its next event. The
// room must have been charged, and the body counted, before.
func (txn *Txn) insert(msg *Message) error {
	q, err := txn.loadQueue(msg.Queue) // first: a damaged row is made of the messages that are there
	if err != nil {
		return err
	}
	if err := txn.putMessage(msg); err != nil {
		return err
	}
	if err := txn.Tx.Set(idIndexKey(msg.ID, msg.Queue), nil); err != nil {
		return err
	}
	if msg.Expires != 0 {
		if err := txn.Tx.Set(timedKey(expiryPrefix, msg.Expires, msg.ID, msg.Queue), nil); err != nil {
			return err
		}
	}
	q.Messages++
	q.Bytes += msg.Size
	if msg.Hold != nil {
		q.Held++
	}
	if q.Messages%MailboxGrowthStep == 0 && q.Name.IsMailbox() {
		txn.addEffect(EffectMailboxGrowth, q.Name, CauseNone)
	}
	if q.isClaimed(txn.Now) { // the session at work takes it along
		txn.addEffect(EffectDue, q.Name, CauseNew)
	} else if !q.Failing {
		if _, err := txn.makeDue(q, CauseNew); err != nil {
			return err
		}
	}
	if err := txn.reschedule(q); err != nil {
		return err
	}
	return txn.putQueue(q)
}

func (txn *Txn) putMessage(msg *Message) error {
	if err := txn.Tx.Set(messageKey(msg.Queue, msg.ID), kv.Encode(msg)); err != nil {
		return err
	}
	return txn.notifyChange(Item{Queue: msg.Queue, ID: msg.ID}, msg)
}

func (txn *Txn) notifyChange(it Item, msg *Message) error {
	if txn.OnChange == nil || !it.Queue.IsFetchable() {
		return nil
	}
	return txn.OnChange(it, msg)
}

// dequeue removes a message's rows from its queue, whose row the caller holds
// and writes back, and refunds its room. The body keeps its count: see releaseBody.
func (txn *Txn) dequeue(q *Queue, msg *Message) error {
	for _, key := range [][]byte{messageKey(msg.Queue, msg.ID), idIndexKey(msg.ID, msg.Queue)} {
		if err := txn.Tx.Delete(key); err != nil {
			return err
		}
	}
	if msg.Expires != 0 {
		if err := txn.Tx.Delete(timedKey(expiryPrefix, msg.Expires, msg.ID, msg.Queue)); err != nil {
			return err
		}
	}
	q.Messages--
	q.Bytes -= msg.Size
	if msg.Hold != nil {
		q.Held = max(0, q.Held-1)
	}
	if err := txn.notifyChange(Item{Queue: msg.Queue, ID: msg.ID}, nil); err != nil {
		return err
	}
	return txn.refund(msg.Queue, msg.Size, 1)
}

// DeleteQueue drops the row of an empty queue whose account is being removed.
func (txn *Txn) DeleteQueue(name QueueName) error {
	q, err := txn.loadQueue(name)
	if err != nil {
		return err
	}
	if q.Messages > 0 {
		return &mail.Error{Op: "spool", Kind: mail.Conflict, Err: fmt.Errorf("queue %s still holds %d messages", name, q.Messages)}
	}
	if err := txn.schedule(q, 0, CauseNone); err != nil {
		return err
	}
	return errors.Join(txn.Tx.Delete(digestKey(name)), txn.deleteAccepted(name), txn.deleteQueueRecords(name))
}

func (txn *Txn) deleteQueueRecords(name QueueName) error {
	return errors.Join(txn.Tx.Delete(queueKey(name)), txn.Tx.Delete(problemKey(name)))
}
