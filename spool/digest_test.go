package spool

import (
	"testing"
	"time"

	"bsmtpd/mail"
)

func (s *scenario) digest(after, upto mail.ID, to ...QueueName) (EnqueueResult, error) {
	var out EnqueueResult
	c := Digest{Queue: quarantineQueue, After: after, UpTo: upto, Notice: Enqueue{Size: 4}}
	for _, q := range to {
		c.Notice.Targets = append(c.Notice.Targets, Target{Queue: q, To: []mail.Recipient{{Address: "jansen@provider.example"}}})
	}
	err := s.apply(func(txn *Txn) (err error) { out, err = c.Apply(txn, []byte("look")); return err })
	return out, err
}

// Two leaders compose the same digest, because one has not yet detected the leader change.
func TestDigestReportsEachMessageOnce(t *testing.T) {
	s := newScenario(t)
	quarantine := func() mail.ID {
		return s.enqueueFiltered(map[QueueName]Copy{quarantineQueue: {Expires: s.now.Add(time.Hour), QuarantineLimit: 1000}}).ID
	}
	first, second := quarantine(), quarantine()
	if _, err := s.digest(0, second, outboundQueue); err != nil || s.queue(outboundQueue).Messages != 1 {
		t.Fatalf("no digest was queued: %v", err)
	}
	if d, err := s.reader().DigestPosition(quarantineQueue); err != nil || d != (DigestPosition{UpTo: second, At: s.now}) {
		t.Fatalf("%+v, %v", d, err)
	}
	for _, late := range []mail.ID{first, second, second + 1} {
		if _, err := s.digest(0, late, outboundQueue); mail.KindOf(err) != mail.NotFound || s.queue(outboundQueue).Messages != 1 {
			t.Fatalf("a repeated digest must not be sent: %v", err)
		}
	}
	third := quarantine()
	if _, err := s.digest(second, third, outboundQueue); err != nil || s.queue(outboundQueue).Messages != 2 {
		t.Fatalf("no digest was queued for the third message: %v", err)
	}
}

// A digest with an empty range, or addressed to a quarantine, is rejected and does not advance the position. A
// digest without targets does advance it.
func TestDigestValidation(t *testing.T) {
	s := newScenario(t)
	for name, err := range map[string]error{
		"of nothing":       errOnly(s.digest(7, 7, outboundQueue)),
		"for a quarantine": errOnly(s.digest(0, 7, quarantineQueue)),
	} {
		if err == nil || mail.KindOf(err) != mail.Invalid {
			t.Errorf("a digest %s: %v", name, err)
		}
	}
	if d, _ := s.reader().DigestPosition(quarantineQueue); d != (DigestPosition{}) {
		t.Errorf("an invalid command advanced the digest position: %+v", d)
	}
	if got, err := s.digest(0, 7); err != nil || got.ID != 0 {
		t.Errorf("advancing the position without a digest: %+v, %v", got, err)
	}
	if d, _ := s.reader().DigestPosition(quarantineQueue); d.UpTo != 7 {
		t.Errorf("the digest position did not advance: %+v", d)
	}
}

func errOnly[T any](_ T, err error) error { return err }
