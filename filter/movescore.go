package filter

import (
	"context"

	"bsmtpd/filter/classifier"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// The stage and the signal for the points that result from the recipient's moves into and out of Junk.
const (
	movesStage  = "moves"
	movesSignal = "mailbox training"
)

// mailboxTraining returns the training data of a mailbox, or nil if it has none.
func (rec *Recorder) mailboxTraining(login mail.Login) *tokenEntry {
	e, err := rec.loadTokens(login)
	if e == nil || err != nil {
		return nil
	}
	if total, _ := learned.MailboxTokens([]uint64{classifier.TotalToken}); e.count(total[0]) == (classifier.Count{}) {
		return nil
	}
	return e
}

// scoreMoves adds a finding for each recipient whose mailbox has training data. The finding is separate from the
// classifier's, so that it can be left out of all that affects other people.
func (sc *messageScan) scoreMoves(context.Context) {
	var fingerprint classifier.Fingerprint
	for i := range sc.rcpts {
		rcpt := &sc.rcpts[i]
		if rcpt.rules == nil || rcpt.mailbox == "" {
			continue
		}
		training := sc.filter.recorder.mailboxTraining(rcpt.mailbox)
		if training == nil {
			continue
		}
		if fingerprint.Tokens == nil {
			fingerprint = classifier.NewFingerprint(&sc.view)
		}
		features, marker := learned.MailboxTokens(fingerprint.Tokens)
		exact := training.count(marker)
		if exact == (classifier.Count{}) && (sc.isReport() || sc.client.From.IsNull()) {
			continue // backscatter and real bounces have the same wording
		}
		counts := make([]classifier.Count, len(features))
		training.addCounts(features, counts)
		score := fingerprint.Score(counts, sc.verifiedAuthor != "")
		points := spamScale*max(score, 0) + hamScale*min(score, 0)
		findings := sc.findingsFor(i)
		for _, f := range findings {
			if f.Stage == "words" && exact.Ham > 0 {
				points = min(points, -f.Score, 0)
			}
		}
		if exact.Spam > 0 { // even if the text is short or the author is a correspondent
			points = max(points, rcpt.rules.SpamScore+1-totalScore(findings))
		}
		if points != 0 {
			sc.rcptFindings[i] = append(sc.rcptFindings[i], policy.Finding{Stage: movesStage, Score: points, Note: movesSignal})
		}
	}
}
