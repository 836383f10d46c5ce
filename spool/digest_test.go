package spool

import (
	"testing"
	"time"

	"bsmtpd/mail"
)

func (s *story) digest(after, upto mail.ID, to ...QueueName) (Enqueued, error) {
	var out Enqueued
	c := Digest{Queue: suspects, After: after, Upto: upto, Letter: Enqueue{Size: 4}}
	for _, q := range to {
		c.Letter.Targets = append(c.Letter.Targets, Target{Queue: q, To: []mail.Recipient{{Address: "jansen@provider.example"}}})
	}
	err := s.do(func(m *Moves) (err error) { out, err = c.Apply(m, []byte("look")); return err })
	return out, err
}

// Two leaders have written the same letter, for one did not know of the other yet.
func TestAnAccountHearsOnceOfEachMessageInItsQuarantine(t *testing.T) {
	s := newStory(t)
	keep := func() mail.ID {
		return s.sifted(map[QueueName]Copy{suspects: {Until: s.now.Add(time.Hour), Room: 1000}}).ID
	}
	first, second := keep(), keep()
	if _, err := s.digest(0, second, world); err != nil || s.queue(world).Messages != 1 {
		t.Fatalf("nobody is told: %v", err)
	}
	if d, err := s.reader().Digested(suspects); err != nil || d != (Digested{Upto: second, At: s.now}) {
		t.Fatalf("%+v, %v", d, err)
	}
	for _, late := range []mail.ID{first, second, second + 1} {
		if _, err := s.digest(0, late, world); mail.KindOf(err) != mail.NotFound || s.queue(world).Messages != 1 {
			t.Fatalf("told again: %v", err)
		}
	}
	third := keep()
	if _, err := s.digest(second, third, world); err != nil || s.queue(world).Messages != 2 {
		t.Fatalf("nobody is told of the third message: %v", err)
	}
}

// A digest that nobody has taken has told nobody, and one that is not about a quarantine, or for
// one, is nonsense.
func TestADigestIsAboutAQuarantineAndForNone(t *testing.T) {
	s := newStory(t)
	for name, err := range map[string]error{
		"of nothing":       second(s.digest(7, 7, world)),
		"for a quarantine": second(s.digest(0, 7, suspects)),
	} {
		if err == nil || mail.KindOf(err) != mail.Invalid {
			t.Errorf("a digest %s: %v", name, err)
		}
	}
	if d, _ := s.reader().Digested(suspects); d != (Digested{}) {
		t.Errorf("somebody was told: %+v", d)
	}
	if got, err := s.digest(0, 7); err != nil || got.ID != 0 {
		t.Errorf("what is worth no letter: %+v, %v", got, err)
	}
	if d, _ := s.reader().Digested(suspects); d.Upto != 7 {
		t.Errorf("it is looked at again and again: %+v", d)
	}
}

func second[T any](_ T, err error) error { return err }
