package filter

import (
	"context"
	"strings"

	"bsmtpd/filter/classifier"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// The classifier says how sure it is, around 0. On the scale of settings 0 is 5, where mail
// counts as unwanted unless somebody wants it otherwise, and 2, of which it is very sure, is 11.
const (
	neutralScore = 5.0
	spamScale    = 3.0
	hamScale     = 5.0
)

// classify asks the classifier, which knows what the provider and each customer have taught.
func (sc *messageScan) classify(context.Context) {
	if sc.hasScannerScore {
		return
	}
	byLogin := map[mail.Login]policy.Finding{}
	for i := range sc.rcpts {
		rcpt := &sc.rcpts[i]
		if rcpt.rules == nil {
			continue
		}
		f, ok := byLogin[rcpt.account.Login]
		if !ok {
			f = sc.classifyFor(rcpt.account.Login)
			byLogin[rcpt.account.Login] = f
		}
		sc.rcptFindings[i] = append(sc.rcptFindings[i], f)
	}
}

// classifyFor asks it for one customer.
func (sc *messageScan) classifyFor(login mail.Login) policy.Finding {
	v := classifier.Classify(&sc.view, trainingData{sc.filter.recorder, login})
	score := neutralScore + spamScale*v.Score
	if v.Score < 0 {
		score = neutralScore + hamScale*v.Score
	}
	return policy.Finding{Stage: "words", Score: score, Note: strings.Join(v.Reasons, ", ")}
}

// trainingData is what an account and the provider have taught, together.
type trainingData struct {
	recorder *Recorder
	login    mail.Login
}

var _ classifier.TokenStore = trainingData{}

// Counts implements classifier.TokenStore. What cannot be read counts as nothing: the base still judges.
func (t trainingData) Counts(features []uint64, counts []classifier.Count) {
	for _, login := range []mail.Login{"", t.login} {
		trained, err := t.recorder.TokenCounts(login, features)
		if err != nil {
			continue
		}
		for i, n := range trained {
			counts[i].Spam += n.Spam
			counts[i].Ham += n.Ham
		}
	}
}
