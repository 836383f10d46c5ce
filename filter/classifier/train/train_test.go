package main

import (
	"os"
	"testing"

	"bsmtpd/filter/classifier"
	"bsmtpd/test/external"
	"bsmtpd/test/tier"
)

// TestBaseModelIsUpToDate fails if feature extraction has changed and the model has not been retrained.
func TestBaseModelIsUpToDate(t *testing.T) {
	tier.NoRace(t)
	msgs, err := loadCorpus([]string{external.Path(t, "corpus/judged/teach.tar.gz")})
	if err != nil {
		t.Fatal(err)
	}
	want, err := os.ReadFile("../base.model")
	if err != nil {
		t.Fatal(err)
	}
	if classifier.EncodeModel(train(msgs)) != string(want) {
		t.Error("base.model is of another version; run go run ./filter/classifier/train ../shared/corpus/judged/teach.tar.gz")
	}
}
