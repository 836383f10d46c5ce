package spool

import (
	"testing"
	"time"

	"bsmtpd/mail"
)

const positionQueue QueueName = "account/jansen"

// readUpTo ends the running session, which has read the queue up to id and has deferred mail for an hour.
func (s *scenario) readUpTo(id mail.ID, change ...func(*Finish)) {
	s.Helper()
	s.EndSession(positionQueue, OutcomeDone, func(f *Finish) {
		f.Cause = CauseNew
		f.LastSeenID = id
		f.EarliestRetry = s.now.Add(time.Hour)
		for _, c := range change {
			c(f)
		}
	})
}

func (s *scenario) wantPosition(id mail.ID, retry mail.Time) {
	s.Helper()
	if q := s.queue(positionQueue); q.LastSeenID != id || q.EarliestRetry != retry {
		s.Errorf("the position is %d with a retry at %d, want %d and %d", q.LastSeenID, q.EarliestRetry, id, retry)
	}
}

func (s *scenario) actAtPosition(action Action, id mail.ID) {
	s.Helper()
	act := Act{Action: action, Items: []Item{{Queue: positionQueue, ID: id}}, By: "operator"}
	if res := mustResult(s.fixture, act.Apply); res.Done != 1 {
		s.Fatalf("action %d: %+v", action, res)
	}
}

// olderMail is the mail before a stored position.
type olderMail struct{ removed, held, deferred mail.ID }

// newPositionScenario returns a queue whose position is its last message.
func newPositionScenario(t *testing.T) (*scenario, olderMail) {
	s := newScenario(t)
	m := olderMail{s.Enqueue("jansen"), s.Enqueue("jansen"), s.Enqueue("jansen")}
	s.actAtPosition(ActRemove, m.removed)
	s.actAtPosition(ActHold, m.held)
	s.StartSession(positionQueue, CauseNew)
	s.readUpTo(m.deferred)
	s.wantPosition(m.deferred, s.now.Add(time.Hour))
	return s, m
}

func TestPositionSurvivesNewMail(t *testing.T) {
	s, m := newPositionScenario(t)
	retry := s.now.Add(time.Hour)
	first := s.Enqueue("jansen")
	s.StartSession(positionQueue, CauseNew)
	s.Enqueue("jansen")
	s.wantPosition(m.deferred, retry)
	s.readUpTo(first)
	s.wantPosition(first, retry)
	s.WantNext(positionQueue, 0, CauseNew)
}

func TestPositionHasTheRetryInClusterTime(t *testing.T) {
	s, m := newPositionScenario(t)
	s.StartSession(positionQueue, CauseNew)
	s.readUpTo(m.deferred, func(f *Finish) {
		f.Began = s.now.Add(-time.Hour)
		f.EarliestRetry = f.Began.Add(time.Minute)
	})
	s.wantPosition(m.deferred, s.now.Add(time.Minute))
}

func TestSessionLeavesNoPosition(t *testing.T) {
	for name, change := range map[string]func(*scenario, *Finish){
		"failed":           func(_ *scenario, f *Finish) { f.Outcome = OutcomeFailed },
		"lost":             func(_ *scenario, f *Finish) { f.Outcome = OutcomeLost },
		"expired":          func(_ *scenario, f *Finish) { f.Outcome = OutcomeExpired },
		"ATRN":             func(_ *scenario, f *Finish) { f.Cause = CauseATRN },
		"split":            func(_ *scenario, f *Finish) { f.Attempts = []Attempt{{Route: 1, Outcome: OutcomeDone}} },
		"split, not tried": func(_ *scenario, f *Finish) { f.IsSplit = true },
		"emptied":          func(s *scenario, _ *Finish) { s.SettleAllSent(positionQueue) },
		"previous release": func(s *scenario, _ *Finish) { s.protocol = PositionVersion - 1 },
	} {
		t.Run(name, func(t *testing.T) {
			s, m := newPositionScenario(t)
			s.StartSession(positionQueue, CauseNew)
			s.readUpTo(m.deferred, func(f *Finish) { change(s, f) })
			s.wantPosition(0, 0)
		})
	}
}

func TestTriggerForgetsThePosition(t *testing.T) {
	for name, trigger := range map[string]func(*scenario, olderMail){
		"release": func(s *scenario, m olderMail) { s.actAtPosition(ActRelease, m.held) },
		"retry":   func(s *scenario, m olderMail) { s.actAtPosition(ActRetry, m.deferred) },
		"requeue": func(s *scenario, m olderMail) { s.actAtPosition(ActRequeue, m.removed) },
		"login":   func(s *scenario, _ olderMail) { s.Login("jansen") },
		"the object store returns": func(s *scenario, _ olderMail) {
			mustResult(s.fixture, Trigger{Queue: positionQueue, Cause: CauseNew}.Apply)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, m := newPositionScenario(t)
			trigger(s, m)
			s.wantPosition(0, 0)
		})
		t.Run(name+" during a session", func(t *testing.T) {
			s, m := newPositionScenario(t)
			s.StartSession(positionQueue, CauseNew)
			trigger(s, m)
			s.readUpTo(s.Enqueue("jansen"))
			s.wantPosition(0, 0)
		})
	}
}

func TestExpiredClaimForgetsThePosition(t *testing.T) {
	s, _ := newPositionScenario(t)
	s.StartSession(positionQueue, CauseTimer)
	s.Advance(time.Hour)
	s.Enqueue("jansen")
	s.StartSession(positionQueue, CauseNew)
	s.wantPosition(0, 0)
}

func TestRepairForgetsThePosition(t *testing.T) {
	s, _ := newPositionScenario(t)
	s.mustApply(func(txn *Txn) error { return txn.repairQueueByName(positionQueue) })
	s.wantPosition(0, 0)
}

func TestImportOfOlderMailForgetsThePosition(t *testing.T) {
	s, m := newPositionScenario(t)
	s.actAtPosition(ActPurge, m.removed)
	s.mustApply(func(txn *Txn) error {
		msg, _, err := Reader{R: txn.Tx}.Message(positionQueue, m.deferred)
		if err != nil {
			return err
		}
		msg.ID = m.removed
		return txn.ImportMessage(&msg)
	})
	s.wantPosition(0, 0)
}
