package delivery

import (
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// maxQueueName sorts after every queue's name.
const maxQueueName = spool.QueueName("\xff")

// scanState holds when and where the scheduler next reads the spool's schedule.
//
// A scan runs whenever a queue becomes due. It continues where the previous one ended, because rereading the queues
// that wait for a slot would take quadratic time. A full scan starts at the beginning, and so also finds a queue
// whose wakeup was lost.
type scanState struct {
	at      time.Time // of the next scan; never after fullAt
	fullAt  time.Time
	after   spool.Due // the next scan continues after this position
	moreDue bool      // the spool has due queues that were not added to the agenda
}

// requestFull makes the next scan a full one, at the given time.
func (s *scanState) requestFull(at time.Time) { s.at, s.fullAt = at, at }

// expectDue arranges a scan for a queue that is scheduled at the given time, which may be in the past.
func (sch *Scheduler) expectDue(at mail.Time) {
	sch.scan.at = earlier(sch.scan.at, sch.systemTime(at))
	if at <= sch.scan.after.At {
		sch.scan.after = spool.Due{At: at}
	}
}

// scanDue schedules the queues that are due according to the spool, which is authoritative; wakeups are only hints.
func (sch *Scheduler) scanDue(sysNow time.Time) {
	if !sysNow.Before(sch.scan.fullAt) {
		sch.scan = scanState{fullAt: sysNow.Add(scanInterval)}
	}
	sch.scan.at = sch.scan.fullAt
	now := sch.Now()
	complete, err := sch.scheduleDue(now)
	if complete {
		sch.scan.after = spool.Due{At: now, Queue: maxQueueName}
		for next := range sch.State.Schedule(sch.scan.after, now.Add(sch.scan.fullAt.Sub(sysNow)), &err) {
			sch.expectDue(next.At)
			break
		}
	}
	if err != nil {
		sch.Log.Error("cannot read delivery schedule", "error", err)
		sch.scan.requestFull(sysNow.Add(claimRetryDelay))
	}
}

// scheduleDue adds the due queues after sch.scan.after to the agenda, and reports whether it has reached the last one.
// Queues that are already waiting or running do not count toward maxAddedPerScan, so the scan reaches the queues
// after them.
func (sch *Scheduler) scheduleDue(now mail.Time) (complete bool, err error) {
	added := 0
	for d := range sch.State.Schedule(sch.scan.after, now, &err) {
		if added == maxAddedPerScan {
			sch.scan.moreDue = true
			return false, nil
		}
		if _, resolving := sch.mxCache.pending[d.Queue]; !resolving && !sch.agenda.Contains(d.Queue) {
			if added++; !sch.schedule(now, AgendaItem{Queue: d.Queue, Cause: d.Cause, At: d.At}) {
				return false, nil // the waiting list is full; a later scan adds the rest
			}
		}
		sch.scan.after = d
	}
	return err == nil, err
}
