package simtest

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Queue is an account's row.
func (w *World) Queue(name string) spool.Queue {
	w.t.Helper()
	q, _, err := w.cluster.rows().Queue(spool.AccountQueue(mail.Login(name)))
	w.ok("read a queue", err)
	return q
}

// Waiting is how many messages wait in a queue.
func (w *World) Waiting(queue string) int64 {
	w.t.Helper()
	q, _, err := w.cluster.rows().Queue(spool.QueueName(queue))
	w.ok("read a queue", err)
	return q.Messages
}

// Delivered expects that exactly these letters, in this order, have come to an
// account's server.
func (w *World) Delivered(name string, letters ...*Letter) {
	w.t.Helper()
	var want []int
	for _, l := range letters {
		want = append(want, l.Number)
	}
	if got := w.Server(name).Letters(); !slices.Equal(got, want) {
		w.Errorf("%s has messages %v; expected %v; the queue's last reply: %q", name, got, want, w.Queue(name).LastReason)
	}
}

// Drains waits until every queue is empty that leads to a server, and fails if
// that takes too long. Mail that was refused for good, and kept for the server was
// in doubt, has the time of one more attempt (doc/design/delivery.md).
func (w *World) Drains(limit time.Duration) {
	w.t.Helper()
	for end := time.Now().Add(limit); ; {
		w.Sleep(time.Minute)
		full := w.checker.full()
		if len(full) == 0 {
			return
		}
		if late := time.Since(end); late >= 0 && (late >= nextAttempt || !w.checker.allInDoubt()) {
			w.breaks(8, "not drained within %s though all is well: %s", limit, strings.Join(full, "; "))
			return
		}
	}
}

// allInDoubt reports that the last word to each recipient who waits was a refusal for good.
func (ck *checker) allInDoubt() bool {
	var err error
	for q := range ck.cluster.rows().Queues("", &err) {
		if !q.Name.IsPushed() || q.Hold != nil {
			continue
		}
		for m := range ck.cluster.rows().Messages(q.Name, 0, &err) {
			if slices.ContainsFunc(m.To, func(r spool.Recipient) bool { return !r.LastReply.Permanent() }) {
				return false
			}
		}
	}
	ck.ok("read the queues", err)
	return true
}

func (ck *checker) full() []string {
	var out []string
	var err error
	for q := range ck.cluster.rows().Queues("", &err) {
		if q.Messages > 0 && q.Name.IsPushed() && q.Hold == nil {
			out = append(out, fmt.Sprintf("%s: %d messages, last %s %q, next at %s", q.Name, q.Messages, q.LastOutcome, q.LastReason, day(q.Next.Std())))
		}
	}
	ck.ok("read the queues", err)
	return out
}
