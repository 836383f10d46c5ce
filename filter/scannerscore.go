package filter

import (
	"strings"

	"bsmtpd/filter/policy"
	"bsmtpd/filter/scanner"
)

// Constants for combining Rspamd's score with the classifier's, on the filter's scale. doc/design/filter.md gives the
// reasons.
const (
	// rejectScore is the filter score that corresponds to a scanner's own reject threshold.
	rejectScore = 12.5

	// supportWeight applies to Rspamd's points when they are added to the classifier's, because both read the same text.
	supportWeight = 0.5

	// maxFormatScore limits the points for a message's format, so that they alone cannot overrule the classifier.
	maxFormatScore = 2.5

	// scannerAllowScore outweighs all other points of a message that a scanner's configuration allowlists. Unlike
	// policy.Allowed, it leaves the spoofing and DMARC checks in force, because such a rule may match a forged sender.
	scannerAllowScore = -100
)

// scannerScore is Rspamd's contribution to the spam score. The total for the content is the classifier's score plus
// support, but at least floor. The zero value contributes nothing.
type scannerScore struct {
	support float64 // points for evidence that only Rspamd has
	floor   float64 // Rspamd's own score if that makes the message spam, and otherwise 0
}

// newScannerScore converts a scanner's score. domainListed reports that the filter has already counted a domain listing.
func newScannerScore(r *scanner.Result, domainListed bool) (s scannerScore) {
	scale := func(points float64) float64 { return points * rejectScore / max(r.Threshold, 1) }
	points := r.Score - r.Overlap.Sender
	if r.Score < r.Threshold && points >= r.Threshold { // outbound mail would be rejected, although Rspamd accepts it
		points = r.Score
	}
	if domainListed && scale(points) < rejectScore {
		points -= r.Overlap.DomainLists
	}
	total, format := scale(points), scale(r.Overlap.Format)
	independent := total - format
	s.support = min(independent, independent*supportWeight) // points in the message's favor count in full
	if total < rejectScore {
		total = independent + min(format, maxFormatScore)
	}
	if total >= neutralScore {
		s.floor = total
	}
	return s
}

// classifierShare returns the points that the classifier's score adds to the scanner's finding.
func (s scannerScore) classifierShare(score float64) float64 {
	if s.floor == 0 {
		return score
	}
	return max(score+s.support-s.floor, 0)
}

// addScannerScore adds the finding for a scanner's spam score. The classify stage adds the rest of the total.
func (sc *messageScan) addScannerScore(r *scanner.Result) {
	sc.scannerScore = newScannerScore(r, sc.domainListed)
	points := sc.scannerScore.support
	if sc.scannerScore.floor > 0 {
		points = sc.scannerScore.floor
	}
	sc.addFinding(policy.Finding{Stage: r.Scanner, Score: points, Note: strings.TrimSuffix(r.Scanner+": "+formatReasons(r), ": ")})
}
