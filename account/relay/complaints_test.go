package relay

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/srs"
)

// complain records one complaint for each recipient of mail that was submitted at the given time. It returns the
// last error.
func (s *sender) complain(submitted mail.Time, from ...mail.Address) (err error) {
	s.t.Helper()
	for _, a := range from {
		c := RecordComplaint{FeedbackID{s.Client, submitted, RecipientsID([]mail.Address{a})}, "isp.example", MinComplaints, MinComplaintsPerMille}
		update(s.t, s.db, func(tx kv.Tx) (changes []StatusChange, _ error) {
			changes, err = c.Apply(tx, s.now)
			return changes, nil
		})
	}
	return err
}

func TestOnlyAHighRateOfComplaintsMakesAServerSuspect(t *testing.T) {
	for _, c := range []struct {
		name             string
		sent, complaints int
		delay            time.Duration
		want             Status
	}{
		{"a few complaints", 9, 9, 0, Safe},
		{"a newsletter", 5000, 14, 0, Safe},
		{"that newsletter, read after midnight", 5000, 14, 20 * time.Hour, Safe},
		{"that newsletter, read days later", 5000, 14, 3 * day, Safe},
		{"spam", 5000, 15, 0, Suspect},
		{"spam, read after midnight", 100, 10, 20 * time.Hour, Suspect},
		{"nothing but complaints", 300, 300, 0, Suspect},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newSender(t)
			to, submitted := addresses("reader", c.sent), s.now
			s.send(to[:c.complaints]...)
			update(t, s.db, func(tx kv.Tx) (int, error) { return 0, countRecipients(tx, s.Client, s.now, c.sent-c.complaints) })
			if s.wait(c.delay); c.delay > 0 {
				s.send("friend@world.example")
			}
			err := s.complain(submitted, to[:c.complaints]...)
			if rep := s.reputation(); err != nil || rep.StatusAt(s.now) != c.want || len(rep.Evidence) != 1 || rep.Complaints(s.now) != c.complaints {
				t.Errorf("reputation %+v, error %v; want %s", rep, err, c.want)
			}
		})
	}
}

func TestARecipientComplainsOnceADayAndForAWeek(t *testing.T) {
	s := newSender(t)
	first := s.now
	s.complain(first, "anna@world.example")
	s.wait(MaxComplaintAge)
	for _, a := range []mail.Address{"anna@world.example", "Anna+2@world.example"} {
		if err := s.complain(first.Add(time.Hour), a); mail.KindOf(err) != mail.Exists {
			t.Errorf("a second complaint from %s: %v", a, err)
		}
	}
	s.wait(time.Second)
	if err := s.complain(first, "bert@world.example"); mail.KindOf(err) != mail.NotFound {
		t.Errorf("a late complaint: %v", err)
	}
	if err := s.complain(s.now, "anna@world.example"); err != nil || s.reputation().Complaints(s.now) != 1 {
		t.Errorf("a complaint about new mail: %+v, %v", s.reputation(), err)
	}
	if n := s.reputation().Complaints(s.now.Add(MaxComplaintAge + time.Second)); n != 0 {
		t.Errorf("%d complaints are still recent", n)
	}
}

func TestAFewComplaintsDoNotProlongOrRenewARestriction(t *testing.T) {
	s := newSender(t)
	to, submitted := addresses("reader", 50), s.now
	s.send(to...)
	s.complain(submitted, to[:10]...)
	until := s.reputation().SuspectUntil(s.now)
	s.wait(time.Hour)
	s.complain(submitted.Add(-day), to[0])
	if got := s.reputation().SuspectUntil(s.now); got != until || until == 0 {
		t.Errorf("suspect until %d, then until %d", until, got)
	}
	s.setStatus(Safe)
	s.wait(time.Hour)
	s.complain(submitted, to[10:40]...)
	s.complain(s.now, to[40:49]...)
	if rep := s.reputation(); rep.StatusAt(s.now) != Safe {
		t.Errorf("complaints about earlier mail overruled the operator: %+v", rep)
	}
}

func TestFeedbackIDNeedsItsKey(t *testing.T) {
	old, other := []byte("the previous secret"), []byte("a different secret")
	for _, server := range []string{"", "exchange", "2001:db8::1"} {
		id := FeedbackID{Client{"jansen", server}, monday, 7}
		value := strings.TrimPrefix(id.Header(old, [12]byte{1}), FeedbackHeader+":")
		if got, ok := ParseFeedbackID(value, srs.Keys{other, old}); !ok || got != id {
			t.Errorf("%+v was read as %+v, %v", id, got, ok)
		}
		if _, ok := ParseFeedbackID(value, srs.Keys{other}); ok {
			t.Error("it was read without its key")
		}
		for _, bad := range []string{"", "00", "redacted", value[:41], " 02" + value[3:]} {
			if _, ok := ParseFeedbackID(bad, srs.Keys{old}); ok {
				t.Errorf("%q was accepted", bad)
			}
		}
	}
}
