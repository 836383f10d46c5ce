package port25

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func testAddr(n int) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, byte(n)}) }

// fixture has the account jansen, which owns test addresses 1 to 9. Its clock starts at noon on a Friday.
type fixture struct {
	*testing.T
	Reader
	tx     kv.Tx
	now    mail.Time
	tokens int
}

func newFixture(t *testing.T, access directory.Access) *fixture {
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	tx := store.Begin()
	t.Cleanup(func() { tx.Discard(); store.Close() })
	f := &fixture{T: t, Reader: Reader{tx}, tx: tx, now: mail.At(time.Date(2027, 1, 8, 12, 0, 0, 0, time.UTC))}
	f.putAccount("jansen", access, testAddr(1))
	for n := 2; n < 10; n++ {
		_, _, err := relay.PutServer{Login: "jansen", Name: testAddr(n).String(), MaxServers: 10}.Apply(tx, f.now)
		f.must(err)
	}
	return f
}

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) putAccount(login mail.Login, access directory.Access, addresses ...netip.Addr) {
	f.Helper()
	puts, err := directory.PutAccounts{By: "op", Items: []directory.PutAccount{{IfVersion: directory.AnyVersion,
		Account: directory.Account{Login: login, Access: access, Addresses: addresses}}}}.Apply(f.tx, f.now)
	f.must(err)
	f.must(puts[0].Err())
}

// tryApply applies a command as the state machine does: a rejected command changes nothing.
func (f *fixture) tryApply(c Command) (Result, error) {
	overlay := kv.NewOverlay(f.tx)
	result, err := c.Apply(overlay, f.now)
	if err == nil {
		err = overlay.Apply()
	}
	return result, err
}

func (f *fixture) apply(c Command) Result {
	f.Helper()
	result, err := f.tryApply(c)
	f.must(err)
	return result
}

func (f *fixture) wantError(c Command, kind mail.Kind) {
	f.Helper()
	if _, err := f.tryApply(c); err == nil || mail.KindOf(err) != kind {
		f.Fatalf("%+v: %v, want %s", c, err, kind)
	}
}

func (f *fixture) record() *Record {
	f.Helper()
	rec, err := f.Record("jansen")
	f.must(err)
	return rec
}

// advance moves the clock forward and processes expired deadlines, as the enforcer would.
func (f *fixture) advance(elapsed time.Duration) {
	f.Helper()
	if f.now = f.now.Add(elapsed); f.record().HasExpiredDeadline(f.now) {
		f.apply(ProcessDeadlines{Login: "jansen"})
	}
	if f.record().HasExpiredDeadline(f.now) {
		f.Fatal("the guard would never rest")
	}
}

// wantNotices checks the kinds of the pending notices and marks them as sent.
func (f *fixture) wantNotices(want string) {
	f.Helper()
	var got []string
	for _, n := range f.record().PendingNotices {
		got = append(got, string(n.Kind))
		f.apply(MarkNotified{"jansen", n.Number})
		f.wantError(MarkNotified{"jansen", n.Number}, mail.NotFound)
	}
	if strings.Join(got, " ") != want {
		f.Fatalf("notices %q, want %q", got, want)
	}
}

func request(n int, category Category) RequestException {
	return RequestException{Login: "jansen", Address: testAddr(n), Category: category, Justification: "a server"}
}

func decision(n int, to ExceptionState) DecideException {
	return DecideException{Login: "jansen", Address: testAddr(n), To: to, Reason: "so"}
}

func (f *fixture) grant(n int) {
	f.Helper()
	f.apply(request(n, ThirdParty))
	f.apply(decision(n, Granted))
}

func (f *fixture) export() *Export {
	f.Helper()
	x, err := f.Export()
	f.must(err)
	return &x
}

// startTest requests and starts a test of address 1, and returns its token.
func (f *fixture) startTest(queueEmptied bool) string {
	f.Helper()
	f.tokens++
	f.apply(RequestTest{Login: "jansen", Address: testAddr(1), QueueEmptied: queueEmptied})
	token := fmt.Sprint("token", f.tokens)
	if !f.apply(StartTest{Login: "jansen", Address: testAddr(1), Token: token}).Proceed {
		f.Fatal("the test may not begin")
	}
	return token
}

// detectOpenRelay runs a test whose message arrives before the SMTP session is reported.
func (f *fixture) detectOpenRelay() (token string) {
	f.Helper()
	token = f.startTest(false)
	f.apply(ConfirmRelay{token, 3})
	f.apply(ReportTest{Token: token, AcceptedForms: []int{3}, Transcript: []TranscriptLine{{Text: "554 no", ReplyToForm: 1}, {Text: "250 ok", ReplyToForm: 3}}})
	return token
}

func (f *fixture) isBlocked() bool { return f.record().BlockingCase(testAddr(1)) != nil }

func TestExceptionCategoriesAndLimits(t *testing.T) {
	f := newFixture(t, directory.AccessADSL)
	f.wantError(request(1, "friendship"), mail.Invalid)
	f.wantError(request(77, Partner), mail.Invalid) // not the account's address
	f.apply(request(1, Partner))
	f.apply(request(1, Partner))
	f.apply(request(2, Colocation))
	f.wantError(request(3, Colocation), mail.Limit)
	f.apply(request(3, ThirdParty))
	f.wantError(SetHomeOffice{Login: "jansen", HomeOffice: true}, mail.Conflict)
	f.wantError(decision(1, Withdrawn), mail.Conflict)
	f.wantError(DecideException{Login: "jansen", Address: testAddr(1), To: Granted}, mail.Invalid)
	if x := f.export(); len(x.Open) != 0 {
		t.Fatalf("a request has opened %v", x.Open)
	}
	f.apply(decision(1, Granted))
	f.apply(decision(2, Refused))
	f.apply(request(4, Colocation))
	f.wantNotices("requested requested requested granted refused requested")
	if x := f.export(); len(x.Open) != 1 || x.Open[0] != (ExportEntry{testAddr(1), "jansen", Partner}) {
		t.Fatal(x.Open)
	}
	f.putAccount("jansen", directory.AccessADSL)
	f.putAccount("bakker", directory.AccessADSL, testAddr(1))
	if x := f.export(); len(x.Open) != 0 {
		t.Fatalf("the exception has gone with the address to another customer: %v", x.Open)
	}
	f.apply(SetHomeOffice{Login: "bakker", HomeOffice: true})
	f.wantError(RequestException{Login: "bakker", Address: testAddr(1), Category: ThirdParty, Justification: "please"}, mail.Conflict)
}

func TestARequestOfFridayIsDueOnTuesdayAndRemindedFromMondayOn(t *testing.T) {
	f := newFixture(t, directory.AccessADSL)
	f.apply(request(1, Partner))
	f.wantNotices("requested")
	if due := f.record().Exceptions[0].Due(); due != f.now.Add(4*day) || addBusinessDays(f.now.Add(day), 2).Std().Format("Mon 15:04") != "Wed 00:00" {
		t.Fatal(due.Std())
	}
	for _, want := range []string{"", "", "undecided", "undecided"} {
		f.advance(day)
		f.wantNotices(want)
	}
	f.apply(decision(1, Refused))
	f.advance(9 * day)
	f.wantNotices("refused")
	var err error
	for range f.ActiveRecords("", &err) {
		t.Error("the port 25 record is active although nothing is pending")
	}
}

func TestWhatAnOpenRelayClosesDependsOnTheLine(t *testing.T) {
	for _, c := range []struct {
		access directory.Access
		port   bool
		want   Blocks
	}{
		{directory.AccessDialup, false, Blocks{Port: true, Filter: true}},
		{directory.AccessISDN, true, Blocks{Port: true, Filter: true}},
		{directory.AccessADSL, true, Blocks{Port: true}},
		{directory.AccessADSL, false, Blocks{Port: true, Relay: true}},
	} {
		f := newFixture(t, c.access)
		if c.port {
			f.grant(1)
		}
		f.detectOpenRelay()
		rec := f.record()
		denied, err := f.OutboundBlock("jansen", testAddr(1))
		other, _ := f.OutboundBlock("jansen", testAddr(2))
		if got := rec.Blocks(rec.Case(1)); got != c.want || err != nil || (denied != nil) != c.want.Relay || other != nil || rec.Filter.On != c.want.Filter || len(f.export().Open) != 0 {
			t.Errorf("%+v: %+v, denied %v and %v", c, got, denied, other)
		}
		if notes, _ := f.Notes("jansen", 1); len(notes) != 1 || notes[0].Transcript[0].ShouldReject || !notes[0].Transcript[1].ShouldReject {
			t.Errorf("the case holds %+v", notes)
		}
	}
}

func TestUnblockNeedsRejectionAndEmptiedQueue(t *testing.T) {
	f := newFixture(t, directory.AccessADSL)
	old := f.detectOpenRelay()
	f.wantNotices("found")
	for name, retest := range map[string]func(){
		"the queue was not emptied": func() { f.apply(ReportTest{Token: f.startTest(false)}) },
		"it is switched off":        func() { f.apply(ReportTest{Token: f.startTest(true), Inconclusive: Unreachable}) },
		"it still takes that form": func() {
			f.apply(ReportTest{Token: f.startTest(true), AcceptedForms: []int{3}})
			f.advance(arrivalTimeout)
		},
		"the node is down": func() { f.startTest(true); f.advance(time.Hour) },
	} {
		f.detectOpenRelay()
		f.wantNotices("found")
		if retest(); !f.isBlocked() {
			t.Fatalf("%s, and the block is lifted", name)
		}
		f.wantNotices("tested")
	}
	f.detectOpenRelay()
	f.apply(ReportTest{Token: f.startTest(true), AcceptedForms: []int{4}}) // perhaps accepted by a local catch-all
	f.wantError(ConfirmRelay{old, 3}, mail.NotFound)
	if f.advance(arrivalTimeout - time.Second); !f.isBlocked() {
		t.Fatal("unblocked before the test message timed out")
	}
	if f.advance(time.Second); f.isBlocked() {
		t.Fatal("the server is closed, and stays blocked")
	}
	f.wantNotices("found lifted")
	if f.apply(ConfirmRelay{f.record().LatestTest(testAddr(1)).Token, 4}).Case != 2 || !f.isBlocked() {
		t.Fatal("a message that comes late proves nothing")
	}
}

func TestAfterAComplaintOnlyAnOperatorLiftsTheBlock(t *testing.T) {
	f := newFixture(t, directory.AccessADSL)
	f.grant(1)
	f.detectOpenRelay()
	token := f.startTest(true)
	f.apply(AddComplaint{Login: "jansen", Address: testAddr(1), Text: "spam", Testable: true})
	f.apply(AddComplaint{Login: "jansen", Address: testAddr(1), Text: "more spam", Testable: true})
	f.wantError(CloseCase{Login: "jansen", Case: 1, Reason: "fine"}, mail.Conflict)
	f.apply(ReportTest{Token: token})
	f.wantNotices("requested granted found complained tested")
	f.advance(7 * day)
	f.wantNotices("silent overdue")
	f.apply(AddComment{Login: "jansen", Case: 1, Text: "a virus", ByCustomer: true})
	f.advance(400 * day)
	f.wantNotices("answered overdue")
	if denied, _ := f.OutboundBlock("jansen", testAddr(1)); denied == nil || len(f.export().Open) != 0 || f.export().WithholdReason() != "" {
		t.Fatalf("denied %v, export %+v", denied, f.export())
	}
	f.apply(CloseCase{Login: "jansen", Case: 1, Reason: "fine"})
	if denied, _ := f.OutboundBlock("jansen", testAddr(1)); denied != nil || len(f.export().Open) != 1 {
		t.Fatal("the investigation is closed, and the blocks stay")
	}
}

func TestAnAddressThatHasMovedIsNotConnectedTo(t *testing.T) {
	f := newFixture(t, directory.AccessADSL)
	f.apply(RequestTest{Login: "jansen", Address: testAddr(2)})
	f.putAccount("bakker", directory.AccessADSL, testAddr(2)) // jansen's server registration remains
	if f.apply(StartTest{Login: "jansen", Address: testAddr(2), Token: "x"}).Proceed || f.record().LatestTest(testAddr(2)).Inconclusive != NotOwned {
		t.Fatal(f.record().Tests)
	}
}

func TestRelayTestsAreRateLimited(t *testing.T) {
	f := newFixture(t, directory.AccessADSL)
	routine := StartTest{Login: "jansen", Address: testAddr(1), Token: "x", RoutineInterval: 30 * day}
	for range maxDailyRequests {
		f.apply(RequestTest{Login: "jansen", Address: testAddr(1), ByCustomer: true})
		f.apply(ReportTest{Token: f.startTest(false)})
	}
	f.wantError(RequestTest{Login: "jansen", Address: testAddr(1), ByCustomer: true}, mail.Limit)
	f.advance(29 * day)
	f.wantError(routine, mail.NotFound)
	f.advance(day)
	f.apply(routine)
	f.wantError(routine, mail.NotFound)
}

func TestAListThatHasShrunkWaitsForAnOperator(t *testing.T) {
	f := newFixture(t, directory.AccessADSL)
	for n := 1; n < 10; n++ {
		f.grant(n)
	}
	f.apply(decision(1, Withdrawn))
	f.apply(decision(2, Withdrawn))
	if x := f.export(); x.WithholdReason() != "" || !x.IsBaselineStale(f.now) {
		t.Fatalf("two of nine are missing: %+v", x)
	}
	f.apply(decision(3, Withdrawn))
	if x := f.export(); x.WithholdReason() == "" || x.IsBaselineStale(f.now.Add(99*day)) {
		t.Fatalf("a third is missing: %+v", x)
	}
	f.apply(SetBaseline{Count: 6, By: "op"})
	f.apply(AddComplaint{Login: "jansen", Text: "spam from all of them"})
	if x := f.export(); x.WithholdReason() != "" || len(x.Open) != 0 {
		t.Fatalf("a block does not reach the firewalls: %+v", x)
	}
}

func TestRecordIsDeletedWithAccountAndResetIfDamaged(t *testing.T) {
	f := newFixture(t, directory.AccessDialup)
	f.detectOpenRelay()
	f.must(DeleteAccount(f.tx, "jansen"))
	var err error
	for k := range f.tx.Scan([]byte("acc"), []byte("acd"), &err) {
		t.Errorf("row %q is left", k)
	}
	f.grant(1)
	f.must(directory.RemoveAccount{Login: "jansen"}.Apply(f.tx, f.now)) // leaves the record behind, as older protocol versions do
	f.now++
	if f.putAccount("jansen", "", testAddr(1)); len(f.export().Open) != 0 {
		t.Error("another customer of that name has the exception")
	}
	f.detectOpenRelay()
	f.must(f.tx.Set(key(recordPrefix, "jansen"), []byte("nonsense")))
	if _, err := f.OutboundBlock("jansen", testAddr(1)); mail.KindOf(err) != mail.Broken {
		t.Errorf("damage lifts a block: %v", err)
	}
	f.wantError(CloseCase{Login: "jansen", Case: 1, Reason: "damaged"}, mail.Broken)
	f.apply(CloseCase{Login: "jansen", Case: 1, Reason: "damaged", Force: true})
	f.grant(1)
}

func TestRetestIsInconclusiveIfServerStillAccepts(t *testing.T) {
	for name, c := range map[string]struct {
		before func(*fixture)
		form   int
	}{
		"a complaint":              {func(f *fixture) { f.apply(AddComplaint{Login: "jansen", Address: testAddr(1), Text: "spam"}) }, 1},
		"one about the account":    {func(f *fixture) { f.apply(AddComplaint{Login: "jansen", Text: "spam"}) }, 1},
		"open by another form":     {func(f *fixture) { f.detectOpenRelay() }, 1},
		"closed once in that case": {func(f *fixture) { f.detectOpenRelay(); f.apply(ReportTest{Token: f.startTest(false)}) }, 3},
	} {
		f := newFixture(t, directory.AccessADSL)
		c.before(f)
		f.apply(ReportTest{Token: f.startTest(true), AcceptedForms: []int{c.form}})
		if f.advance(arrivalTimeout); !f.isBlocked() || f.record().LatestTest(testAddr(1)).Inconclusive != StillAccepts {
			t.Errorf("%s: %+v", name, f.record().LatestTest(testAddr(1)))
		}
	}
}

func TestNoteLimitAppliesPerKind(t *testing.T) {
	f := newFixture(t, directory.AccessADSL)
	for _, c := range []Command{AddComplaint{Login: "jansen", Text: "spam"}, AddComment{Login: "jansen", Case: 1, Text: "a virus", ByCustomer: true}, AddComment{Login: "jansen", Case: 1, Text: "where?"}} {
		for range maxNotes {
			f.apply(c)
		}
		f.wantError(c, mail.Limit)
	}
}

func TestACaseDeniesItsAddressForEveryAccount(t *testing.T) {
	f := newFixture(t, directory.AccessADSL)
	f.putAccount("bakker", directory.AccessADSL, testAddr(2)) // also registered as jansen's server
	f.apply(AddComplaint{Login: "bakker", Text: "spam"})
	denied, err := f.OutboundBlock("jansen", testAddr(2))
	if other, _ := f.OutboundBlock("jansen", testAddr(3)); err != nil || denied == nil || other != nil {
		t.Fatal(denied, other, err)
	}
}

func TestDelayedMessageDoesNotReopenClosedCase(t *testing.T) {
	f := newFixture(t, directory.AccessADSL)
	f.apply(AddComplaint{Login: "jansen", Address: testAddr(1), Text: "spam"})
	delayedToken := f.startTest(false)
	f.apply(ReportTest{Token: delayedToken, AcceptedForms: []int{1}})
	f.apply(CloseCase{Login: "jansen", Case: 1, Reason: "mended"})
	f.wantError(ConfirmRelay{delayedToken, 1}, mail.NotFound)
	if f.advance(arrivalTimeout); f.record().LatestTest(testAddr(1)).Stage != StageInconclusive {
		t.Error(f.record().Tests)
	}
	f.apply(AddComplaint{Login: "jansen", Address: testAddr(1), Text: "spam"})
	runningToken := f.startTest(false)
	f.apply(CloseCase{Login: "jansen", Case: 2, Reason: "mended"})
	f.apply(ConfirmRelay{runningToken, 1})
}

func TestTheFilterOutlastsDamageAndEndsWithIt(t *testing.T) {
	f := newFixture(t, directory.AccessDialup)
	f.detectOpenRelay()
	f.must(f.tx.Set(key(recordPrefix, "jansen"), []byte("nonsense")))
	if on, err := f.NeedsFilter("jansen"); !on || err != nil {
		t.Errorf("damage lifts the filter: %v", err)
	}
	f.apply(CloseCase{Login: "jansen", Case: 1, Reason: "damaged", Force: true})
	if filter := f.record().Filter; filter.On || !filter.NeedsCoA(&directory.Session{ID: "1"}, f.now) {
		t.Errorf("the session keeps its filter: %+v", filter)
	}
}

func TestExportShrinkageAccumulatesWithinADay(t *testing.T) {
	f := newFixture(t, directory.AccessADSL)
	after := func(elapsed time.Duration, lost ...int) string {
		f.now = f.now.Add(elapsed)
		for _, n := range lost {
			f.apply(decision(n, Withdrawn))
		}
		if x := f.export(); x.IsBaselineStale(f.now) {
			f.apply(SetBaseline{Count: x.Count()})
		}
		return f.export().WithholdReason()
	}
	for n := 1; n < 10; n++ {
		f.grant(n)
	}
	if reason := after(0) + after(3*day, 1, 2) + after(day) + after(3*day, 3, 4); reason != "" {
		t.Fatal(reason)
	}
	if after(time.Hour, 5, 6) == "" {
		t.Fatal("four of seven lost within an hour, but no confirmation is requested")
	}
}
