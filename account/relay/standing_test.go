package relay

import (
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"

	"pgregory.net/rapid"
)

const monday = mail.Time(1_766_966_400_000_000) // 2025-12-29 00:00 UTC

func (o Offence) at(t *rapid.T) Evidence {
	return Evidence{What: o, Words: rapid.SampledFrom([]string{"", "Eicar", "550 spam"}).Draw(t, "words")}
}

// Whatever is heard of a server in whatever order, evidence alone never makes it better before two
// clean days, nothing but an operator ends its being unsafe, and the row stays small.
func TestAServerIsTrustedAgainAfterTwoCleanDaysOrByAnOperator(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		now, s := monday, &Standing{Client: Client{"jansen", "192.0.2.10"}}
		var last mail.Time
		check := func() {
			switch status := s.At(now); {
			case len(s.Heard) > maxHeard || len(s.Tallies) > len(offenceNames) || len(kv.Encode(s)) > 4096:
				t.Fatalf("the row has grown: %+v", s)
			case status == Suspect && s.At(s.Ends(now)) != Safe:
				t.Fatalf("it is to be safe at %s, and is not", Moment(s.Ends(now)))
			case status == Suspect && now.Sub(last) >= Clean:
				t.Fatalf("it is suspect %s after the last evidence", now.Sub(last))
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"something is heard": func(t *rapid.T) {
				was := s.At(now)
				e := rapid.SampledFrom([]Offence{SentVirus, SentSpam, CalledSpam, Strangers, Burst, BlockList}).Draw(t, "offence").at(t)
				news := s.hear(now, &e, rapid.IntRange(1, 60).Draw(t, "times"), Thresholds)
				last = now
				if is := s.At(now); is < was || news != (is != was) || news && (s.Since != now || s.Told || s.Why == "") {
					t.Fatalf("it was %s and is %s, news %v: %+v", was, is, news, s)
				}
			},
			"an operator decides": func(t *rapid.T) {
				status := rapid.SampledFrom([]Status{Safe, Suspect, Unsafe}).Draw(t, "status")
				s.decide(now, status, "op", "he knows")
				last = now
				if s.At(now) != status {
					t.Fatalf("an operator has said %s, and it is %s", status, s.At(now))
				}
			},
			"time passes": func(t *rapid.T) {
				was := s.At(now)
				now = now.Add(time.Duration(rapid.Int64Range(0, int64(72*time.Hour)).Draw(t, "time")))
				if is := s.At(now); is != was && (was != Suspect || is != Safe || now.Sub(last) < Clean) {
					t.Fatalf("by time alone it became %s; it was %s, and the last evidence was %s before", is, was, now.Sub(last))
				}
			},
			"": func(*rapid.T) { check() },
		})
	})
}

func TestAnUnusualHourIsABurstAndTheUsualOneIsNot(t *testing.T) {
	b := Bursts{Least: 250, Times: 5}
	var h habit
	now := monday
	for range 3 * 7 * 24 { // three weeks with 100 recipients an hour
		h.at(now, b)
		h.count += 100
		now = now.Add(time.Hour)
	}
	if h.at(now, b); h.bound(b) != 500 {
		t.Errorf("who sends 100 an hour may send %d before it is a burst; expected 500", h.bound(b))
	}
	h.count = 50_000
	now = now.Add(time.Hour)
	if h.at(now, b); h.usual() != 500 {
		t.Errorf("after a night of spam %d an hour count as usual; expected 500", h.usual())
	}
	now = now.Add(weeks * 7 * 24 * time.Hour)
	if h.at(now, b); h.bound(b) != 250 {
		t.Errorf("after %d weeks of silence the bound is %d; expected 250", weeks, h.bound(b))
	}
	if again, ok := readHabit(h.row()); !ok || again != h {
		t.Errorf("a row came back as %+v; it was %+v", again, h)
	}
}
