package main

import (
	"os"
	"slices"
	"strings"
	"testing"

	"bsmtpd/filter/classifier"
	"bsmtpd/test/tier"
)

// TestBaseModelIsUpToDate fails if the examples or feature extraction have changed and the model has not been rebuilt.
func TestBaseModelIsUpToDate(t *testing.T) {
	tier.NoRace(t)
	examples, err := loadExamples()
	if err != nil {
		t.Fatal(err)
	}
	model, _ := os.ReadFile("../base.model")
	if sum, err := os.ReadFile("../base.sum"); string(sum) != checksum(model, examples) {
		t.Errorf("base.model is outdated (%v); rebuild it as described in base.md", err)
	}
}

func TestTrainSeparatesClassesReproducibly(t *testing.T) {
	var msgs []*message
	for i := range 40 {
		body := []string{"the minutes of our meeting and the agenda for the workshop", "the jackpot of our casino and the bonus for the winner"}[i%2]
		msgs = append(msgs, newCollected("test", withNeutralHeader(i, "Hello", body), i%2 == 1, 1))
	}
	foreign := strings.Repeat("wygrana kasyno premia ", 10)
	for i := range 10 {
		msgs = append(msgs, newCollected("test", withNeutralHeader(100+i, "Hello", foreign), true, 1))
	}
	weights := train(msgs)
	if !slices.Equal(weights, train(msgs)) {
		t.Error("two runs yield different weights")
	}
	model := classifier.ParseModel(classifier.EncodeModel(weights))
	score := func(m *message) float64 { return model.Classify(&m.summary, nil).Score }
	if ham, spam := score(msgs[0]), score(msgs[1]); ham >= 0 || spam <= 0 {
		t.Errorf("ham scores %.2f and spam %.2f", ham, spam)
	}
	if s := score(msgs[len(msgs)-1]); s >= 0 {
		t.Errorf("a language that occurs only in spam scores %.2f", s)
	}
}
