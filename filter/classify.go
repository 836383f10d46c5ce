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
	undecided  = 5.0
	perAgainst = 3.0
	perFor     = 5.0
)

// words asks the classifier, which knows what the provider and each customer have taught.
func (l *look) words(context.Context) {
	if l.scored {
		return
	}
	judged := map[mail.Login]policy.Finding{}
	for i := range l.to {
		who := &l.to[i]
		if who.rules == nil {
			continue
		}
		f, known := judged[who.account.Login]
		if !known {
			f = l.judge(who.account.Login)
			judged[who.account.Login] = f
		}
		l.own[i] = append(l.own[i], f)
	}
}

// judge asks it for one customer.
func (l *look) judge(login mail.Login) policy.Finding {
	v := classifier.Judge(&l.view, taught{l.f.notes, login})
	score := undecided + perAgainst*v.Score
	if v.Score < 0 {
		score = undecided + perFor*v.Score
	}
	return policy.Finding{Stage: "words", Score: score, Note: strings.Join(v.Reasons, ", ")}
}

// taught is what an account and the provider have taught, together.
type taught struct {
	notes *Notebook
	login mail.Login
}

var _ classifier.Taught = taught{}

// Counts implements classifier.Taught. What cannot be read counts as nothing: the base still judges.
func (t taught) Counts(marks []uint64, counts []classifier.Count) {
	for _, login := range []mail.Login{"", t.login} {
		tallies, err := t.notes.Tallies(login, marks)
		if err != nil {
			continue
		}
		for i, n := range tallies {
			counts[i].Spam += n.Spam
			counts[i].Ham += n.Ham
		}
	}
}
