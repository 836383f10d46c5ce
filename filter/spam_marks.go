package filter

import (
	"slices"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// spamMarks are the parameters of the summary header that change how spam is treated in the queue.
type spamMarks struct {
	junk, forged bool
	base         policy.ScoreBase
}

// spamMarks returns the marks of each recipient's copy.
func (sc *messageScan) spamMarks(outcomes []policy.Outcome) []spamMarks {
	marks := make([]spamMarks, len(sc.rcpts))
	for i := range sc.rcpts {
		switch rules := sc.rcpts[i].rules; {
		case rules == nil:
		case outcomes[i].Verdict == policy.Accept:
			marks[i].base = sc.scoreBase(i)
		case outcomes[i].Verdict == policy.Tag:
			marks[i].junk = rules.Junk
			marks[i].forged = sc.hasForgedSender && rules.Decide(withoutDMARC(sc.findingsFor(i))).Verdict >= policy.Tag
		}
	}
	if len(marks) > 1 && slices.ContainsFunc(marks, func(m spamMarks) bool { return m != spamMarks{} }) {
		sc.keepSharedMarks(marks)
	}
	return marks
}

// keepSharedMarks clears each mark that another recipient in the same account or mailbox lacks, because they share
// their headers. That includes a quarantined recipient, whose copy may join the others when it is released.
func (sc *messageScan) keepSharedMarks(marks []spamMarks) {
	inInbox := map[mail.Login]bool{}
	bounces := map[mail.Login]bool{}
	allowlists := map[mail.Login]bool{}
	for i := range sc.rcpts {
		isAllowlisted := slices.ContainsFunc(sc.rcptFindings[i], func(f policy.Finding) bool { return f.Class == policy.Allowed })
		for _, login := range sc.rcpts[i].holders() {
			inInbox[login] = inInbox[login] || !marks[i].junk
			bounces[login] = bounces[login] || !marks[i].forged
			allowlists[login] = allowlists[login] || isAllowlisted
		}
	}
	for i := range sc.rcpts {
		for _, login := range sc.rcpts[i].holders() {
			marks[i].junk = marks[i].junk && !inInbox[login]
			marks[i].forged = marks[i].forged && !bounces[login]
			if allowlists[login] {
				marks[i].base = policy.ScoreBase{}
			}
		}
	}
}

// holders returns the account and user mailboxes that may store the recipient's copy. There is at least one.
func (r *recipient) holders() []mail.Login {
	if r.forward != nil {
		return r.forward.Holders
	}
	return []mail.Login{r.holder.Login}
}
