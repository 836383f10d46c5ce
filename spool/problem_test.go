package spool

import (
	"testing"
	"time"

	"bsmtpd/mail"
)

var relayDenied = Rejection{Category: 14, Reply: mail.Reply{Code: 554, Text: "Relay access denied"}, Remote: "192.0.2.9:25"}

func (s *scenario) setProblem(q QueueName, r *Rejection) {
	s.Helper()
	s.mustApply(func(txn *Txn) error { return SetProblem{Queue: q, Rejection: r}.Apply(txn) })
}

func (s *scenario) notifyProblems(queues ...QueueName) error {
	return s.apply(func(txn *Txn) error {
		_, err := NotifyProblems{Queues: queues, Notice: Enqueue{Size: 4, Targets: []Target{{Queue: outboundQueue, To: []mail.Recipient{{Address: "op@example.org"}}}}}}.Apply(txn, []byte("look"))
		return err
	})
}

func (s *scenario) problem(q QueueName) (DeliveryProblem, bool) {
	s.Helper()
	p, ok, err := s.reader().Problem(q)
	if err != nil {
		s.Fatalf("%v", err)
	}
	return p, ok
}

// A server keeps rejecting all mail, and is offline in between. Only one notice is sent, until the server has
// accepted mail and then fails again.
func TestProblemIsNotifiedOnce(t *testing.T) {
	s := newScenario(t)
	s.Enqueue("jansen")
	s.setProblem(jansen, &relayDenied)
	first, _ := s.problem(jansen)
	if err := s.notifyProblems(jansen); err != nil || s.queue(outboundQueue).Messages != 1 {
		t.Fatalf("no notice was queued: %v", err)
	}
	for range 3 {
		s.Advance(time.Hour)
		s.AttemptOffline("jansen")
		s.setProblem(jansen, &relayDenied)
		if err := s.notifyProblems(jansen); mail.KindOf(err) != mail.NotFound || s.queue(outboundQueue).Messages != 1 {
			t.Fatalf("a problem must be notified only once: %v", err)
		}
	}
	if now, ok := s.problem(jansen); !ok || now.Since != first.Since || now.Rejection != relayDenied {
		t.Fatalf("%+v", now)
	}
	s.setProblem(jansen, nil)
	if _, ok := s.problem(jansen); ok {
		t.Fatal("the server takes mail, and is still in trouble")
	}
	if err := s.notifyProblems(jansen); mail.KindOf(err) != mail.NotFound {
		t.Fatalf("a resolved problem must not be notified: %v", err)
	}
	s.setProblem(jansen, &relayDenied)
	if err := s.notifyProblems(jansen); err != nil || s.queue(outboundQueue).Messages != 2 {
		t.Fatalf("a new problem was not notified: %v", err)
	}
	s.checkVerify()
}

// A session may report a problem after the account has been removed.
func TestProblemIsDeletedWithItsQueue(t *testing.T) {
	s := newScenario(t)
	s.Enqueue("jansen")
	s.setProblem(jansen, &relayDenied)
	s.AttemptOnline("jansen")
	s.mustApply(func(txn *Txn) error { return txn.DeleteQueue(jansen) })
	if _, ok := s.problem(jansen); ok {
		t.Fatal("the account is gone and its server is still in trouble")
	}
	s.setProblem(jansen, &relayDenied)
	if _, ok := s.problem(jansen); ok {
		t.Fatal("a queue that is gone is in trouble")
	}
}
