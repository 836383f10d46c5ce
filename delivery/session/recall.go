package session

import (
	"slices"
	"sync"

	"bsmtpd/internal/concurrent"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file lets an operator remove, hold or bounce a message while the session continues; see spool.Recall.

// maxRecalled limits the messages that an attempt remembers as recalled. At that limit, the attempt sends nothing more.
const maxRecalled = 100_000

// transit tracks which messages an attempt is sending, and which it must not start. A message stays recalled for the
// rest of the attempt, which may have read it before the operator's change.
type transit struct {
	mu       sync.Mutex // guards what follows, and job.isInTransit
	sending  []mail.ID  // one for each job
	recalled map[mail.ID]bool
}

// begin reports whether j may be sent, and if so records that it is in transit until end is called.
func (t *transit) begin(j *job) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.recalled) == maxRecalled || t.recalled[j.msg.ID] {
		return false
	}
	if !j.isInTransit {
		j.isInTransit = true
		t.sending = append(t.sending, j.msg.ID)
	}
	return true
}

// end records that j is finished. Its deliveries must have been passed to the resultReporter.
func (t *transit) end(j *job) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if j.isInTransit {
		j.isInTransit = false
		i := slices.Index(t.sending, j.msg.ID)
		t.sending = slices.Delete(t.sending, i, i+1)
	}
}

func (t *transit) isRecalled(id mail.ID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.recalled) == maxRecalled || t.recalled[id]
}

// recall keeps a message from being started, and reports whether it is in transit already.
func (t *transit) recall(id mail.ID) (isInTransit bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.recalled == nil {
		t.recalled = map[mail.ID]bool{}
	}
	if len(t.recalled) < maxRecalled {
		t.recalled[id] = true
	}
	return slices.Contains(t.sending, id)
}

// Recall notifies the session of a spool.Recall in its claim. It never blocks.
func (s *Session) Recall() { concurrent.Signal(s.recalls) }

// storedRecalls returns the recalls in the queue's claim. It halts the session if it cannot read them.
func (rs *routeSet) storedRecalls() []spool.Recall {
	q, _, err := rs.State.Queue(rs.queue)
	if err != nil {
		rs.recordReadError(err)
		rs.Halt()
	}
	if q.Claim == nil {
		return nil
	}
	return q.Claim.Recalls
}

// confirmRecalls excludes the recalled messages from all attempts, and confirms those that are not in transit. The
// others are confirmed when the operator's action is repeated.
func (rs *routeSet) confirmRecalls() {
	rs.hasRecalls = true
	var confirmed []spool.Recall
	for _, recall := range rs.storedRecalls() {
		isInTransit := false
		for _, r := range rs.routes {
			if r.attempt != nil && r.attempt.transit.recall(recall.ID) {
				isInTransit = true
			}
		}
		if !isInTransit && !recall.IsConfirmed {
			confirmed = append(confirmed, recall)
		}
	}
	if len(confirmed) > 0 && !rs.reporter.settleAfterResults(spool.Settle{Recalls: confirmed}) {
		rs.Halt()
	}
}

// applyRecalls excludes the recalled messages from a new attempt. A recall that is no longer stored has expired, or
// the attempt will read the changed message.
func (rs *routeSet) applyRecalls(a *attempt) {
	if !rs.hasRecalls {
		return
	}
	for _, recall := range rs.storedRecalls() {
		a.transit.recall(recall.ID)
	}
}
