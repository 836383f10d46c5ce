package relay

import (
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"

	"pgregory.net/rapid"
)

const monday = mail.Time(1_766_966_400_000_000) // 2025-12-29 00:00 UTC

func (k AbuseKind) drawEvidence(t *rapid.T) Evidence {
	return Evidence{Kind: k, Detail: rapid.SampledFrom([]string{"", "Eicar", "550 spam"}).Draw(t, "words")}
}

// For any sequence of evidence, a server's status does not improve until two days pass without evidence, only an
// operator can end the unsafe status, and the record stays small.
func TestAServerIsTrustedAgainAfterTwoCleanDaysOrByAnOperator(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		now, rep := monday, &Reputation{Client: Client{"jansen", "192.0.2.10"}}
		var last mail.Time
		check := func() {
			switch status := rep.StatusAt(now); {
			case len(rep.Evidence) > maxEvidenceRecords || len(rep.Tallies) > len(abuseDescriptions) || len(kv.Encode(rep)) > 4096:
				t.Fatalf("the row has grown: %+v", rep)
			case status == Suspect && rep.StatusAt(rep.SuspectUntil(now)) != Safe:
				t.Fatalf("it is to be safe at %s, and is not", FormatTime(rep.SuspectUntil(now)))
			case status == Suspect && now.Sub(last) >= SuspectTTL:
				t.Fatalf("it is suspect %s after the last evidence", now.Sub(last))
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"something is heard": func(t *rapid.T) {
				old := rep.StatusAt(now)
				e := rapid.SampledFrom([]AbuseKind{SentVirus, SentSpam, RejectedAsSpam, UnknownRecipients, Blocklisted}).Draw(t, "offence").drawEvidence(t)
				changed := rep.applyEvidence(now, &e, rapid.IntRange(1, 60).Draw(t, "times"), Thresholds)
				last = now
				if updated := rep.StatusAt(now); updated < old || changed != (updated != old) || changed && (rep.Since != now || rep.Notified || rep.Reason == "") {
					t.Fatalf("it was %s and is %s, news %v: %+v", old, updated, changed, rep)
				}
			},
			"an operator decides": func(t *rapid.T) {
				status := rapid.SampledFrom([]Status{Safe, Suspect, Unsafe}).Draw(t, "status")
				rep.setStatus(now, status, "op", "he knows")
				last = now
				if rep.StatusAt(now) != status {
					t.Fatalf("an operator has said %s, and it is %s", status, rep.StatusAt(now))
				}
			},
			"time passes": func(t *rapid.T) {
				old := rep.StatusAt(now)
				now = now.Add(time.Duration(rapid.Int64Range(0, int64(72*time.Hour)).Draw(t, "time")))
				if updated := rep.StatusAt(now); updated != old && (old != Suspect || updated != Safe || now.Sub(last) < SuspectTTL) {
					t.Fatalf("by time alone it became %s; it was %s, and the last evidence was %s before", updated, old, now.Sub(last))
				}
			},
			"": func(*rapid.T) { check() },
		})
	})
}

func TestAnUnusualHourIsABurstAndTheUsualOneIsNot(t *testing.T) {
	b := BurstPolicy{MinRecipients: 250, Multiplier: 5}
	var profile sendProfile
	now := monday
	for range 3 * 7 * 24 { // three weeks with 100 recipients an hour
		profile.advance(now, b)
		profile.count += 100
		now = now.Add(time.Hour)
	}
	if profile.advance(now, b); profile.burstThreshold(b) != 500 {
		t.Errorf("the burst threshold at 100 an hour is %d, want 500", profile.burstThreshold(b))
	}
	profile.count = 50_000
	now = now.Add(time.Hour)
	if profile.advance(now, b); profile.peak() != 500 {
		t.Errorf("after a night of spam %d an hour count as usual; expected 500", profile.peak())
	}
	now = now.Add(historyWeeks * 7 * 24 * time.Hour)
	if profile.advance(now, b); profile.burstThreshold(b) != 250 {
		t.Errorf("after %d weeks of silence the bound is %d; expected 250", historyWeeks, profile.burstThreshold(b))
	}
	if again, ok := decodeProfile(profile.encode()); !ok || again != profile {
		t.Errorf("a row came back as %+v; it was %+v", again, profile)
	}
}
