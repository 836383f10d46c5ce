package classifier

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"bsmtpd/mail/mimeparse"
)

// memStore is an in-memory TokenStore. Like filter/learned, it keeps sums that are independent of the training
// order.
type memStore map[uint64]Count

func (m memStore) Counts(tokens []uint64, counts []Count) {
	for i, token := range tokens {
		counts[i] = m[token]
	}
}

func (m memStore) train(msg *mimeparse.Summary, spam, ham int) {
	for _, token := range Tokens(msg) {
		count := m[token]
		m[token] = Count{uint32(int(count.Spam) + spam), uint32(int(count.Ham) + ham)}
	}
}

// Vocabularies for synthetic business mail and spam. The base model was not trained on them.
var (
	officeWords = strings.Fields("rechnung lieferung termin besprechung angebot vertrag werkstatt montag kollege bericht entwurf zeichnung " +
		"maschine auftrag lager versand muster planung urlaub protokoll änderung freigabe baustelle fenster")
	casinoWords = strings.Fields("gewinn bonus einzahlung spielautomat roulette freispiele jackpot glück auszahlung willkommensbonus " +
		"einsatz gratis registrieren sofort casino spieler karten chance millionen exklusiv")
	commonWords = strings.Fields("und der die das ist nicht mit von haben werden sich auch für einen wir können bitte noch nach über heute wenn dann")
)

// randomMessage returns a message whose words alternate between commonWords and theme.
func randomMessage(tb testing.TB, rng *rand.Rand, theme []string) *mimeparse.Summary {
	tb.Helper()
	var text []string
	for range 60 {
		text = append(text, commonWords[rng.IntN(len(commonWords))], theme[rng.IntN(len(theme))])
	}
	return summarize(tb, fmt.Sprintf("From: Karl <karl%d@example.de>\nTo: Anna <anna@example.net>\nSubject: %s\n"+
		"Message-ID: <%d@example.de>\nDate: Mon, 2 Jan 2026 15:04:05 +0100\n\n%s\n",
		rng.IntN(1000), theme[rng.IntN(len(theme))], rng.Uint32(), strings.Join(text, " ")))
}

func newRNG() *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }

func TestOneSampleCatchesNearDuplicate(t *testing.T) {
	rng, m := newRNG(), memStore{}
	msg := randomMessage(t, rng, officeWords)
	if res := Classify(msg, m); res.IsSpam() {
		t.Fatalf("ham is classified as spam before training: %+v", res)
	}
	m.train(msg, 1, 0)
	other := *msg
	other.Texts = slices.Clone(msg.Texts)
	other.Texts[0].Text = "Liebe Anna 4711, " + msg.Texts[0].Text + " Grüße 0815"
	other.Header = mimeparse.Header{{Name: "From", Value: "else@example.org"}, {Name: "To", Value: "anna@example.net"}, {Name: "Subject", Value: "Hallo"}}
	res := Classify(&other, m)
	if !res.IsSpam() || !slices.Contains(res.Reasons, "similar to a message trained as unwanted") {
		t.Errorf("almost the same message is wanted: %+v", res)
	}
	for range 50 {
		if res := Classify(randomMessage(t, rng, officeWords), m); res.IsSpam() {
			t.Fatalf("one training sample causes a false positive: %+v", res)
		}
	}
	m.train(msg, -1, 0)
	if with, without := Classify(msg, m), Classify(msg, nil); with.Score != without.Score {
		t.Errorf("the score after untraining is %f, want the original %f", with.Score, without.Score)
	}
}

func TestTrainingShiftsScoresOfSimilarMail(t *testing.T) {
	rng, m := newRNG(), memStore{}
	for range 150 {
		m.train(randomMessage(t, rng, casinoWords), 1, 0)
		m.train(randomMessage(t, rng, officeWords), 0, 1)
	}
	caught, falsePositives, scoreShift := 0, 0, 0.0
	for range 100 {
		spam := randomMessage(t, rng, casinoWords)
		res := Classify(spam, m)
		scoreShift += res.Score - Classify(spam, nil).Score
		if res.IsSpam() {
			caught++
		}
		if Classify(randomMessage(t, rng, officeWords), m).IsSpam() {
			falsePositives++
		}
	}
	t.Logf("marked %d of 100 spam and %d of 100 ham messages; scores moved by %.2f", caught, falsePositives, scoreShift/100)
	if scoreShift/100 < 0.7 || falsePositives > 0 {
		t.Error("training has too little effect, or causes false positives")
	}
}

func TestFewMislabeledSamplesDoNoHarm(t *testing.T) {
	rng, m := newRNG(), memStore{}
	for range 100 {
		m.train(randomMessage(t, rng, casinoWords), 1, 0)
		m.train(randomMessage(t, rng, officeWords), 0, 1)
	}
	for range 10 {
		m.train(randomMessage(t, rng, officeWords), 1, 0)
	}
	for range 100 {
		if res := Classify(randomMessage(t, rng, officeWords), m); res.IsSpam() {
			t.Fatalf("ten mislabeled samples among 200 cause a false positive: %+v", res)
		}
	}
}

// Most users report only spam. That must not penalize other mail in the same language.
func TestSpamOnlyTrainingDoesNotPenalizeLanguage(t *testing.T) {
	rng, m := newRNG(), memStore{}
	for range 300 {
		m.train(randomMessage(t, rng, casinoWords), 1, 0)
	}
	for range 100 {
		if res := Classify(randomMessage(t, rng, officeWords), m); res.IsSpam() {
			t.Fatalf("a message is classified as spam because of its language: %+v", res)
		}
	}
}

func TestTokenCountIsBounded(t *testing.T) {
	var text strings.Builder
	for i := range 100_000 {
		fmt.Fprintf(&text, "wort%c%c%c http://host%d.example/ ", 'a'+i%26, 'a'+i/26%26, 'a'+i/676%26, i)
	}
	if n := len(Tokens(summarize(t, "Subject: long\n\n"+text.String()))); n > MaxTokens || n < MaxTokens/2 {
		t.Errorf("a training sample has %d tokens; want between half of %d and that limit", n, MaxTokens)
	}
}
