package api

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

const testFingerprint = "a fingerprint"

// fakeVotes keeps the latest vote of each login on testFingerprint.
type fakeVotes struct {
	latest   sync.Map // policy.Vote by mail.Login
	optedOut mail.Login
}

func (f *fakeVotes) CanVote(login mail.Login) bool { return login != f.optedOut }

func (f *fakeVotes) Vote(_ context.Context, v policy.Vote) error {
	if !f.CanVote(v.Login) || v.Fingerprint != testFingerprint {
		return mail.Fail(mail.Conflict, "the vote does not count")
	}
	f.latest.Store(v.Login, v)
	return nil
}

func (f *fakeVotes) VoteOf(login mail.Login, fingerprint string) (spam, found bool) {
	stored, found := f.latest.Load(login)
	v, _ := stored.(policy.Vote)
	return v.Spam, found && !v.Undo && fingerprint == testFingerprint
}

// recordMessage records one message in the history of several logins, and returns its ID.
func (fx *fixture) recordMessage(attempts ...history.Attempt) string {
	var id mail.ID
	fx.must(nil, fx.apply(func(txn *spool.Txn) error {
		id = txn.NewID()
		w := history.Writer{Tx: txn.Tx, Now: txn.Now, CommandID: id}
		for _, a := range attempts {
			fx.must(nil, w.RecordArrival(id, &a))
		}
		return nil
	}))
	return id.String()
}

func filteredAttempt(login mail.Login, verdict history.Verdict, cause policy.Cause) history.Attempt {
	to := []mail.Address{mail.Address(login + "@jansen.example")}
	return history.Attempt{Login: login, To: to, Verdict: verdict, Cause: cause.Record(), Fingerprint: testFingerprint}
}

// wantReports checks the current and the possible reports in each entry of a message that a client sees.
func (fx *fixture) wantReports(c *client.Client, id string, want ...string) {
	fx.t.Helper()
	h, err := c.MessageHistory(fx.ctx(), id)
	fx.must(nil, err)
	var got []string
	for _, row := range h.Rows {
		got = append(got, fmt.Sprintf("%s:%s%v", row.Account, row.Report, row.CanReport))
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		fx.t.Errorf("the reports are %q, want %q", got, want)
	}
}

func TestReportIsShownReplacedAndWithdrawn(t *testing.T) {
	fx := newSchoolFixture(t, "")
	id, owner := fx.recordMessage(filteredAttempt("jansen", history.Tag, policy.CauseSpam)), fx.sessionOf("account/jansen")
	fx.wantReports(owner, id, "jansen:[spam ham]")
	for _, step := range [][2]string{{wire.Spam, "spam[ham none]"}, {wire.Ham, "ham[spam none]"}, {wire.NoReport, "[spam ham]"}} {
		fx.must(owner.ReportHistory(fx.ctx(), id, wire.SpamReport{As: step[0]}))
		fx.wantReports(owner, id, "jansen:"+step[1])
	}
	_, err := fx.admin.ReportHistory(fx.ctx(), id, wire.SpamReport{As: wire.NoReport})
	wantKind(t, err, mail.NotFound, "filter votes list --account jansen")
	if _, text := fx.rawAdmin("GET", wire.Prefix+"/history/"+id, ""); strings.Contains(text, "fingerprint") {
		t.Errorf("the API shows the fingerprint: %s", text)
	}
	fx.votes.optedOut = "jansen"
	fx.wantReports(owner, id, "jansen:[]")
	wantKind(t, errOf(owner.ReportHistory(fx.ctx(), id, wire.SpamReport{As: wire.Spam})), mail.Conflict, "does not count")
}

func TestWhichEntriesCanBeReported(t *testing.T) {
	fx := newSchoolFixture(t, "")
	outbound := filteredAttempt("jansen", history.Tag, policy.CauseSpam)
	outbound.Outbound = true
	wordedAsSpam := filteredAttempt("jansen", history.Quarantine, policy.CauseScanner)
	wordedAsSpam.Reason = "spam score 12.0"
	program := history.Attempt{Login: "jansen", Verdict: history.Quarantine, Cause: policy.CauseFile.Record()}
	const never, noVerdict = mail.CodeNotReportable, mail.CodeNoSpamVerdict
	for name, c := range map[string]struct {
		attempt   history.Attempt
		spam, ham mail.Code
		reason    string
	}{
		"tagged":      {attempt: filteredAttempt("jansen", history.Tag, policy.CauseSpam)},
		"quarantined": {attempt: filteredAttempt("jansen", history.Quarantine, policy.CauseSpam)},
		"accepted":    {filteredAttempt("jansen", history.Accept, policy.CauseSpam), "", noVerdict, "tagged or quarantined"},
		"forged":      {attempt: filteredAttempt("jansen", history.Quarantine, policy.CauseForged)},
		"by scanner":  {wordedAsSpam, "", noVerdict, "tagged or quarantined"},
		"program":     {program, never, never, "attachment"},
		"outbound":    {outbound, never, never, "outbound"},
		"deferred":    {filteredAttempt("jansen", history.Defer, policy.CauseOverQuota), never, never, "deferred"},
		"unfiltered":  {history.Attempt{Login: "jansen"}, never, never, "no fingerprint"},
	} {
		id := fx.recordMessage(c.attempt)
		for label, want := range map[string]mail.Code{wire.Spam: c.spam, wire.Ham: c.ham} {
			fx.votes.latest.Clear()
			_, err := fx.admin.ReportHistory(fx.ctx(), id, wire.SpamReport{As: label})
			_, voted := fx.votes.VoteOf("jansen", testFingerprint)
			isExplained := err == nil || strings.Contains(err.Error(), c.reason)
			if mail.CodeOf(err) != want || voted != (want == "") || !isExplained {
				t.Errorf("%s as %s: %v, voted %v; want code %q", name, label, err, voted, want)
			}
		}
	}
}

func TestRescanChangesThePossibleReports(t *testing.T) {
	fx := newSchoolFixture(t, "")
	id := fx.recordMessage(filteredAttempt("jansen", history.Accept, ""))
	parsed, err := mail.ParseID(id)
	noError(t, err)
	rescan := func(verdict history.NoteKind) {
		noError(t, fx.apply(func(txn *spool.Txn) error {
			w := history.Writer{Tx: txn.Tx, Now: txn.Now, CommandID: txn.NewID()}
			return w.RecordEvent("jansen", parsed, history.Event{Kind: history.Rescanned, Text: "why", Note: history.Note{Kind: verdict}})
		}))
	}
	rescan(history.NoteSpam)
	fx.wantReports(fx.admin, id, "jansen:[spam ham]")
	fx.must(fx.admin.ReportHistory(fx.ctx(), id, wire.SpamReport{As: wire.Ham}))
	rescan(history.NoteVirus)
	fx.wantReports(fx.admin, id, "jansen:ham[none]")
}

func TestOnlyTheRecipientReportsAndSeesTheReport(t *testing.T) {
	fx := newSchoolFixture(t, "")
	spam := wire.SpamReport{As: wire.Spam}
	hers := filteredAttempt("ursula", history.Accept, "")
	owner, user := fx.sessionOf("account/jansen"), fx.sessionOf("account/ursula")

	private := fx.recordMessage(hers)
	wantKind(t, errOf(owner.ReportHistory(fx.ctx(), private, spam)), mail.NotFound, "another account or mailbox")
	wantKind(t, errOf(owner.ReportHistory(fx.ctx(), private, wire.SpamReport{As: wire.Spam, Account: "ursula"})), mail.NotFound, "")
	fx.must(user.ReportHistory(fx.ctx(), private, spam))
	fx.wantReports(user, private, "ursula:spam[none]")
	fx.wantReports(owner, private, "ursula:[]")

	shared := fx.recordMessage(filteredAttempt("jansen", history.Accept, ""), hers)
	wantKind(t, errOf(fx.admin.ReportHistory(fx.ctx(), shared, spam)), mail.Invalid, "jansen, ursula")
	fx.wantReports(fx.admin, shared, "jansen:[spam]", "ursula:spam[none]")
	fx.must(fx.admin.ReportHistory(fx.ctx(), shared, wire.SpamReport{As: wire.Spam, Account: "jansen"}))
	fx.wantReports(owner, shared, "jansen:spam[none]", "ursula:[]")

	fx.addUser("sam", "support")
	fx.wantReports(fx.logIn("sam", longPassword), shared, "jansen:[]", "ursula:[]")
}

func TestPartnerCannotReportMailboxMail(t *testing.T) {
	fx := newSchoolFixture(t, "")
	fx.addUser("dealer", "partner")
	fx.must(nil, fx.admin.SetPartner(fx.ctx(), "jansen", "dealer"))
	a := filteredAttempt("jansen", history.Accept, "")
	a.To = []mail.Address{"ursula@jansen.example"}
	_, err := fx.logIn("dealer", longPassword).For("jansen").ReportHistory(fx.ctx(), fx.recordMessage(a), wire.SpamReport{As: wire.Spam})
	wantKind(t, err, mail.NotFound, "")
}

// localForwarding forwards released mail to a user mailbox of jansen, and to another customer.
type localForwarding struct{ fakeForwarding }

func (localForwarding) ReleaseTargets(*spool.Message, *spool.Recipient, spool.Copy, policy.Message) (
	[]spool.Target, []spool.Copy, history.Forward, error) {
	return []spool.Target{
		{Queue: "mailbox/ursula", To: []mail.Recipient{{Address: "ursula@jansen.example"}}},
		{Queue: "account/piet", To: []mail.Recipient{{Address: "piet@piet.example"}}},
	}, make([]spool.Copy, 2), history.Forward{}, nil
}

func TestReleasedCopiesKeepTheFingerprintWithinTheCustomer(t *testing.T) {
	fx := newSchoolFixture(t, "")
	fx.setDeps(func(d *Deps) { d.Forwarding = localForwarding{} })
	fx.addAccount("piet")
	id := fx.fillMailbox("jansen", "info@jansen.example")
	fx.must(fx.admin.ActOnQuarantine(fx.ctx(), wire.Action{Action: "release", IDs: []string{id}}, nil))
	if own, other := fx.released.FingerprintOf(0), fx.released.FingerprintOf(1); own != testFingerprint || other != "" {
		t.Errorf("the customer's copy has %q, and the other %q", own, other)
	}
}
