package machine

import (
	"errors"
	"testing"
	"time"

	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

const rescanTag = "X-Spam-Flag: YES\r\n"

func newRescanFixture(t *testing.T) *lifetimeFixture {
	f := newLifetimeFixture(t)
	f.index++
	f.apply(f.index, Header{At: f.now, Protocol: ProtocolVersion}.AppendTo(nil))
	return f
}

// rescan applies a verdict to the fixture's message.
func (f *lifetimeFixture) rescan(v spool.RescanVerdict) error {
	c := spool.ChangeVerdict{Item: f.item, Verdict: v}
	switch v {
	case spool.FoundSpam:
		c.PrependHeaders = rescanTag
	case spool.FoundVirus:
		c.Virus = "Eicar"
	}
	f.index++
	replies, _ := f.apply(f.index, entryOf(f.now, cmd(RecordRescan{Change: c})))
	return replies[0][0].Err
}

func (f *lifetimeFixture) message() spool.Message {
	f.t.Helper()
	m, ok, err := spool.Reader{R: f.db}.Message(f.item.Queue, f.item.ID)
	if !ok || err != nil {
		f.t.Fatalf("the message is gone: %v", err)
	}
	return m
}

func TestARescanTagsOnlyThePushedMessage(t *testing.T) {
	f := newRescanFixture(t)
	before := f.message()
	if err := f.rescan(spool.FoundSpam); err != nil {
		t.Fatal(err)
	}
	m := f.message()
	if m.Size != before.Size || m.PrependHeaders != before.PrependHeaders {
		t.Errorf("the stored message has changed: %+v", m)
	}
	if pushed := m.AsPushed(); pushed.PrependHeaders != rescanTag || pushed.BodySize() != before.BodySize() {
		t.Errorf("it is pushed as %+v", pushed)
	}
	if err := f.rescan(spool.FoundSpam); mail.KindOf(err) != mail.NotFound {
		t.Errorf("a repeated verdict: %v", err)
	}
	if err := f.rescan(spool.FoundNotSpam); err != nil || f.message().Rescan != nil {
		t.Errorf("the tag was not removed: %v", err)
	}
}

func TestARescanChangesNoMailInTransitAndHeldMailOnlyForAVirus(t *testing.T) {
	const queue = "account/anna"
	for name, c := range map[string]struct {
		prepare   func(spool.Item) any
		inTransit bool
	}{
		"claimed":    {func(spool.Item) any { return spool.Claim{Queue: queue, Node: "n1", Session: 7, TTL: time.Minute} }, true},
		"leased":     {func(spool.Item) any { return folders.AcquireLease{Login: "anna", Node: "n1"} }, true},
		"held":       {func(it spool.Item) any { return spool.Act{Action: spool.ActHold, Items: []spool.Item{it}, By: "op"} }, false},
		"queue held": {func(spool.Item) any { return spool.HoldQueue{Queue: queue, By: "op"} }, false},
	} {
		f := newRescanFixture(t)
		f.do(c.prepare(f.item))
		for _, v := range []spool.RescanVerdict{spool.FoundSpam, spool.FoundVirus} {
			if name == "claimed" && v == spool.FoundVirus {
				continue // see TestAVirusIsRecalledFromADeliverySession
			}
			err := f.rescan(v)
			if v == spool.FoundVirus && !c.inTransit {
				if err != nil || !f.message().Hold.IsForVirus() {
					t.Errorf("%s: the virus is not held: %v", name, err)
				}
				continue
			}
			if m := f.message(); err == nil || m.UsesRescan() || errors.Is(err, spool.ErrInTransit) != c.inTransit {
				t.Errorf("%s, verdict %d: %v, %+v", name, v, err, m)
			}
		}
	}
}

func TestAVirusIsRecalledFromADeliverySession(t *testing.T) {
	f := newRescanFixture(t)
	f.do(spool.Claim{Queue: f.item.Queue, Node: "n1", Session: 7, TTL: time.Minute})
	if err := f.rescan(spool.FoundVirus); err != nil || f.message().Hold != nil {
		t.Fatalf("before the session has confirmed the recall: %v, %+v", err, f.message().Hold)
	}
	q, _, err := spool.Reader{R: f.db}.Queue(f.item.Queue)
	if err != nil || len(q.Claim.Recalls) != 1 {
		t.Fatalf("the claim is %+v: %v", q.Claim, err)
	}
	f.do(spool.SettleWithTrash{Queue: f.item.Queue, Session: 7, Recalls: q.Claim.Recalls})
	if err := f.rescan(spool.FoundVirus); err != nil || !f.message().Hold.IsForVirus() {
		t.Errorf("afterward: %v, %+v", err, f.message().Hold)
	}
}

func TestTheBounceOfAVirusReturnsOnlyItsHeader(t *testing.T) {
	f := newRescanFixture(t)
	if err := f.rescan(spool.FoundVirus); err != nil {
		t.Fatal(err)
	}
	f.do(spool.Act{Action: spool.ActBounce, Items: []spool.Item{f.item}, By: "op"})
	dsns, err := spool.Reader{R: f.db}.PendingDSNs(spool.DSNKey{}, 2)
	if err != nil || len(dsns) != 1 || dsns[0].Return != mail.ReturnHeaders {
		t.Errorf("the DSNs are %+v: %v", dsns, err)
	}
}

func TestAVirusStaysHeldUntilItIsReleased(t *testing.T) {
	f := newRescanFixture(t)
	act := func(a spool.Action) { f.do(spool.Act{Action: a, Items: []spool.Item{f.item}, By: "op"}) }
	if err := f.rescan(spool.FoundVirus); err != nil {
		t.Fatal(err)
	}
	if f.attemptHourly(72, spool.OutcomeFailed) {
		t.Fatal("the held message has expired")
	}
	for _, a := range []spool.Action{spool.ActHold, spool.ActRetry} {
		act(a)
	}
	if hold := f.message().Hold; !hold.IsForVirus() {
		t.Fatalf("the hold is %+v", hold)
	}
	act(spool.ActRelease)
	if err := f.rescan(spool.FoundVirus); mail.KindOf(err) != mail.NotFound || f.message().Hold != nil {
		t.Errorf("the released virus was held again: %v", err)
	}
}

func TestAVirusKeepsAHoldUnlessThatEndsByItself(t *testing.T) {
	for action, keepsHold := range map[rulebook.Action]bool{rulebook.Hold: true, rulebook.Suspend: false} {
		f := newRescanFixture(t)
		rule := rulebook.Rule{ID: 1, Spec: rulebook.Spec{Action: action}}
		before := rule.NewHold(&spool.Txn{Protocol: ProtocolVersion})
		f.do(spool.Act{Action: spool.ActHold, Items: []spool.Item{f.item}, By: before.By, Reason: before.Reason})
		if err := f.rescan(spool.FoundVirus); err != nil {
			t.Fatal(err)
		}
		if hold := f.message().Hold; !hold.IsForVirus() || (hold.By == before.By) != keepsHold {
			t.Errorf("with a %v rule, the hold is %+v", action, hold)
		}
		if err := f.rescan(spool.FoundVirus); mail.KindOf(err) != mail.NotFound {
			t.Errorf("the repeated command: %v", err)
		}
		if f.attemptHourly(72, spool.OutcomeFailed) {
			t.Error("the held message has expired")
		}
	}
}

// storePartlyQuarantined makes f.item a new message with a second recipient in quarantine. It returns the command that
// releases that recipient, who then joins the queued copy.
func (f *lifetimeFixture) storePartlyQuarantined(t *testing.T) spool.ReleaseQuarantine {
	const quarantine = "quarantine/anna"
	released := []mail.Recipient{{Address: "b@example.com"}}
	c := intake.Message{Mail: spool.EnqueueFiltered{
		Enqueue: spool.Enqueue{Size: 4, Targets: []spool.Target{
			{Queue: f.item.Queue, To: []mail.Recipient{{Address: "a@example.com"}}}, {Queue: quarantine, To: released}}},
		Copies: []spool.Copy{{}, {Expires: f.now.Add(time.Hour), QuarantineLimit: 100}},
	}}
	stored, err := NewCommand(c, []byte("text"))
	if err != nil {
		t.Fatal(err)
	}
	f.item.ID = f.run(stored).(spool.EnqueueResult).ID
	item := spool.ReleaseItem{Item: spool.Item{Queue: quarantine, ID: f.item.ID}, Targets: []spool.Target{{Queue: f.item.Queue, To: released}}}
	return spool.ReleaseQuarantine{Items: []spool.ReleaseItem{item}, By: "op"}
}

func TestARequeuedVirusOutranksAnOrdinaryHold(t *testing.T) {
	for _, removesBoth := range []bool{false, true} {
		f := newRescanFixture(t)
		release := f.storePartlyQuarantined(t)
		items := []spool.Item{f.item}
		remove := spool.ActWithTrash{Action: spool.ActRemove, Items: items, By: "op"}
		if err := f.rescan(spool.FoundVirus); err != nil {
			t.Fatal(err)
		}
		f.do(remove)
		f.do(release)
		f.do(spool.Act{Action: spool.ActHold, Items: items, By: "op"})
		if removesBoth {
			f.do(remove)
		}
		f.do(spool.Act{Action: spool.ActRequeue, Items: items, By: "op"})
		if m := f.message(); len(m.To) != 2 || !m.Hold.IsForVirus() {
			t.Errorf("both copies were removed: %t; requeued as %+v", removesBoth, m)
		}
	}
}

func TestAReleaseFromQuarantineRemovesTheTagOfARescan(t *testing.T) {
	f := newRescanFixture(t)
	release := f.storePartlyQuarantined(t)
	if err := f.rescan(spool.FoundSpam); err != nil {
		t.Fatal(err)
	}
	f.do(release)
	err := f.rescan(spool.FoundSpam)
	if m := f.message(); err == nil || m.IsTaggedByRescan() {
		t.Errorf("the released message is tagged: %+v", m)
	}
}
