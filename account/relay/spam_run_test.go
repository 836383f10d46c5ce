package relay

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// spamFixture submits mail for one sender.
type spamFixture struct {
	t      *testing.T
	tx     kv.Tx
	client Client
	now    mail.Time
	sent   int
}

func newSpamFixture(t *testing.T) *spamFixture {
	tx := openStore(t).Begin()
	t.Cleanup(func() { tx.Discard() })
	return &spamFixture{t: t, tx: tx, client: Client{"jansen", "192.0.2.10"}, now: 1_766_313_960_000_000}
}

func (fx *spamFixture) check(err error) {
	fx.t.Helper()
	if err != nil {
		fx.t.Fatal(err)
	}
}

// sendTo submits a message, which scores as spam if it has a fingerprint.
func (fx *spamFixture) sendTo(to mail.Address, spam []byte) SpamVerdict {
	fx.t.Helper()
	fx.now = fx.now.Add(time.Second)
	id := CorrespondentIDOf(to)
	s := Submission{Client: fx.client, Recipients: 1, Correspondents: []CorrespondentID{id}, NewMail: &NewMail{Recipients: id, Spam: spam}}
	res, err := s.Charge(fx.tx, fx.now, 100)
	fx.check(err)
	return res.Spam
}

// send submits a message to a new recipient for each letter of pattern, which is s for spam. It returns the pattern with
// H for each held message.
func (fx *spamFixture) send(pattern string, spam []byte) string {
	fx.t.Helper()
	out := []byte(pattern)
	for i := range out {
		fx.sent++
		var text []byte
		if out[i] == 's' {
			text = spam
		}
		if fx.sendTo(mail.Address(fmt.Sprintf("r%d@world.example", fx.sent)), text).IsHeld {
			out[i] = 'H'
		}
	}
	return string(out)
}

func (fx *spamFixture) isKnown(to mail.Address) bool {
	known, _, err := Reader{fx.tx}.CheckCorrespondents(fx.client, fx.now, []mail.Address{to})
	fx.check(err)
	return known
}

func (fx *spamFixture) run() SpamRun {
	run, err := Reader{fx.tx}.SpamRun(fx.client)
	fx.check(err)
	return run
}

var someSpam = []byte("spam")

const tenSpam = "ssssssssss"

func TestSpamIsHeldWhileItIsMostOfTheRecentMail(t *testing.T) {
	for name, want := range map[string]string{
		"a run":                   tenSpam + "HHH",
		"a run after wanted mail": strings.Repeat("w", 50) + tenSpam + "HH",
		"other mail flows":        tenSpam + "HwHwwH",
		"half is not most":        strings.Repeat("sw", 40),
		"wanted mail ends a run":  tenSpam + "H" + strings.Repeat("w", 10) + "s",
	} {
		if got := newSpamFixture(t).send(strings.ReplaceAll(want, "H", "s"), someSpam); got != want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, want)
		}
	}
}

func TestARunEndsAfterADayOrByAnOperator(t *testing.T) {
	fx := newSpamFixture(t)
	for _, end := range []func(){
		func() { fx.now = fx.now.Add(day) },
		func() { _, err := SetStatus{Client: fx.client, Status: Safe}.Apply(fx.tx, fx.now); fx.check(err) },
		func() {},
	} {
		if got := fx.send(tenSpam+"s", someSpam); got != tenSpam+"H" {
			t.Errorf("got %s", got)
		}
		if run := fx.run(); run.Since != fx.now || run.Notified {
			t.Errorf("no notice is due: %+v", run)
		}
		fx.check(SpamRunStep{Client: fx.client, Reported: fx.now}.Apply(fx.tx, fx.now))
		end()
	}
	if rep, err := (Reader{fx.tx}).Reputation(fx.client); err != nil || rep.StatusAt(fx.now) != Safe {
		t.Errorf("the rating has changed: %+v, %v", rep, err)
	}
}

func TestARunThatPausesIsReportedOnce(t *testing.T) {
	fx := newSpamFixture(t)
	fx.send(tenSpam+"s", someSpam)
	report := SpamRunStep{Client: fx.client, Reported: fx.now}
	fx.check(report.Apply(fx.tx, fx.now))
	fx.send(strings.Repeat("w", 20)+tenSpam, someSpam)
	if v := fx.sendTo("last@world.example", someSpam); !v.IsHeld || !v.StartsRun || !fx.run().Notified {
		t.Errorf("%+v, %+v", v, fx.run())
	}
	for _, step := range []SpamRunStep{report, {Client: fx.client, Cleared: fx.now + 1}} {
		if err := step.Apply(fx.tx, fx.now); mail.KindOf(err) != mail.NotFound {
			t.Errorf("%+v: %v", step, err)
		}
	}
}

func TestADeviceWithOneRecipientIsNotHeld(t *testing.T) {
	fx := newSpamFixture(t)
	for i := range 50 {
		if fx.sendTo("admin@world.example", someSpam).IsHeld {
			t.Fatalf("message %d is held", i)
		}
	}
	if fx.isKnown("admin@world.example") {
		t.Error("the recipient of spam has become known")
	}
}

func TestAReleaseConcernsOneMessageAndOneSender(t *testing.T) {
	fx := newSpamFixture(t)
	fx.send(tenSpam+"s", someSpam)
	fx.sendTo("anna@world.example", []byte("newsletter"))
	fx.check(MarkWanted(fx.tx, fx.now, fx.client, fx.now, []byte("newsletter"), []mail.Address{"anna@world.example"}))
	if run := fx.run(); !fx.isKnown("anna@world.example") || run.Recent[11].IsSpam || !run.IsActive(fx.now) {
		t.Errorf("the recipient is still new, the message still counts, or the run has ended: %+v", run)
	}
	wantTexts := func(when string, n int) {
		t.Helper()
		if got := fx.run().Wanted; len(got) != n {
			t.Errorf("%s: the wanted texts are %q", when, got)
		}
	}
	old := fx.client
	fx.client.Server = "192.0.2.11"
	wantTexts("another server", 0)
	fx.check(MoveReputation(fx.tx, fx.now, old, fx.client))
	wantTexts("the server's new address", 1)
	_, err := SetStatus{Client: fx.client, Status: Suspect}.Apply(fx.tx, fx.now)
	fx.check(err)
	wantTexts("a suspect server", 0)
}

func TestASenderOfWantedMailHasNoRecord(t *testing.T) {
	fx := newSpamFixture(t)
	fx.send("ws"+strings.Repeat("w", 20), someSpam)
	var err error
	for run := range (Reader{fx.tx}).SpamRuns(&err) {
		t.Errorf("stored: %+v", run)
	}
	fx.check(err)
}
