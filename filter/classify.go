package filter

import (
	"context"
	"strings"

	"bsmtpd/filter/classifier"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// These constants map the classifier's score, which is centered on 0, to the scale of the filter settings. 0 maps
// to 5, the default spam threshold, and 2 (near certainty) maps to 11.
const (
	neutralScore = 5.0
	spamScale    = 3.0
	hamScale     = 5.0
)

// classify scores the message with the built-in classifier, once per account.
func (sc *messageScan) classify(context.Context) {
	byLogin := map[mail.Login]policy.Finding{}
	for i := range sc.rcpts {
		rcpt := &sc.rcpts[i]
		if rcpt.rules == nil {
			continue
		}
		f, ok := byLogin[rcpt.account.Login]
		if !ok {
			f = sc.classifyWith(sc.filter.recorder.trainingOf("", rcpt.account.Login))
			f.Score = sc.scannerScore.classifierShare(f.Score)
			byLogin[rcpt.account.Login] = f
		}
		sc.rcptFindings[i] = append(sc.rcptFindings[i], f)
	}
}

// classifyWith scores the message using the given training data, which may be nil.
func (sc *messageScan) classifyWith(training classifier.TokenStore) policy.Finding {
	c, ok := sc.filter.classifiers.Get().(*classifier.Classifier)
	if !ok {
		c = new(classifier.Classifier)
	}
	defer sc.filter.classifiers.Put(c)
	var v classifier.Result
	if sc.needsFingerprint() {
		v, sc.fingerprint = c.ClassifyWithFingerprint(&sc.view, training)
	} else {
		v = c.Classify(&sc.view, sc.report, training)
	}
	score := neutralScore + spamScale*v.Score
	if v.Score < 0 {
		score = neutralScore + hamScale*v.Score
	}
	return policy.Finding{Stage: "words", Score: score, Note: strings.Join(v.Reasons, ", "), Abstained: v.Abstained}
}
