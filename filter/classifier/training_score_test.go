package classifier

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"bsmtpd/mail/mimeparse"
)

// script is a range of letters from which a test makes up a language.
type script struct {
	name    string
	first   rune
	letters int
	wordLen int
	space   string
}

var (
	latinScript = script{"Latin", 'a', 26, 6, " "}
	greekScript = script{"Greek", 'α', 17, 5, " "}
	scripts     = []script{latinScript, {"Cyrillic", 'а', 32, 5, " "}, {"Han", '一', 2000, 3, ""}, {"Hangul", '가', 2000, 4, " "}}
)

// testLanguage generates random messages whose word frequencies follow Zipf's law.
type testLanguage struct {
	tb     testing.TB
	rng    *rand.Rand
	script script
	words  []string
	zipf   *rand.Zipf
	topic  map[bool][]string // the words that occur only in spam (true) or only in ham
}

func newTestLanguage(tb testing.TB, rng *rand.Rand, s script) *testLanguage {
	const vocabulary, topicWords = 1000, 100
	words := make([]string, vocabulary+2*topicWords)
	for i := range words {
		for range s.wordLen {
			words[i] += string(s.first + rng.Int32N(int32(s.letters)))
		}
	}
	topic := map[bool][]string{true: words[vocabulary:][:topicWords], false: words[vocabulary+topicWords:]}
	zipf := rand.NewZipf(rng, 1.1, 2, vocabulary-1)
	return &testLanguage{tb: tb, rng: rng, script: s, words: words[:vocabulary], zipf: zipf, topic: topic}
}

// text returns n words, none of which is typical of spam or ham.
func (l *testLanguage) text(n int) string {
	var b strings.Builder
	for range n {
		b.WriteString(l.words[l.zipf.Uint64()] + l.script.space)
	}
	return b.String()
}

// topicalText returns a text in which every sixth word is typical of its class.
func (l *testLanguage) topicalText(spam bool) string {
	var b strings.Builder
	for range 10 {
		b.WriteString(l.text(5) + l.topic[spam][l.rng.IntN(len(l.topic[spam]))] + l.script.space)
	}
	return b.String()
}

// message returns a message with a unique sender and subject.
func (l *testLanguage) message(body string) *mimeparse.Summary {
	const format = "From: u%d@example.org\nSubject: %s\nContent-Type: text/plain; charset=utf-8\n\n%s\n"
	return summarize(l.tb, fmt.Sprintf(format, l.rng.Uint64(), l.text(8), body))
}

// train trains n topical messages of one class.
func (l *testLanguage) train(m memStore, n int, spam bool) {
	for range n {
		m.trainAs(l.message(l.topicalText(spam)), spam)
	}
}

func (m memStore) trainAs(msg *mimeparse.Summary, spam bool) {
	if spam {
		m.train(msg, 1, 0)
	} else {
		m.train(msg, 0, 1)
	}
}

// shift returns how far the training moves the score of a message toward a class.
func (m memStore) shift(msg *mimeparse.Summary, spam bool) float64 {
	shift := Classify(msg, m).Score - Classify(msg, nil).Score
	if !spam {
		return -shift
	}
	return shift
}

// forEachScriptAndClass runs test with a new language and an empty store.
func forEachScriptAndClass(t *testing.T, test func(t *testing.T, l *testLanguage, m memStore, spam bool)) {
	for _, s := range scripts {
		for _, spam := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s/spam=%t", s.name, spam), func(t *testing.T) {
				test(t, newTestLanguage(t, newRNG(), s), memStore{}, spam)
			})
		}
	}
}

func TestOneClassInALanguageDoesNotMoveUnrelatedMail(t *testing.T) {
	forEachScriptAndClass(t, func(t *testing.T, l *testLanguage, m memStore, spam bool) {
		oneClass, twoClasses := newTestLanguage(t, l.rng, greekScript), newTestLanguage(t, l.rng, latinScript)
		check := func(training string, limit float64) {
			t.Helper()
			for range 20 {
				loanwords := " " + twoClasses.text(6)
				if shift := m.shift(l.message(l.topicalText(!spam)+loanwords), spam); shift > limit {
					t.Fatalf("%s: an unrelated message moved by %.2f toward the trained class, want at most %.2f", training, shift, limit)
				}
			}
		}
		l.train(m, 90, spam)
		check("one class", 0)
		oneClass.train(m, 90, !spam)
		check("with the other class in a second language", 0)
		twoClasses.train(m, 90, true)
		twoClasses.train(m, 90, false)
		check("with both classes in a third language", 0)
		l.train(m, 3, !spam)
		check("with three messages of the other class", 0.1)
	})
}

// Training in another language changes the totals, so they do not show the proportion of the classes in this one.
func TestBothClassesInALanguageCountDespiteOtherTraining(t *testing.T) {
	forEachScriptAndClass(t, func(t *testing.T, l *testLanguage, m memStore, spam bool) {
		l.train(m, 100, true)
		l.train(m, 100, false)
		newTestLanguage(t, l.rng, greekScript).train(m, 500, !spam)
		const n = 40
		topical, neutral := 0.0, 0.0
		for range n {
			topical += m.shift(l.message(l.topicalText(spam)), spam) / n
			neutral += m.shift(l.message(l.text(60)), spam) / n
		}
		if topical < 0.3 {
			t.Errorf("messages on a trained topic moved by %.2f toward their class, want at least 0.3", topical)
		}
		if math.Abs(neutral) > topical/2 {
			t.Errorf("messages on no trained topic moved by %.2f, want less than half of %.2f in either direction", neutral, topical)
		}
	})
}

func TestNearDuplicateIsRecognizedAmongTheOtherClass(t *testing.T) {
	forEachScriptAndClass(t, func(t *testing.T, l *testLanguage, m memStore, spam bool) {
		l.train(m, 30, !spam)
		text := l.topicalText(spam)
		m.trainAs(l.message(text), spam)
		if shift := m.shift(l.message(l.text(2)+text), spam); shift < 0.7 {
			t.Errorf("a near duplicate moved by %.2f toward its class, want at least 0.7", shift)
		}
	})
}

func TestWordScoreIsBoundedByTheRarerClass(t *testing.T) {
	rng := newRNG()
	for n := range uint32(10) {
		limit := maxWordScore * float64(n) / float64(n+halfWeightCount)
		for range 100 {
			words := make([]Count, rng.IntN(maxWordTokens+1))
			for i := range words {
				ham := rng.Uint32N(n + 1)
				words[i] = Count{Spam: rng.Uint32N(maxImbalance*ham + 1), Ham: ham}
			}
			if score := wordScore(words, []Count{{Spam: 1000}}); math.Abs(score) > limit {
				t.Fatalf("the counts %v score %.2f, want at most %.2f", words, score, limit)
			}
		}
	}
}
