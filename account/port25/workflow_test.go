package port25

import (
	"slices"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

const replyAddress = "case-0123@provider.example"

func mailReply(digest uint64) AddMailReply {
	return AddMailReply{To: "CASE-0123@provider.example", Text: "fixed", Digest: digest, Testable: true}
}

// newCaseFixture returns a fixture in which address 1 is an open relay and case 1 has a reply address.
func newCaseFixture(t *testing.T, access directory.Access) *fixture {
	f := newFixture(t, access)
	f.detectOpenRelay()
	f.apply(SetReplyAddress{"jansen", 1, replyAddress})
	f.wantNotices("found")
	return f
}

// runQueuedTest runs the queued test of address 1 against a server that relays or does not.
func (f *fixture) runQueuedTest(relays bool) {
	f.Helper()
	f.apply(StartTest{Login: "jansen", Address: testAddr(1), Token: "retest"})
	if relays {
		f.apply(ConfirmRelay{"retest", 1})
	}
	f.apply(ReportTest{Token: "retest"})
}

func (f *fixture) wantLineClosed(want bool) {
	f.Helper()
	indexed, err := f.IsLineClosed("jansen")
	f.must(err)
	if rec := f.record(); indexed != want || rec.IsLineClosed() != want || rec.Filter.NeedsCoA(&directory.Session{ID: "1", Started: f.now.Add(-time.Hour)}, f.now) != want {
		f.Fatalf("line closed in the index: %t, want %t; record: %+v", indexed, want, rec)
	}
}

func TestDecisionDeadlineDoesNotRunWhileAQuestionIsOpen(t *testing.T) {
	f := newFixture(t, directory.AccessADSL)
	ask, answer := AskQuestion{"jansen", testAddr(1), "Who runs it?", "op"}, AnswerQuestion{"jansen", testAddr(1), "We do.", "jansen"}
	f.wantError(ask, mail.NotFound)
	f.apply(request(1, Partner))
	f.wantError(answer, mail.Conflict)
	f.apply(ask)
	f.apply(request(1, Partner)) // a repeated request is no answer
	f.advance(28 * day)
	f.wantNotices("requested question")
	if x := f.record().Exceptions[0]; !x.AwaitsCustomer() || x.IsLate(f.now) || x.State != Requested {
		t.Fatalf("while waiting: %+v", x)
	}
	f.apply(answer)
	f.apply(answer) // a retry
	f.wantNotices("question-answered")
	if x := f.record().Exceptions[0]; x.Due() != f.now.Add(4*day) || x.RemindAt == 0 { // from Friday to Tuesday
		t.Fatalf("after the answer: %+v", x)
	}
	for range maxQuestions - 1 {
		f.apply(ask)
		f.apply(RequestException{Login: "jansen", Address: testAddr(1), Category: Partner, Justification: "the answer of an older client"})
	}
	f.wantError(ask, mail.Limit)
	f.apply(decision(1, Granted))
	f.wantError(ask, mail.Conflict)
}

func TestReplyByMailStartsARetestThatClosesTheCase(t *testing.T) {
	f := newCaseFixture(t, directory.AccessADSL)
	f.wantError(AddMailReply{To: "case-4567@provider.example", Text: "fixed"}, mail.NotFound)
	f.apply(mailReply(1))
	f.wantError(mailReply(1), mail.NotFound)
	f.runQueuedTest(false)
	f.wantNotices("answered lifted")
	f.apply(mailReply(2))
	f.wantNotices("")
	if rec := f.record(); rec.Cases[0].IsOpen() || rec.Cases[0].ReplyCount != 2 || rec.Tests[0].IsActive() {
		t.Fatalf("after a reply to the closed case: %+v", rec)
	}
	f.must(DeleteAccount(f.tx, "jansen"))
	if value, _ := f.tx.Get(replyKey(replyAddress)); value != nil {
		t.Error("the reply address outlives the account")
	}
}

func TestRepliesByMailAreRateLimitedAndDoNotPostponeTheDeadline(t *testing.T) {
	f := newCaseFixture(t, directory.AccessADSL)
	due := f.record().Cases[0].Due
	for range maxDailyRequests {
		f.advance(time.Minute)
		f.apply(mailReply(0))
		f.runQueuedTest(true)
	}
	if c := f.record().Cases[0]; c.Due != due || c.AwaitsProvider {
		t.Fatalf("after failed retests: %+v", c)
	}
	for range maxNotes {
		f.apply(mailReply(0))
	}
	if rec := f.record(); rec.Tests[0].IsActive() || rec.Cases[0].ReplyCount != maxNotes {
		t.Fatalf("over the limits: %+v", rec)
	}
	f.advance(day)
	f.apply(mailReply(0)) // the case is full, but still gets its retest
	f.runQueuedTest(false)
	if f.record().Cases[0].IsOpen() {
		t.Error("the case is still open")
	}
}

func TestReplyByMailDoesNotCloseAComplaint(t *testing.T) {
	f := newCaseFixture(t, directory.AccessADSL)
	f.apply(AddComplaint{Login: "jansen", Address: testAddr(1), Text: "spam"})
	f.apply(mailReply(1))
	f.runQueuedTest(false)
	if c := f.record().Cases[0]; !c.IsOpen() || !c.AwaitsProvider {
		t.Errorf("%+v", c)
	}
}

func TestAListingOpensOneCase(t *testing.T) {
	f := newFixture(t, directory.AccessADSL)
	lists := []string{"relays.example"}
	listed := RecordListings{Login: "jansen", Address: testAddr(1), Listed: lists, Testable: true}
	unlisted := RecordListings{Login: "jansen", Address: testAddr(1), Unlisted: lists}
	wantCases := func(n int) {
		t.Helper()
		if rec := f.record(); len(rec.Cases) != n || listed.Changes(rec) {
			t.Fatalf("want %d cases and a known listing: %+v", n, rec)
		}
	}
	f.wantError(RecordListings{Login: "jansen", Address: testAddr(99), Listed: lists}, mail.Invalid)
	f.apply(listed)
	f.apply(listed)
	f.wantNotices("listed")
	if notes, _ := f.Notes("jansen", 1); len(notes) != 1 || !slices.Equal(notes[0].Blocklists, lists) || f.record().BlockingCase(testAddr(1)) == nil {
		t.Fatalf("notes: %+v", notes)
	}
	f.apply(RequestTest{Login: "jansen", Address: testAddr(1), QueueEmptied: true})
	f.runQueuedTest(false)
	f.wantNotices("lifted")

	f.apply(unlisted)
	f.apply(listed) // the list lags behind the fix, so the server is only tested
	f.runQueuedTest(false)
	f.advance(100 * day)
	f.apply(RecordListings{Login: "jansen", Address: testAddr(1)}) // the list is down
	f.apply(listed)
	wantCases(1)

	f.apply(unlisted)
	f.apply(listed)
	wantCases(2)
}

func TestOnlyAnOverdueADSLLineIsClosed(t *testing.T) {
	closeLine, auto := CloseLine{Login: "jansen", Case: 1, Reason: "not fixed"}, CloseOverdueLine{"jansen", 1}
	f := newCaseFixture(t, directory.AccessDialup)
	f.advance(7 * day)
	f.wantError(closeLine, mail.Conflict)
	f.wantError(auto, mail.NotFound)

	f = newCaseFixture(t, directory.AccessADSL)
	f.advance(7*day - time.Second)
	f.wantError(closeLine, mail.Conflict)
	f.wantError(auto, mail.NotFound)
	f.advance(time.Second)
	f.wantLineClosed(false)
	f.apply(auto)
	f.wantError(closeLine, mail.Conflict)
	f.wantNotices("silent overdue auto-closed line-closed")
	f.advance(28 * day) // longer than a filter's removal is retried
	f.wantLineClosed(true)

	f.apply(ReopenLine{"jansen", "promised", "op"})
	f.wantError(ReopenLine{"jansen", "promised", "op"}, mail.Conflict)
	f.wantLineClosed(false)
	f.wantError(auto, mail.NotFound)

	f.advance(7 * day)
	token := f.startTest(false)
	f.wantError(auto, mail.NotFound)
	f.apply(ReportTest{Token: token})
	f.wantError(auto, mail.NotFound) // the server has passed
	f.apply(closeLine)
	f.wantLineClosed(true)
	f.apply(CloseCase{Login: "jansen", Case: 1, Reason: "fixed"})
	f.wantLineClosed(false)
}
