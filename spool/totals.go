package spool

import (
	"iter"

	"bsmtpd/mail"
)

// Totals sums up what a spool holds.
type Totals struct {
	Account, Mailbox, Quarantine, Outbound QueueTotals // by kind of queue

	Failing     int // queues whose last attempt failed
	Held        int // queues held as a whole
	Active      int // queues that a session works on
	Rejecting   int // queues whose server takes nothing
	Unscheduled int // queues with mail and no next event (B24): 0

	Oldest mail.Time // arrival of the oldest message that waits to be pushed; 0: none does
}

// QueueTotals is what queues of one kind hold together.
type QueueTotals struct {
	Queues   int // with mail
	Messages int64
	Bytes    int64
}

// Totals reads all queue rows once: about a microsecond each.
func (r Reader) Totals(now mail.Time) (Totals, error) {
	var t Totals
	var err error
	for q := range r.Queues("", &err) {
		if q.Messages > 0 {
			t.add(&q, now)
		}
	}
	if err != nil && mail.KindOf(err) != mail.Broken {
		return t, err
	}
	err = nil
	for range r.Problems(&err) {
		t.Rejecting++
	}
	if err != nil {
		return t, err
	}
	t.Oldest, err = r.oldestArrival()
	return t, err
}

func (t *Totals) add(q *Queue, now mail.Time) {
	sum := &t.Account
	switch {
	case q.Name.IsMailbox():
		sum = &t.Mailbox
	case q.Name.IsQuarantine():
		sum = &t.Quarantine
	case q.Name.IsOutbound():
		sum = &t.Outbound
	}
	sum.Queues++
	sum.Messages += q.Messages
	sum.Bytes += q.Bytes
	if q.Failing {
		t.Failing++
	}
	if q.isHeld(now) {
		t.Held++
	}
	if q.isClaimed(now) {
		t.Active++
	}
	if q.IsUnscheduled() {
		t.Unscheduled++
	}
}

// IsUnscheduled reports mail that nobody is going to try (B24): a sweep finds it.
func (q *Queue) IsUnscheduled() bool { return q.Next == 0 && q.needsSchedule() }

// maxOldestScan bounds the search for the oldest message past those that are never pushed:
// mailboxes may keep theirs for years, and quarantines have any number.
const maxOldestScan = 10_000

// oldestArrival finds the arrival of the oldest message that is to be pushed. IDs grow with
// time, so it is the first in the index.
func (r Reader) oldestArrival() (mail.Time, error) {
	var err error
	scanned := 0
	for id, q := range r.scanIDIndex(&err) {
		if scanned++; scanned > maxOldestScan {
			return r.oldestArrivalByQueue()
		}
		if !q.IsPushed() {
			continue
		}
		m, ok, err := r.Message(q, id)
		if mail.KindOf(err) == mail.Broken || err == nil && !ok {
			continue
		}
		return m.Arrived, err
	}
	return 0, err
}

// oldestArrivalByQueue is oldest by a look into each queue.
func (r Reader) oldestArrivalByQueue() (oldest mail.Time, err error) {
	for q := range r.Queues("", &err) {
		if q.Messages == 0 || !q.Name.IsPushed() {
			continue
		}
		var merr error
		for m := range r.Messages(q.Name, 0, &merr) {
			if oldest == 0 || m.Arrived < oldest {
				oldest = m.Arrived
			}
			break
		}
		if merr != nil && mail.KindOf(merr) != mail.Broken {
			return 0, merr
		}
	}
	if mail.KindOf(err) == mail.Broken {
		err = nil
	}
	return oldest, err
}

// scanIDIndex gives the index of messages in order of their IDs.
func (r Reader) scanIDIndex(err *error) iter.Seq2[mail.ID, QueueName] {
	return func(yield func(mail.ID, QueueName) bool) {
		lower, upper := prefixRange([]byte(idIndexPrefix))
		for k := range r.R.Scan(lower, upper, err) {
			id, rest, kerr := cutU64(k[len(idIndexPrefix):])
			if kerr == nil && !yield(mail.ID(id), QueueName(rest)) {
				return
			}
		}
	}
}
