package filter

import (
	"slices"
	"strings"

	"bsmtpd/account/ownership"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/sender"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
)

// A message counts toward its domain's reputation if its content scores at most clearHamScore or at least
// clearSpamScore.
const (
	clearHamScore  = 2.0
	clearSpamScore = 6.0
)

// maxPersonalRecipients is the number of recipients above which a message is a mailing, and makes no correspondents.
const maxPersonalRecipients = 50

// reputationDomain returns the domain whose reputation an author's mail counts toward. It is empty if there is no
// author, or if unrelated people share the domain.
func (f *Filter) reputationDomain(author mail.Address) mail.Domain {
	d := author.Domain()
	org := sender.Organization(d)
	if d == "" || sender.IsShared(org) || ownership.AlignedWithAny(d, f.deps.Directory.ProviderDomains) {
		return ""
	}
	return org
}

// learnReputation votes on the authenticated author's domain, once for each account. Only the content decides, so
// that a reputation does not reinforce itself.
func (sc *messageScan) learnReputation(outcomes []policy.Outcome) {
	domain := sc.filter.reputationDomain(sc.verifiedAuthor)
	if domain == "" || sc.client.From.IsNull() || // a bounce quotes another sender's content
		slices.ContainsFunc(sc.findings, func(f policy.Finding) bool { return f.Stage == gtubeStage }) || // a test
		slices.ContainsFunc(outcomes, func(o policy.Outcome) bool { return o.Verdict == policy.Defer }) { // it will be sent again
		return
	}
	voted := map[mail.Login]bool{}
	for i := range sc.rcpts {
		rcpt := &sc.rcpts[i]
		if rcpt.rules == nil || rcpt.addr.IsOffice() || voted[rcpt.account.Login] || sc.mayBeReplayed(rcpt) {
			continue
		}
		voted[rcpt.account.Login] = true
		score, abstained := 0.0, false // a low score in an unknown language does not show that a message is wanted
		verdict := outcomes[i].Verdict
		findings, hadTagOnly := withoutTagOnly(sc.findingsFor(i))
		if hadTagOnly {
			verdict = rcpt.rules.Decide(findings).Verdict
		}
		for _, f := range findings {
			if f.Class == policy.Scored && f.Stage != sender.Stage && f.Score != scannerAllowScore {
				score += f.Score
				abstained = abstained || f.Abstained
			}
		}
		vote := learned.Vote{Domain: domain, Login: rcpt.account.Login, Created: rcpt.account.Created}
		switch {
		case score >= clearSpamScore:
			vote.Kind = learned.SeenSpam
		case score <= clearHamScore && !abstained && verdict == policy.Accept:
			vote.Kind = learned.SeenHam
		default:
			continue
		}
		if sc.mayCount(vote) {
			sc.filter.senders.vote(vote)
		}
	}
}

// mayCount reports whether a vote would change the reputation as it was when the message was scored. Most votes do not,
// because only a few of an account's votes count each day.
func (sc *messageScan) mayCount(v learned.Vote) bool {
	if sc.reputation == nil {
		return true
	}
	_, counts := sc.reputation.With(v, sc.filter.deps.Now())
	return counts
}

// mayBeReplayed reports whether somebody else may have sent the author's message to this recipient. A DKIM signature
// stays valid wherever a copy is sent (RFC 6376 section 8.6), but it covers the To header.
func (sc *messageScan) mayBeReplayed(rcpt *recipient) bool {
	if sc.auth.DMARC.Authors[0].SPF {
		return false
	}
	h := sc.view.Header
	addressed := len(h.All("To")) == 1 && slices.ContainsFunc(h.Addresses("To"), func(a mimeparse.Address) bool { return a.Domain() == string(rcpt.addr.Domain()) })
	return !addressed
}

// learnCorrespondents records the recipients of a message that a user of a filtered account has written. Mail whose
// author is not in the account was only passed on by the customer's server.
func (sc *messageScan) learnCorrespondents(login mail.Login, to []mail.Address) {
	author := mimeparse.SoleAddress(sc.authors())
	if author == "" || len(to) > maxPersonalRecipients || !sender.IsPersonal(sc.view.Header, sc.client.From) {
		return
	}
	account, err := sc.filter.deps.Directory.Account(login)
	if err != nil || account == nil || !account.Filtered {
		return
	}
	if owner, _, err := sc.owners().Owner(login, author); err != nil || owner != ownership.Own {
		return
	}
	for _, a := range to {
		if !strings.EqualFold(string(a), string(author)) { // the copy for an emergency inbox is no correspondence
			sc.filter.senders.addCorrespondent(account.Customer(), a)
		}
	}
}

// trainSender applies a training sample to the reputation of its author's domain. Reporting spam also ends the
// author's status as a correspondent. h is the header of the message.
func (f *Filter) trainSender(sample policy.TrainRequest, h mimeparse.Header) {
	author := mimeparse.SoleAddress(h.Addresses("From"))
	if sample.FilterHeaders != "" {
		h = slices.Concat(mimeparse.Open(strings.NewReader(sample.FilterHeaders+"\r\n"), mimeparse.Primary).Header, h)
	}
	if author == "" || !sender.WasAuthenticated(f.ownAuthResults(h), author.Domain()) {
		return
	}
	var kind learned.VoteKind
	switch {
	case sample.Undo && sample.Spam:
		kind = learned.UndoSpam
	case sample.Undo:
		kind = learned.UndoHam
	case sample.Spam:
		kind = learned.TrainedSpam
	default:
		kind = learned.TrainedHam
	}
	if kind == learned.TrainedSpam && sample.Login != "" {
		f.senders.forgetCorrespondent(sample.Login, author)
	}
	vote := learned.Vote{Domain: f.reputationDomain(author), Login: sample.Login, Kind: kind}
	if sample.Login != "" {
		account, err := f.deps.Directory.Account(sample.Login)
		if err != nil || account == nil {
			return
		}
		vote.Created = account.Created
	}
	if vote.Domain != "" {
		f.senders.vote(vote)
	}
}

// ownAuthResults returns the Authentication-Results value that the filter added to a message, or "" if there is none.
// That header follows a genuine summary header; see buildHeaders.
func (f *Filter) ownAuthResults(h mimeparse.Header) string {
	keys, err := f.deps.Policy.Keys()
	if err != nil {
		return ""
	}
	if s, status := policy.VerifySummary(h.Get(policy.SummaryHeader), keys, policy.IdentityOf(h.Get)); status != policy.Genuine || s.Unfiltered {
		return ""
	}
	belowSummary := false
	for _, field := range h {
		switch {
		case strings.EqualFold(field.Name, policy.SummaryHeader):
			belowSummary = true
		case belowSummary && strings.EqualFold(field.Name, "Received"):
			return ""
		case belowSummary && strings.EqualFold(field.Name, "Authentication-Results"):
			return field.Value
		}
	}
	return ""
}
