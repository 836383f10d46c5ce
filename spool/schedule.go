package spool

import (
	"errors"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// This file decides when a queue is due: at the next attempt of its earliest route (see retry.go), unless a claim, a
// hold or a reservation delays it.

// routeScheduleProtocol is the protocol version that gave each route its own schedule.
const routeScheduleProtocol = 24

// scheduler applies the retry rules of a protocol version to a queue. The caller must store the queue.
type scheduler interface {
	handle(q *Queue, e routeEvent) error
	newMail(q *Queue) error
	// settle is called for each result of the session that holds the claim. It returns Result.IsExtra.
	settle(q *Queue, res *Result, delivered bool) (isExtra bool, err error)
	// endSession releases the claim, records the outcome and schedules the next attempt.
	endSession(q *Queue, c *Finish) error
}

func (txn *Txn) scheduler() scheduler {
	if txn.Since(routeScheduleProtocol) {
		return routeScheduler{txn}
	}
	return legacyScheduler{txn}
}

// queueChanges holds a command's changes to the records that accompany a Queue, so that each is written once.
type queueChanges struct {
	rescheduled  bool
	storedNext   mail.Time // the time of the stored schedule record, if rescheduled is set
	split        *Split    // nil until it is read
	splitChanged bool
}

// schedule sets the time and cause of q's next attempt. A time of 0 removes q from the schedule.
func (q *Queue) schedule(at mail.Time, cause Cause) {
	if !q.unsaved.rescheduled {
		q.unsaved.rescheduled = true
		q.unsaved.storedNext = q.Next
	}
	if at == 0 {
		cause = CauseNone
	}
	q.Next, q.Cause = at, cause
}

// saveChanges writes and clears q.unsaved.
func (txn *Txn) saveChanges(q *Queue) (err error) {
	c := q.unsaved
	q.unsaved = queueChanges{}
	if c.splitChanged && c.split.IsSplit() {
		err = txn.Tx.Set(splitKey(q.Name), kv.Encode(c.split))
	} else if c.splitChanged {
		err = txn.Tx.Delete(splitKey(q.Name))
	}
	if c.storedNext != 0 && c.storedNext != q.Next {
		err = errors.Join(err, txn.Tx.Delete(schedKey(c.storedNext, q.Name)))
	}
	if c.rescheduled && q.Next != 0 {
		err = errors.Join(err, txn.Tx.Set(schedKey(q.Next, q.Name), []byte{byte(q.Cause)}))
	}
	return err
}

// isClaimed reports whether q has an unexpired claim, so that a session may be running.
func (q *Queue) isClaimed(now mail.Time) bool { return q.Claim != nil && q.Claim.Until > now }

// isHeld reports whether q is held as a whole.
func (q *Queue) isHeld(now mail.Time) bool {
	return q.Hold != nil && (q.Hold.Until == 0 || q.Hold.Until > now)
}

// needsSchedule reports whether q must be in the schedule (guarantee B24), because it has mail to push and is not
// held indefinitely.
func (q *Queue) needsSchedule() bool {
	return q.Messages > 0 && q.Name.IsPushed() && !(q.Hold != nil && q.Hold.Until == 0)
}

// reschedule updates q's next attempt after a change outside a session, such as mail being added or removed, or a
// hold starting or ending. A claimed queue keeps its schedule record.
func (txn *Txn) reschedule(q *Queue) {
	switch {
	case !q.Name.IsPushed(), q.isClaimed(txn.Now):
	case q.Messages == 0:
		q.schedule(0, CauseNone)
	case q.isHeld(txn.Now):
		q.schedule(q.Hold.Until, CauseOperator)
	case q.Next != 0:
	case q.Failing:
		q.schedule(nextRetry(txn.Settings, q, txn.Now), CauseTimer)
	default:
		q.schedule(txn.Now, CauseNew)
	}
}

// makeDue is like scheduleNow, and also makes every route of q due.
func (txn *Txn) makeDue(q *Queue, cause Cause) (Denial, error) {
	q.forgetPosition() // new mail can replace the cause, for example while the queue is suspended
	denial := txn.scheduleNow(q, cause)
	if denial != Granted && denial != AlreadyClaimed {
		return denial, nil
	}
	return denial, txn.scheduler().handle(q, routeEvent{kind: eventTrigger, cause: cause})
}

// scheduleNow schedules q for an immediate session, or for the end of its reservation, or returns why it cannot. If a
// session is running, it records the cause in PendingCause and signals the session.
func (txn *Txn) scheduleNow(q *Queue, cause Cause) Denial {
	switch {
	case !q.Name.IsPushed():
		return NotPushed
	case q.isClaimed(txn.Now):
		q.PendingCause = MoreUrgent(q.PendingCause, cause)
		txn.addEffect(EffectDue, q.Name, cause)
		return AlreadyClaimed
	case q.Messages == 0:
		return Empty
	case q.isHeld(txn.Now):
		return Held
	}
	at := max(txn.Now, q.ReservedUntil)
	if q.Next != 0 && q.Next <= at {
		cause = MoreUrgent(q.Cause, cause)
	}
	txn.addEffect(EffectDue, q.Name, cause)
	q.schedule(at, cause)
	return Granted
}
