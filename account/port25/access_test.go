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

func at(n int) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, byte(n)}) }

// office has the account jansen with the addresses 1 to 9, on a Friday at noon.
type office struct {
	*testing.T
	Reader
	tx     kv.Tx
	now    mail.Time
	tokens int
}

func newOffice(t *testing.T, line directory.Access) *office {
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	tx := store.Begin()
	t.Cleanup(func() { tx.Discard(); store.Close() })
	o := &office{T: t, Reader: Reader{tx}, tx: tx, now: mail.At(time.Date(2027, 1, 8, 12, 0, 0, 0, time.UTC))}
	o.account("jansen", line, at(1))
	for n := 2; n < 10; n++ {
		_, _, err := relay.PutServer{Login: "jansen", Name: at(n).String(), MaxServers: 10}.Apply(tx, o.now)
		o.check(err)
	}
	return o
}

func (o *office) check(err error) {
	o.Helper()
	if err != nil {
		o.Fatal(err)
	}
}

func (o *office) account(login mail.Login, line directory.Access, addresses ...netip.Addr) {
	o.Helper()
	puts, err := directory.PutAccounts{By: "op", Items: []directory.PutAccount{{IfVersion: directory.AnyVersion,
		Account: directory.Account{Login: login, Access: line, Addresses: addresses}}}}.Apply(o.tx, o.now)
	o.check(err)
	o.check(puts[0].Err())
}

// try applies a command as the machine does: one that is refused leaves no trace.
func (o *office) try(c Command) (Done, error) {
	over := kv.NewOverlay(o.tx)
	done, err := c.Apply(over, o.now)
	if err == nil {
		err = over.Apply()
	}
	return done, err
}

func (o *office) do(c Command) Done {
	o.Helper()
	done, err := o.try(c)
	o.check(err)
	return done
}

func (o *office) refuses(c Command, kind mail.Kind) {
	o.Helper()
	if _, err := o.try(c); err == nil || mail.KindOf(err) != kind {
		o.Fatalf("%+v: %v, want %s", c, err, kind)
	}
}

func (o *office) dossier() *Dossier {
	o.Helper()
	d, err := o.Dossier("jansen")
	o.check(err)
	return d
}

// pass lets time go by, as the guard sees it.
func (o *office) pass(d time.Duration) {
	o.Helper()
	if o.now = o.now.Add(d); o.dossier().Elapsed(o.now) {
		o.do(Elapse{Login: "jansen"})
	}
	if o.dossier().Elapsed(o.now) {
		o.Fatal("the guard would never rest")
	}
}

// letters writes those that are owed, which must be these.
func (o *office) letters(want string) {
	o.Helper()
	var got []string
	for _, l := range o.dossier().Owed {
		got = append(got, string(l.About))
		o.do(Told{"jansen", l.Number})
		o.refuses(Told{"jansen", l.Number}, mail.NotFound)
	}
	if strings.Join(got, " ") != want {
		o.Fatalf("letters %q, want %q", got, want)
	}
}

func request(n int, g Ground) Request {
	return Request{Login: "jansen", Address: at(n), Ground: g, Why: "a server"}
}

func decision(n int, to State) Decide {
	return Decide{Login: "jansen", Address: at(n), To: to, Reason: "so"}
}

func (o *office) grant(n int) {
	o.Helper()
	o.do(request(n, ThirdParty))
	o.do(decision(n, Granted))
}

func (o *office) export() *Export {
	o.Helper()
	x, err := o.Export()
	o.check(err)
	return &x
}

// test begins one of the first address, and gives its token.
func (o *office) test(emptied bool) string {
	o.Helper()
	o.tokens++
	o.do(Ask{Login: "jansen", Address: at(1), Emptied: emptied})
	token := fmt.Sprint("token", o.tokens)
	if !o.do(Begin{Login: "jansen", Address: at(1), Token: token}).Go {
		o.Fatal("the test may not begin")
	}
	return token
}

// foundOpen is a test whose message arrives before its dialogue is reported.
func (o *office) foundOpen() (token string) {
	o.Helper()
	token = o.test(false)
	o.do(Prove{token, 3})
	o.do(Report{Token: token, Taken: []int{3}, Lines: []Line{{Text: "554 no", Answers: 1}, {Text: "250 ok", Answers: 3}}})
	return token
}

func (o *office) blocked() bool { return o.dossier().Blocking(at(1)) != nil }

func TestExceptionsHaveTheirGroundsAndBounds(t *testing.T) {
	o := newOffice(t, directory.AccessADSL)
	o.refuses(request(1, "friendship"), mail.Invalid)
	o.refuses(request(77, Partner), mail.Invalid) // not his
	o.do(request(1, Partner))
	o.do(request(1, Partner))
	o.do(request(2, Colocation))
	o.refuses(request(3, Colocation), mail.Limit)
	o.do(request(3, ThirdParty))
	o.refuses(SetHome{Login: "jansen", Home: true}, mail.Conflict)
	o.refuses(decision(1, Withdrawn), mail.Conflict)
	o.refuses(Decide{Login: "jansen", Address: at(1), To: Granted}, mail.Invalid)
	if x := o.export(); len(x.Open) != 0 {
		t.Fatalf("a request has opened %v", x.Open)
	}
	o.do(decision(1, Granted))
	o.do(decision(2, Refused))
	o.do(request(4, Colocation))
	o.letters("requested requested requested granted refused requested")
	if x := o.export(); len(x.Open) != 1 || x.Open[0] != (Opening{at(1), "jansen", Partner}) {
		t.Fatal(x.Open)
	}
	o.account("jansen", directory.AccessADSL)
	o.account("bakker", directory.AccessADSL, at(1))
	if x := o.export(); len(x.Open) != 0 {
		t.Fatalf("the exception has gone with the address to another customer: %v", x.Open)
	}
	o.do(SetHome{Login: "bakker", Home: true})
	o.refuses(Request{Login: "bakker", Address: at(1), Ground: ThirdParty, Why: "please"}, mail.Conflict)
}

func TestARequestOfFridayIsDueOnTuesdayAndRemindedFromMondayOn(t *testing.T) {
	o := newOffice(t, directory.AccessADSL)
	o.do(request(1, Partner))
	o.letters("requested")
	if due := o.dossier().Exceptions[0].Due(); due != o.now.Add(4*day) || afterWorkingDays(o.now.Add(day), 2).Std().Format("Mon 15:04") != "Wed 00:00" {
		t.Fatal(due.Std())
	}
	for _, want := range []string{"", "", "undecided", "undecided"} {
		o.pass(day)
		o.letters(want)
	}
	o.do(decision(1, Refused))
	o.pass(9 * day)
	o.letters("refused")
	var err error
	for range o.Busy("", &err) {
		t.Error("nothing waits, and the dossier is busy")
	}
}

func TestWhatAnOpenRelayClosesDependsOnTheLine(t *testing.T) {
	for _, c := range []struct {
		line directory.Access
		port bool
		want Blocks
	}{
		{directory.AccessDialup, false, Blocks{Port: true, Filter: true}},
		{directory.AccessISDN, true, Blocks{Port: true, Filter: true}},
		{directory.AccessADSL, true, Blocks{Port: true}},
		{directory.AccessADSL, false, Blocks{Port: true, Relay: true}},
	} {
		o := newOffice(t, c.line)
		if c.port {
			o.grant(1)
		}
		o.foundOpen()
		d := o.dossier()
		denied, err := o.Denies("jansen", at(1))
		other, _ := o.Denies("jansen", at(2))
		if got := d.Blocks(d.Case(1)); got != c.want || err != nil || (denied != nil) != c.want.Relay || other != nil || d.Filter.On != c.want.Filter || len(o.export().Open) != 0 {
			t.Errorf("%+v: %+v, denied %v and %v", c, got, denied, other)
		}
		if notes, _ := o.Notes("jansen", 1); len(notes) != 1 || notes[0].Lines[0].Wrong || !notes[0].Lines[1].Wrong {
			t.Errorf("the case holds %+v", notes)
		}
	}
}

func TestOnlyAServerThatRefusesAndHasAnEmptyQueueIsLetOff(t *testing.T) {
	o := newOffice(t, directory.AccessADSL)
	old := o.foundOpen()
	o.letters("found")
	for name, retest := range map[string]func(){
		"the queue was not emptied": func() { o.do(Report{Token: o.test(false)}) },
		"it is switched off":        func() { o.do(Report{Token: o.test(true), Doubt: Unreached}) },
		"it still takes that form":  func() { o.do(Report{Token: o.test(true), Taken: []int{3}}); o.pass(proofTime) },
		"the node is down":          func() { o.test(true); o.pass(time.Hour) },
	} {
		o.foundOpen()
		o.letters("found")
		if retest(); !o.blocked() {
			t.Fatalf("%s, and the block is lifted", name)
		}
		o.letters("tested")
	}
	o.foundOpen()
	o.do(Report{Token: o.test(true), Taken: []int{4}}) // into a catch-all of its own, perhaps
	o.refuses(Prove{old, 3}, mail.NotFound)
	if o.pass(proofTime - time.Second); !o.blocked() {
		t.Fatal("nobody has waited for the message")
	}
	if o.pass(time.Second); o.blocked() {
		t.Fatal("the server is closed, and stays blocked")
	}
	o.letters("found lifted")
	if o.do(Prove{o.dossier().Trial(at(1)).Token, 4}).Case != 2 || !o.blocked() {
		t.Fatal("a message that comes late proves nothing")
	}
}

func TestAfterAComplaintOnlyAnOperatorLiftsTheBlock(t *testing.T) {
	o := newOffice(t, directory.AccessADSL)
	o.grant(1)
	o.foundOpen()
	token := o.test(true)
	o.do(Complain{Login: "jansen", Address: at(1), Text: "spam", Test: true})
	o.do(Complain{Login: "jansen", Address: at(1), Text: "more spam", Test: true})
	o.refuses(Conclude{Login: "jansen", Case: 1, Reason: "fine"}, mail.Conflict)
	o.do(Report{Token: token})
	o.letters("requested granted found complained tested")
	o.pass(7 * day)
	o.letters("silent overdue")
	o.do(Write{Login: "jansen", Case: 1, Text: "a virus", Customer: true})
	o.pass(400 * day)
	o.letters("answered overdue")
	if denied, _ := o.Denies("jansen", at(1)); denied == nil || len(o.export().Open) != 0 || o.export().Doubt() != "" {
		t.Fatalf("denied %v, export %+v", denied, o.export())
	}
	o.do(Conclude{Login: "jansen", Case: 1, Reason: "fine"})
	if denied, _ := o.Denies("jansen", at(1)); denied != nil || len(o.export().Open) != 1 {
		t.Fatal("the investigation is closed, and the blocks stay")
	}
}

func TestAnAddressThatHasMovedIsNotConnectedTo(t *testing.T) {
	o := newOffice(t, directory.AccessADSL)
	o.do(Ask{Login: "jansen", Address: at(2)})
	o.account("bakker", directory.AccessADSL, at(2)) // jansen's registration is left over
	if o.do(Begin{Login: "jansen", Address: at(2), Token: "x"}).Go || o.dossier().Trial(at(2)).Doubt != NotHis {
		t.Fatal(o.dossier().Trials)
	}
}

func TestNobodyIsTestedAgainAndAgain(t *testing.T) {
	o := newOffice(t, directory.AccessADSL)
	routine := Begin{Login: "jansen", Address: at(1), Token: "x", Every: 30 * day}
	for range maxAsks {
		o.do(Ask{Login: "jansen", Address: at(1), Customer: true})
		o.do(Report{Token: o.test(false)})
	}
	o.refuses(Ask{Login: "jansen", Address: at(1), Customer: true}, mail.Limit)
	o.pass(29 * day)
	o.refuses(routine, mail.NotFound)
	o.pass(day)
	o.do(routine)
	o.refuses(routine, mail.NotFound)
}

func TestAListThatHasShrunkWaitsForAnOperator(t *testing.T) {
	o := newOffice(t, directory.AccessADSL)
	for n := 1; n < 10; n++ {
		o.grant(n)
	}
	o.do(decision(1, Withdrawn))
	o.do(decision(2, Withdrawn))
	if x := o.export(); x.Doubt() != "" || !x.Stale(o.now) {
		t.Fatalf("two of nine are missing: %+v", x)
	}
	o.do(decision(3, Withdrawn))
	if x := o.export(); x.Doubt() == "" || x.Stale(o.now.Add(99*day)) {
		t.Fatalf("a third is missing: %+v", x)
	}
	o.do(Accept{Count: 6, By: "op"})
	o.do(Complain{Login: "jansen", Text: "spam from all of them"})
	if x := o.export(); x.Doubt() != "" || len(x.Open) != 0 {
		t.Fatalf("a block does not reach the firewalls: %+v", x)
	}
}

func TestADossierLeavesWithItsAccountAndADamagedOneBeginsAnew(t *testing.T) {
	o := newOffice(t, directory.AccessDialup)
	o.foundOpen()
	o.check(Forget(o.tx, "jansen"))
	var err error
	for k := range o.tx.Scan([]byte("acc"), []byte("acd"), &err) {
		t.Errorf("row %q is left", k)
	}
	o.grant(1)
	o.check(directory.RemoveAccount{Login: "jansen"}.Apply(o.tx, o.now)) // as an older release does
	o.now++
	if o.account("jansen", "", at(1)); len(o.export().Open) != 0 {
		t.Error("another customer of that name has the exception")
	}
	o.foundOpen()
	o.check(o.tx.Set(key(dossierRows, "jansen"), []byte("nonsense")))
	if _, err := o.Denies("jansen", at(1)); mail.KindOf(err) != mail.Broken {
		t.Errorf("damage lifts a block: %v", err)
	}
	o.refuses(Conclude{Login: "jansen", Case: 1, Reason: "damaged"}, mail.Broken)
	o.do(Conclude{Login: "jansen", Case: 1, Reason: "damaged", Anyway: true})
	o.grant(1)
}

func TestInACaseAServerThatTakesAStrangersMailIsNotClosed(t *testing.T) {
	for name, c := range map[string]struct {
		before func(*office)
		form   int
	}{
		"a complaint":              {func(o *office) { o.do(Complain{Login: "jansen", Address: at(1), Text: "spam"}) }, 1},
		"one about the account":    {func(o *office) { o.do(Complain{Login: "jansen", Text: "spam"}) }, 1},
		"open by another form":     {func(o *office) { o.foundOpen() }, 1},
		"closed once in that case": {func(o *office) { o.foundOpen(); o.do(Report{Token: o.test(false)}) }, 3},
	} {
		o := newOffice(t, directory.AccessADSL)
		c.before(o)
		o.do(Report{Token: o.test(true), Taken: []int{c.form}})
		if o.pass(proofTime); !o.blocked() || o.dossier().Trial(at(1)).Doubt != Takes {
			t.Errorf("%s: %+v", name, o.dossier().Trial(at(1)))
		}
	}
}

func TestComplaintsLeaveRoomForAnswers(t *testing.T) {
	o := newOffice(t, directory.AccessADSL)
	for _, c := range []Command{Complain{Login: "jansen", Text: "spam"}, Write{Login: "jansen", Case: 1, Text: "a virus", Customer: true}, Write{Login: "jansen", Case: 1, Text: "where?"}} {
		for range maxNotes {
			o.do(c)
		}
		o.refuses(c, mail.Limit)
	}
}

func TestACaseDeniesItsAddressWhoeverSendsFromIt(t *testing.T) {
	o := newOffice(t, directory.AccessADSL)
	o.account("bakker", directory.AccessADSL, at(2)) // which is jansen's server, too
	o.do(Complain{Login: "bakker", Text: "spam"})
	denied, err := o.Denies("jansen", at(2))
	if other, _ := o.Denies("jansen", at(3)); err != nil || denied == nil || other != nil {
		t.Fatal(denied, other, err)
	}
}

func TestAMessageThatHasWaitedUndoesNoOperatorsWord(t *testing.T) {
	o := newOffice(t, directory.AccessADSL)
	o.do(Complain{Login: "jansen", Address: at(1), Text: "spam"})
	waited := o.test(false)
	o.do(Report{Token: waited, Taken: []int{1}})
	o.do(Conclude{Login: "jansen", Case: 1, Reason: "mended"})
	o.refuses(Prove{waited, 1}, mail.NotFound)
	if o.pass(proofTime); o.dossier().Trial(at(1)).Stage != Unknown {
		t.Error(o.dossier().Trials)
	}
	o.do(Complain{Login: "jansen", Address: at(1), Text: "spam"})
	talks := o.test(false)
	o.do(Conclude{Login: "jansen", Case: 2, Reason: "mended"})
	o.do(Prove{talks, 1})
}

func TestTheFilterOutlastsDamageAndEndsWithIt(t *testing.T) {
	o := newOffice(t, directory.AccessDialup)
	o.foundOpen()
	o.check(o.tx.Set(key(dossierRows, "jansen"), []byte("nonsense")))
	if on, err := o.Filtered("jansen"); !on || err != nil {
		t.Errorf("damage lifts the filter: %v", err)
	}
	o.do(Conclude{Login: "jansen", Case: 1, Reason: "damaged", Anyway: true})
	if f := o.dossier().Filter; f.On || !f.Lacks(&directory.Session{ID: "1"}, o.now) {
		t.Errorf("the session keeps its filter: %+v", f)
	}
}

func TestTwoLossesWithinADayAreOne(t *testing.T) {
	o := newOffice(t, directory.AccessADSL)
	after := func(d time.Duration, lost ...int) string {
		o.now = o.now.Add(d)
		for _, n := range lost {
			o.do(decision(n, Withdrawn))
		}
		if x := o.export(); x.Stale(o.now) {
			o.do(Accept{Count: x.Count()})
		}
		return o.export().Doubt()
	}
	for n := 1; n < 10; n++ {
		o.grant(n)
	}
	if doubt := after(0) + after(3*day, 1, 2) + after(day) + after(3*day, 3, 4); doubt != "" {
		t.Fatal(doubt)
	}
	if after(time.Hour, 5, 6) == "" {
		t.Fatal("four of seven are lost within an hour, and nobody is asked")
	}
}
