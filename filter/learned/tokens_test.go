package learned

import (
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

// train applies a training sample for the account jansen.
func (fx *fixture) train(tokens []uint64, spam, undo bool) error {
	fx.t.Helper()
	return fx.update(func(tx kv.Tx) error {
		return (&Learn{Samples: []Sample{{Login: "jansen", Tokens: tokens, Spam: spam, Undo: undo}}}).Apply(tx, fx.now, ownsAll)
	})
}

func TestSampleCountsOnceWithLatestLabel(t *testing.T) {
	fx := newFixture(t)
	order, other := []uint64{1, 10, 20}, []uint64{1, 10, 30}
	wantCounts := func(when string, want ...Token) {
		t.Helper()
		var c TokenCache
		fx.must(c.Sync(fx.reader(), "jansen"))
		for _, tok := range want {
			if spam, ham := c.Count(tok.Feature); spam != tok.Spam || ham != tok.Ham {
				t.Errorf("%s: word %d has %d, %d; expected %+v", when, tok.Feature, spam, ham, tok)
			}
		}
	}
	wantNotFound := func(err error) {
		t.Helper()
		if mail.KindOf(err) != mail.NotFound {
			t.Errorf("untraining a sample that was never trained: got %v, want NotFound", err)
		}
	}
	fx.must(fx.train(other, false, false))
	wantNotFound(fx.train(order, true, true))
	wantNotFound(fx.train(other, true, true))
	wantCounts("nothing was taught as spam", Token{1, 0, 1}, Token{10, 0, 1}, Token{20, 0, 0})
	for range 3 {
		fx.must(fx.train(order, true, false))
	}
	wantCounts("three times spam", Token{1, 1, 1}, Token{10, 1, 1}, Token{20, 1, 0})
	fx.must(fx.train(order, false, false))
	wantCounts("no, it was wanted", Token{1, 0, 2}, Token{10, 0, 2}, Token{20, 0, 1})
	wantNotFound(fx.train(order, true, true))
	fx.must(fx.train(order, false, true))
	wantNotFound(fx.train(order, false, true))
	wantCounts("taken back", Token{1, 0, 1}, Token{10, 0, 1}, Token{20, 0, 0}, Token{30, 0, 1})

	// Training the same message again restarts its lifetime.
	fx.must(fx.train(order, true, false))
	fx.advance((singletonTTLDays - 1) * day)
	fx.must(fx.train(order, true, false))
	fx.advance((singletonTTLDays - 1) * day)
	fx.prune(100)
	wantCounts("said again", Token{1, 1, 1}, Token{20, 1, 0}, Token{30, 0, 0})
	fx.must(fx.train(order, true, true))
	wantCounts("taken back in time", Token{1, 0, 1}, Token{10, 0, 1}, Token{20, 0, 0})

	// An expired sample counts as new, whether or not its records have been deleted.
	fx.must(fx.train(order, true, false))
	fx.advance(singletonTTLDays * day)
	wantNotFound(fx.train(order, true, true))
	fx.must(fx.train(order, true, false))
	wantCounts("forgotten and taught", Token{20, 1, 0})
}

func TestSamplesCountOnceWhenVocabularyIsFull(t *testing.T) {
	tier.NoRace(t)
	fx := newFixture(t)
	tokens := func(from int) (out []uint64) {
		for i := range MaxTokenBatch {
			out = append(out, uint64(from*MaxTokenBatch+i))
		}
		return out
	}
	for i := range MaxAccountTokens / MaxTokenBatch {
		fx.must(fx.train(tokens(i), true, false))
	}
	v, err := fx.reader().Vocabulary("jansen")
	if fx.must(err); v.Tokens != MaxAccountTokens*9/10 {
		t.Errorf("%d words; a tenth of %d must be left", v.Tokens, MaxAccountTokens)
	}
	for range 2 {
		fx.must(fx.train([]uint64{1, 1 << 60}, true, false)) // only the first token is in the vocabulary
	}
	var c TokenCache
	fx.must(c.Sync(fx.reader(), "jansen"))
	if spam, _ := c.Count(1); spam != 2 {
		t.Errorf("word 1 counts %d times; it is in 2 messages", spam)
	}
	for i := v.Tokens + 1; i < MaxAccountTokens && err == nil; i++ {
		err = fx.train([]uint64{2, uint64(i) << 32}, true, false)
	}
	fx.must(err)
	if err := fx.train([]uint64{3}, true, false); mail.KindOf(err) != mail.Limit {
		t.Errorf("one more than can be remembered: %v", err)
	}
	fx.must(fx.train([]uint64{1, 1 << 60}, false, false)) // an existing sample can still be relabeled
}

// After any sequence of training, relabeling and undoing, the token counts are the sums over the current labels.
func TestTokenCacheStaysInSync(t *testing.T) {
	fx := newFixture(t)
	rng, model := newRand(t), map[uint64]Token{}
	var current, lagging TokenCache
	checkCache := func(c *TokenCache) {
		t.Helper()
		fx.must(c.Sync(fx.reader(), "jansen"))
		for f := range uint64(3000) {
			if spam, ham := c.Count(f); spam != model[f].Spam || ham != model[f].Ham {
				t.Fatalf("word %d: %d, %d; expected %+v", f, spam, ham, model[f])
			}
		}
	}
	messages, labels := make([][]uint64, 60), make([]string, 60)
	for i := range messages {
		messages[i] = []uint64{uint64(3000 + i)} // makes each message unique
		for range rng.IntN(100) {
			messages[i] = append(messages[i], rng.Uint64N(3000))
		}
	}
	for i := range 300 {
		m := rng.IntN(len(messages))
		label := [...]string{"spam", "ham"}[rng.IntN(2)]
		undo := rng.IntN(3) == 0
		if err := fx.train(messages[m], label == "spam", undo); (err != nil) != (undo && labels[m] != label) {
			t.Fatalf("%s, back %v, after %q: %v", label, undo, labels[m], err)
		} else if err == nil {
			labels[m] = label
			if undo {
				labels[m] = ""
			}
		}
		clear(model)
		for m, label := range labels {
			for _, f := range messages[m] {
				switch h := model[f]; label {
				case "spam":
					model[f] = Token{f, h.Spam + 1, h.Ham}
				case "ham":
					model[f] = Token{f, h.Spam, h.Ham + 1}
				}
			}
		}
		if checkCache(&current); i%40 == 0 {
			checkCache(&lagging)
		}
	}
	samples := 0
	for _, label := range labels {
		if label != "" {
			samples++
		}
	}
	if v, err := fx.reader().Vocabulary("jansen"); err != nil || v.Tokens != len(model)+samples {
		t.Error(v, err, len(model), samples)
	}
	fx.advance(singletonTTLDays * day)
	fx.prune(50)
	for f, h := range model {
		if h.Spam+h.Ham == 1 {
			delete(model, f)
		}
	}
	checkCache(&current)
	checkCache(&lagging)
}
