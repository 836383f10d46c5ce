package filter

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"

	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/scanner"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
)

// This file checks a queued message again. Package filter/rescan decides when, and applies the results.

// rescanStages are the data stages that a rescan for spam repeats, in order. The points of all other stages are kept
// from the first verdict, as one finding. A stage can use the parsed message, the envelope sender, the recipients and
// messageScan.verifiedAuthor, but nothing else about the client or about authentication.
var rescanStages = []struct {
	name string
	run  func(*messageScan, context.Context)
}{
	{"words", (*messageScan).classify},
	{votesStage, (*messageScan).scoreVotes},
	{"lists", (*messageScan).checkAuthorAllowlist},
}

// SpamNews returns a value that changes whenever a rescan of an account's mail may give another result. With an empty
// login, it covers only what affects all accounts. That value is polled every second; a command that changes only one
// account's value must emit spool.EffectTraining.
func (f *Filter) SpamNews(login mail.Login) (policy.SpamNews, error) {
	provider, err := f.deps.Learned.Vocabulary("")
	news := policy.SpamNews{ProviderTraining: provider.Seq}
	news.Campaigns, news.AccountVotes = f.voteNews(login)
	if err != nil || login == "" {
		return news, err
	}
	account, err := f.deps.Learned.Vocabulary(login)
	news.AccountTraining = account.Seq
	return news, err
}

// baseSignal is the name of the signal for policy.ScoreBase.Points.
const baseSignal = "signals on arrival"

// scoreBase returns what a rescan needs of the findings for recipient i.
func (sc *messageScan) scoreBase(i int) policy.ScoreBase {
	base := policy.ScoreBase{IsSet: true, AuthorVerified: sc.verifiedAuthor != ""}
	for _, findings := range [][]policy.Finding{sc.findings, sc.rcptFindings[i]} {
		for j := range findings {
			switch f := &findings[j]; {
			case f.Class == policy.Allowed, f.Score == scannerAllowScore:
				return policy.ScoreBase{}
			case f.Class == policy.Scored && !isRescanStage(f.Stage):
				base.Points += f.Score
			}
		}
	}
	if s := sc.scannerScore; s.floor != 0 { // the floor alone has not made it spam, so only the sum can
		base.Points += s.support - s.floor
	}
	return base
}

func isRescanStage(name string) bool {
	for _, stage := range rescanStages {
		if stage.name == name {
			return true
		}
	}
	return false
}

// RescanSpam scores a message in a push queue again. Whatever the account's settings are, it can only add a tag, or
// remove the tag of an earlier rescan.
func (f *Filter) RescanSpam(ctx context.Context, m *spool.Message) (change spool.ChangeVerdict, err error) {
	defer f.recoverRescan(&err)
	change.Item = spool.Item{Queue: m.Queue, ID: m.ID}
	if !policy.MayRescanSpam(m) {
		return change, nil
	}
	tx, err := f.beginRescan(m)
	if err != nil || !tx.hasFilteredRecipient() {
		return change, err
	}
	body := storedBody{spool: f.deps.Spool, id: m.Body}
	defer body.close()
	sc := &messageScan{Transaction: tx, msg: policy.Message{Open: body.reader, Size: m.BodySize()}}
	first, _, _, _ := policy.CutSummary(m.PrependHeaders)
	if sc.repeatStages(ctx, first.Base); sc.err != nil {
		return change, sc.err
	}
	decision, rules := sc.rescanDecision()
	change.Score = int64(math.Round(decision.Score * 100))
	switch isSpam := decision.Verdict == policy.Tag; {
	case isSpam == m.IsTaggedByRescan():
	case isSpam:
		change.Verdict = spool.FoundSpam
		change.Reason = decision.Reason
		change.PrependHeaders, change.SkipBytes, err = sc.taggedHeaders(m, decision, rules)
	default:
		change.Verdict = spool.FoundNotSpam
	}
	return change, err
}

// beginRescan returns a transaction with the filtered recipients of a queued message.
func (f *Filter) beginRescan(m *spool.Message) (*Transaction, error) {
	tx := f.Begin(policy.Client{From: m.From})
	for _, to := range m.To {
		d, err := f.deps.Directory.Lookup(to.Address)
		if err != nil {
			return nil, err
		}
		if d.Account == nil || d.Account.Login != m.Queue.Login() {
			continue
		}
		rcpt, err := tx.newRecipient(to.Address, d)
		if err != nil {
			return nil, err
		}
		if rcpt.rules != nil {
			tx.rcpts = append(tx.rcpts, rcpt)
		}
	}
	return tx, nil
}

// repeatStages parses the message and runs rescanStages on top of the first verdict.
func (sc *messageScan) repeatStages(ctx context.Context, base policy.ScoreBase) {
	sc.rcptFindings = make([][]policy.Finding, len(sc.rcpts))
	sc.addFinding(policy.Finding{Score: base.Points, Note: baseSignal})
	if sc.parse(ctx); sc.err != nil {
		return
	}
	if base.AuthorVerified {
		sc.verifiedAuthor = mimeparse.SoleAddress(sc.authors())
	}
	for _, stage := range rescanStages {
		if stage.run(sc, ctx); sc.err != nil {
			return
		}
	}
}

// checkAuthorAllowlist applies the allowlist entries for the authenticated author, which may be newer than the message.
func (sc *messageScan) checkAuthorAllowlist(ctx context.Context) {
	if sc.verifiedAuthor == "" {
		return
	}
	for i, rcpt := range sc.rcpts {
		q := sc.listQuery(rcpt.domain, []mail.Domain{sc.verifiedAuthor.Domain()})
		q.Authors = []lists.Author{{Address: sc.verifiedAuthor, Authenticated: true}}
		result, err := sc.queryLists(ctx, rcpt.account.Login, q)
		if err != nil {
			sc.err = err
			return
		}
		if result.Allowed() {
			sc.rcptFindings[i] = append(sc.rcptFindings[i], policy.Finding{Stage: "lists", Class: policy.Allowed})
		}
	}
}

// rescanDecision returns the verdict Tag and the rules of the first recipient for whom the message is spam. If there is
// none, the verdict is Accept.
func (sc *messageScan) rescanDecision() (d policy.Decision, rules *policy.Rules) {
	for i := range sc.rcpts {
		rules = sc.rcpts[i].rules
		tagOnly := *rules
		tagOnly.Spam = min(rules.Spam, policy.Tag)
		tagOnly.Certain = tagOnly.Spam
		if d = tagOnly.Decide(sc.findingsFor(i)); d.Verdict == policy.Tag {
			break
		}
	}
	return d, rules
}

// taggedHeaders returns the values of spool.Rescan that make m look as if it had been tagged on arrival.
func (sc *messageScan) taggedHeaders(m *spool.Message, d policy.Decision, rules *policy.Rules) (headers string, skip int64, err error) {
	key, err := sc.filter.signingKey()
	if err != nil {
		return "", 0, err
	}
	if key == nil {
		return "", 0, errors.New("there is no key to sign the " + policy.SummaryHeader + " header")
	}
	first, before, after, _ := policy.CutSummary(m.PrependHeaders)
	summary := policy.Summary{Verdict: policy.Tag, Score: d.Score, Reason: d.Reason, Cause: d.Cause, Junk: rules.Junk,
		Node: sc.filter.deps.Node, At: sc.filter.deps.Now(), Domain: first.Domain}
	tagged := *m
	tagged.PrependHeaders = before + summary.Header(*key, policy.IdentityOf(sc.view.Header.Get)) + policy.SpamFlag + after
	if rules.SubjectPrefix == "" {
		return tagged.PrependHeaders, tagged.SkipBytes, nil
	}
	r, err := sc.filter.deps.Spool.Open(&tagged)
	if err != nil {
		return "", 0, err
	}
	defer r.Close()
	head, replaced, _ := tagSubject(r, rules.SubjectPrefix, spool.MaxPrependBytes)
	inHeaders := min(replaced, int64(len(tagged.PrependHeaders)))
	headers = tagged.PrependHeaders[inHeaders:] + head // a head that replaces nothing is a new Subject field
	if replaced > 0 {
		headers = head + tagged.PrependHeaders[inHeaders:]
	}
	skip = tagged.SkipBytes + replaced - inHeaders
	if len(headers) > spool.MaxPrependBytes || skip > int64(len(headers)) { // the spool would reject it
		return tagged.PrependHeaders, tagged.SkipBytes, nil
	}
	return headers, skip, nil
}

// VirusSignatures returns a text that changes when clamd loads new signatures, or "" if there is no clamd.
func (f *Filter) VirusSignatures(ctx context.Context) (string, error) {
	return f.scanners.ClamdVersion(ctx)
}

// RescanVirus submits a message in a push queue to clamd, if there is one. A message that is too large for clamd is
// unchanged. So is a message whose virus an operator has released. One that is held for a virus can be found clean.
func (f *Filter) RescanVirus(ctx context.Context, m *spool.Message) (change spool.ChangeVerdict, err error) {
	defer f.recoverRescan(&err)
	change.Item = spool.Item{Queue: m.Queue, ID: m.ID}
	clamd := f.scanners.Clamd()
	first, _, _, _ := policy.CutSummary(m.PrependHeaders)
	if clamd == nil || first.Category == policy.CategoryVirus {
		return change, nil
	}
	tx, err := f.beginRescan(m)
	if err != nil || !tx.hasFilteredRecipient() {
		return change, err
	}
	body := storedBody{spool: f.deps.Spool, id: m.Body}
	defer body.close()
	switch r := clamd.Scan(ctx, &scanner.Envelope{}, scanner.Message{Open: body.reader, Size: m.BodySize()}); {
	case r.Failure == scanner.TooLarge:
	case r.Failure != "":
		return change, fmt.Errorf("not scanned by %s: %s", r.Scanner, r.FailureText)
	case r.Virus != "" && r.Virus != m.Rescanned().ReleasedVirus:
		change.Verdict = spool.FoundVirus
		change.Virus = r.Virus
	case r.Virus == "" && m.Hold.IsForVirus():
		change.Verdict = spool.FoundClean
	}
	return change, nil
}

// recoverRescan turns a panic into an error, so that a message that triggers a bug stays as it is. It must be deferred.
func (f *Filter) recoverRescan(err *error) {
	if p := recover(); p != nil {
		f.logPanic("rescan", p)
		*err = errors.New("internal filter error")
	}
}

// storedBody lets the stages read a stored body several times.
type storedBody struct {
	spool  spool.Reader
	id     spool.BodyID
	opened []io.Closer
}

// reader returns the body from its start, or a reader that fails.
func (b *storedBody) reader() io.Reader {
	r, err := b.spool.OpenBody(b.id)
	if err != nil {
		return errReader{err}
	}
	b.opened = append(b.opened, r)
	return r
}

func (b *storedBody) close() {
	for _, r := range b.opened {
		r.Close()
	}
}
