package spool

import (
	"iter"

	"bsmtpd/mail"
)

// Totals summarizes the contents of the spool.
type Totals struct {
	Account, Mailbox, Quarantine, Outbound QueueTotals // by kind of queue

	Failing     int // queues whose last attempt failed
	Held        int // queues held as a whole
	Active      int // queues with a running delivery session
	Rejecting   int // queues whose server rejects all mail, unless an import has suspended the account
	Unscheduled int // queues with mail but no scheduled attempt; should be 0 (guarantee B24)

	Oldest mail.Time // arrival time of the oldest message awaiting SMTP delivery; 0 if there is none
}

// QueueTotals is the combined size of all queues of one kind.
type QueueTotals struct {
	Queues   int // non-empty queues
	Messages int64
	Bytes    int64
}

// Totals computes the spool's totals. It reads every queue record, which takes about a microsecond each.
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
	for p := range r.Problems(&err) {
		if !p.Rejection.IsPartial && !r.IsSuspendedByImport(p.Queue, now) {
			t.Rejecting++
		}
	}
	if err != nil {
		return t, err
	}
	t.Oldest, err = r.oldestArrival(t.Account.Queues + t.Outbound.Queues)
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

// IsUnscheduled reports whether q has mail to deliver but no scheduled attempt, which violates guarantee B24. A
// sweep repairs this.
func (q *Queue) IsUnscheduled() bool { return q.Next == 0 && q.needsSchedule() }

// maxOldestScan limits how many index entries oldestArrival reads if there are few queues.
const maxOldestScan = 10_000

// oldestArrival returns the arrival time of the oldest message awaiting SMTP delivery. IDs increase with time, so
// that is the first such message in the ID index. Any amount of mail in mailboxes and quarantines may precede it, so
// the scan ends when a seek in each of the nonempty pushed queues would have been faster.
func (r Reader) oldestArrival(queues int) (mail.Time, error) {
	if queues == 0 {
		return 0, nil
	}
	var err error
	scanned := 0
	lower, upper := prefixRange([]byte(idIndexPrefix))
	for it := range r.scanIDIndex(lower, upper, &err) {
		if scanned++; scanned > max(maxOldestScan, queues*KeysPerSeek) {
			return r.oldestArrivalByQueue()
		}
		if !it.Queue.IsPushed() {
			continue
		}
		m, ok, err := r.Message(it.Queue, it.ID)
		if mail.KindOf(err) == mail.Broken || err == nil && !ok {
			continue
		}
		return m.Arrived, err
	}
	return 0, err
}

// oldestArrivalByQueue is like oldestArrival, but reads the first message of each queue.
func (r Reader) oldestArrivalByQueue() (oldest mail.Time, err error) {
	for q := range r.QueueSizes("", &err) {
		if !q.Name.IsPushed() {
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

// scanIDIndex yields the messages in a key range of the ID index, in order of ID.
func (r Reader) scanIDIndex(lower, upper []byte, err *error) iter.Seq[Item] {
	return func(yield func(Item) bool) {
		for k := range r.R.Scan(lower, upper, err) {
			id, rest, kerr := cutU64(k[len(idIndexPrefix):])
			if kerr == nil && !yield(Item{Queue: QueueName(rest), ID: mail.ID(id)}) {
				return
			}
		}
	}
}
