package main

import (
	"os"
	"testing"

	"bsmtpd/filter/classifier"
	"bsmtpd/test/external"
	"bsmtpd/test/tier"
)

// TestTheBaseIsWhatThisCommandMakes fails when somebody changes what is looked at in a message,
// and does not teach again.
func TestTheBaseIsWhatThisCommandMakes(t *testing.T) {
	tier.NoRace(t)
	all, err := gather([]string{external.Path(t, "corpus/judged/teach.tar.gz")})
	if err != nil {
		t.Fatal(err)
	}
	want, err := os.ReadFile("../base.model")
	if err != nil {
		t.Fatal(err)
	}
	if classifier.EncodeModel(learn(all)) != string(want) {
		t.Error("base.model is of another version; run go run ./filter/classifier/train ../shared/corpus/judged/teach.tar.gz")
	}
}
