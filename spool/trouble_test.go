package spool

import (
	"testing"
	"time"

	"bsmtpd/mail"
)

var relayDenied = Found{About: 14, Reply: mail.Reply{Code: 554, Text: "Relay access denied"}, Remote: "192.0.2.9:25"}

func (s *story) blame(q QueueName, f *Found) {
	s.Helper()
	s.must(func(m *Moves) error { return Blame{Queue: q, Found: f}.Apply(m) })
}

func (s *story) tell(of ...QueueName) error {
	return s.do(func(m *Moves) error {
		_, err := Tell{Of: of, Letter: Enqueue{Size: 4, Targets: []Target{{Queue: world, To: []mail.Recipient{{Address: "op@example.org"}}}}}}.Apply(m, []byte("look"))
		return err
	})
}

func (s *story) trouble(q QueueName) (Trouble, bool) {
	s.Helper()
	t, ok, err := s.reader().Trouble(q)
	if err != nil {
		s.Fatalf("%v", err)
	}
	return t, ok
}

// A server refuses everything for days, and is offline in between. People get one letter,
// and the next one only if it takes mail first.
func TestPeopleHearOnceOfAServerThatTakesNothing(t *testing.T) {
	s := newStory(t)
	s.Mail("jansen")
	s.blame(jansen, &relayDenied)
	first, _ := s.trouble(jansen)
	if err := s.tell(jansen); err != nil || s.queue(world).Messages != 1 {
		t.Fatalf("nobody is told: %v", err)
	}
	for range 3 {
		s.Wait(time.Hour)
		s.Offline("jansen")
		s.blame(jansen, &relayDenied)
		if err := s.tell(jansen); mail.KindOf(err) != mail.NotFound || s.queue(world).Messages != 1 {
			t.Fatalf("told again: %v", err)
		}
	}
	if now, ok := s.trouble(jansen); !ok || now.Since != first.Since || now.Found != relayDenied {
		t.Fatalf("%+v", now)
	}
	s.blame(jansen, nil)
	if _, ok := s.trouble(jansen); ok {
		t.Fatal("the server takes mail, and is still in trouble")
	}
	if err := s.tell(jansen); mail.KindOf(err) != mail.NotFound {
		t.Fatalf("told of a trouble that is over: %v", err)
	}
	s.blame(jansen, &relayDenied)
	if err := s.tell(jansen); err != nil || s.queue(world).Messages != 2 {
		t.Fatalf("a new trouble is not told: %v", err)
	}
	s.verified()
}

// What a session learned may come when the account is gone.
func TestATroubleGoesWithItsQueue(t *testing.T) {
	s := newStory(t)
	s.Mail("jansen")
	s.blame(jansen, &relayDenied)
	s.Online("jansen")
	s.must(func(m *Moves) error { return m.Forget(jansen) })
	if _, ok := s.trouble(jansen); ok {
		t.Fatal("the account is gone and its server is still in trouble")
	}
	s.blame(jansen, &relayDenied)
	if _, ok := s.trouble(jansen); ok {
		t.Fatal("a queue that is gone is in trouble")
	}
}
