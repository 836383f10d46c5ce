package filter

import (
	"math"
	"testing"

	"bsmtpd/filter/policy"
	"bsmtpd/filter/scanner"
)

func TestRspamdIsCombinedWithClassifier(t *testing.T) {
	for _, c := range []struct {
		name               string
		classifier, rspamd float64
		overlap            scanner.Overlap
		domainListed       bool
		want               float64
	}{
		{"an untrained Rspamd does not excuse spam", 8, 0, scanner.Overlap{}, false, 8},
		{"a bad format does not condemn wanted mail", 1, 11, scanner.Overlap{Format: 11}, false, 1},
		{"the sender does not count twice", 1, 16, scanner.Overlap{Sender: 8, Format: 8}, false, 1},
		{"independent evidence adds up", 3, 4.8, scanner.Overlap{}, false, 5},
		{"Rspamd overrules the classifier", -8, 7.2, scanner.Overlap{Format: 2.4}, false, 6},
		{"both find spam", 8, 7.2, scanner.Overlap{}, false, 11},
		{"Rspamd rejects", -8, 15, scanner.Overlap{Format: 15}, false, 12.5},
		{"leaving out the sender causes no rejection", 1, 14.5, scanner.Overlap{Sender: -1, Format: 15.5}, false, 1 - 12.5/15},
		{"Rspamd favors the message", 6, -3.6, scanner.Overlap{}, false, 3},
		{"only Rspamd has a domain listing", 1, 7.2, scanner.Overlap{DomainLists: 7.2}, false, 6},
		{"a domain listing does not count twice", 1, 7.2, scanner.Overlap{DomainLists: 7.2}, true, 1},
	} {
		sc := &messageScan{domainListed: c.domainListed}
		sc.addScanResult(&scanner.Result{Scanner: "rspamd", Scored: true, Score: c.rspamd, Threshold: 15, Overlap: c.overlap})
		if got := sc.findings[0].Score + sc.scannerScore.classifierShare(c.classifier); math.Abs(got-c.want) > 0.001 {
			t.Errorf("%s: the score is %v, want %v", c.name, got, c.want)
		}
	}
}

// A rescan has no Rspamd result, so the stored base must account for how its points combine with the classifier's.
func TestARescanScoresLikeNewMailWithRspamd(t *testing.T) {
	const firstScore, trainedScore = -8, 11
	for _, rspamd := range []float64{-3.6, 4.8, 7.2} {
		sc := &messageScan{}
		sc.addScanResult(&scanner.Result{Scanner: "rspamd", Scored: true, Score: rspamd, Threshold: 15})
		sc.rcptFindings = [][]policy.Finding{{{Stage: "words", Score: sc.scannerScore.classifierShare(firstScore)}}}
		want := sc.findings[0].Score + sc.scannerScore.classifierShare(trainedScore)
		if got := sc.scoreBase(0).Points + trainedScore; math.Abs(got-want) > 0.001 {
			t.Errorf("with %v Rspamd points, the score is %v, want %v", rspamd, got, want)
		}
	}
}
