package simtest

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Queue returns the record of an account's queue.
func (w *World) Queue(name string) spool.Queue {
	w.t.Helper()
	q, _, err := w.cluster.spoolState().Queue(spool.AccountQueue(mail.Login(name)))
	w.must("read a queue", err)
	return q
}

// QueueLen returns the number of messages in the named queue.
func (w *World) QueueLen(queue string) int64 {
	w.t.Helper()
	q, _, err := w.cluster.spoolState().Queue(spool.QueueName(queue))
	w.must("read a queue", err)
	return q.Messages
}

// WantDelivered checks that an account's server has received exactly the given messages, and those of each sender in
// that order.
func (w *World) WantDelivered(name string, messages ...*Message) {
	w.t.Helper()
	var want []int
	senders := map[int]string{}
	for _, msg := range messages {
		want = append(want, msg.Number)
		senders[msg.Number] = msg.From
	}
	bySender := func(numbers []int) []int {
		return slices.SortedStableFunc(slices.Values(numbers), func(a, b int) int { return strings.Compare(senders[a], senders[b]) })
	}
	if got := w.Server(name).MessageNumbers(); !slices.Equal(bySender(got), bySender(want)) {
		w.Errorf("%s has messages %v; expected %v; the queue's last reply: %q", name, got, want, w.Queue(name).LastReason)
	}
}

// retryBackedOffMail retries the customers' queues with mail whose delay has doubled, or whose address awaits its
// turn. That mail can otherwise wait for hours (guarantee B38).
func (w *World) retryBackedOffMail() {
	w.t.Helper()
	var queues []spool.QueueName
	var err error
	isBackedOff := func(r spool.Recipient) bool { return r.Deferral.History.Backoffs > 1 || r.Deferral.History.IsRejected }
	state := w.cluster.spoolState()
	for q := range state.Queues("", &err) {
		for m := range state.Messages(q.Name, 0, &err) {
			if q.Name.IsAccount() && slices.ContainsFunc(m.To, isBackedOff) {
				queues = append(queues, q.Name)
				break
			}
		}
	}
	w.must("read the queues", err)
	for _, name := range queues {
		w.Retry(string(name))
	}
}

// WaitDrained waits until all queues that are delivered by SMTP are empty or held, and fails the test after
// timeout. It allows time for one more attempt if all remaining mail got a permanent rejection but was kept because
// the server's replies were in doubt (doc/design/delivery.md). Such messages take turns, so each attempt that settles
// one earns another.
func (w *World) WaitDrained(timeout time.Duration) {
	w.t.Helper()
	deadline := time.Now().Add(timeout)
	lastTurn, fewest := deadline, int64(math.MaxInt64)
	for {
		w.Sleep(time.Minute)
		undrained, messages := w.checker.undrainedQueues()
		if len(undrained) == 0 {
			return
		}
		if time.Now().Before(deadline) {
			continue
		}
		if messages < fewest {
			lastTurn, fewest = time.Now(), messages
		}
		if time.Since(lastTurn) >= retryAllowance || !w.checker.hasOnlyPermanentFailures() {
			w.reportViolation(8, "not drained within %s though all is well: %s", timeout, strings.Join(undrained, "; "))
			return
		}
	}
}

// hasOnlyPermanentFailures reports whether the last reply for every recipient awaiting delivery was a permanent
// failure.
func (ck *checker) hasOnlyPermanentFailures() bool {
	var err error
	for q := range ck.cluster.spoolState().Queues("", &err) {
		if !q.Name.IsPushed() || q.Hold != nil {
			continue
		}
		for m := range ck.cluster.spoolState().Messages(q.Name, 0, &err) {
			if slices.ContainsFunc(m.To, func(r spool.Recipient) bool { return !r.LastReply.Permanent() }) {
				return false
			}
		}
	}
	ck.must("read the queues", err)
	return true
}

func (ck *checker) undrainedQueues() (out []string, messages int64) {
	var err error
	for q := range ck.cluster.spoolState().Queues("", &err) {
		if q.Messages > 0 && q.Name.IsPushed() && q.Hold == nil {
			out = append(out, fmt.Sprintf("%s: %d messages, last %s %q, next at %s", q.Name, q.Messages, q.LastOutcome, q.LastReason, formatSimTime(q.Next.Std())))
			messages += q.Messages
		}
	}
	ck.must("read the queues", err)
	return out, messages
}

// checkNoDSNIsStuck verifies that no DSN stays pending for longer than the hourly limit explains. Invariant 1 counts
// a pending DSN as a bounce.
func (w *World) checkNoDSNIsStuck() {
	w.t.Helper()
	for start := time.Now(); len(w.checker.pendingDSNs()) > 0; w.Sleep(time.Minute) {
		if time.Since(start) > time.Hour+attemptSlack {
			w.reportViolation(8, "DSNs remain pending: %+v", w.checker.pendingDSNs())
			return
		}
	}
}
