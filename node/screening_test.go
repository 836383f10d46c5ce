package node

import (
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/node/screening"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

const invoice = "Subject: your invoice\r\n\r\nPay now.\r\n"

// holdFixture is a node with the account jansen, and a subject rule that can be added at any moment.
type holdFixture struct {
	screenedCluster
	t    *testing.T
	node *Node
}

func newHoldFixture(t *testing.T) holdFixture {
	n, add := startNode(t, "office@jansen.example")
	add(directory.Account{Login: "jansen"})
	addDomains(t, n, directory.Domain{Name: "jansen.example", Login: "jansen", Kind: directory.KindCatchAll})
	f := holdFixture{screenedCluster{stateAdapter{n.cluster}, screening.New(n.cluster, n.ruleEnforcer, n.mirror.Load)}, t, n}
	f.check(f.Suspend(t.Context(), spool.Suspend{Scope: spool.ScopeAll, By: "op"}))
	return f
}

func (f holdFixture) check(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f holdFixture) addRule() {
	_, err := command.Propose(f.t.Context(), f, rulebook.Add{Spec: rulebook.Spec{Action: rulebook.Hold, When: rulebook.Conditions{Subject: "invoice"}}, By: "op", Reason: "fraud"})
	f.check(err)
}

func (f holdFixture) store(q spool.QueueName, text string) spool.Item {
	out, err := f.StoreMessage(f.t.Context(), intake.Message{Mail: arrivalFor(q, text)}, strings.NewReader(text))
	f.check(err)
	return spool.Item{Queue: q, ID: out.ID}
}

func (f holdFixture) act(action spool.Action, items ...spool.Item) {
	_, err := f.Act(f.t.Context(), spool.Act{Action: action, Items: items, By: "op"})
	f.check(err)
}

func (f holdFixture) wantHeld(name string, q spool.QueueName, id mail.ID, want bool) {
	f.t.Helper()
	if msg, ok, err := f.Spool().Message(q, id); !ok || err != nil || (msg.Hold != nil) != want {
		f.t.Errorf("%s: queued %v, hold %+v, %v; want held: %v", name, ok, msg.Hold, err, want)
	}
}

func targetsIn(q spool.QueueName) []spool.Target {
	return []spool.Target{{Queue: q, To: []mail.Recipient{{Address: "info@jansen.example"}}}}
}

func arrivalFor(q spool.QueueName, text string) spool.EnqueueFiltered {
	a := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "billing@evil.example"}, Targets: targetsIn(q), Size: int64(len(text))}}
	if q.IsQuarantine() {
		a.Copies = []spool.Copy{{Expires: 1 << 60, QuarantineLimit: 1 << 20}}
	}
	return a
}

// hookedReader calls before at the first Read. Rules are matched earlier, with ReadAt.
type hookedReader struct {
	*strings.Reader
	before func()
}

func (r *hookedReader) Read(p []byte) (int, error) {
	if r.before != nil {
		r.before()
		r.before = nil
	}
	return r.Reader.Read(p)
}

func TestARuleAddedWhileAMessageIsStoredHoldsIt(t *testing.T) {
	f := newHoldFixture(t)
	text := invoice + strings.Repeat("x", spool.ChunkBytes) // the staged body must survive the retry
	out, err := f.StoreMessage(t.Context(), intake.Message{Mail: arrivalFor("mailbox/jansen", text)}, &hookedReader{strings.NewReader(text), f.addRule})
	f.check(err)
	f.wantHeld("new mail", "mailbox/jansen", out.ID, true)
}

func TestAHoldRuleAppliesOnEveryPathIntoAQueue(t *testing.T) {
	const queue, mailbox, quarantine = "account/jansen", "mailbox/jansen", "quarantine/jansen"
	const harmless = "Subject: lunch\r\n\r\n"
	f, ctx := newHoldFixture(t), t.Context()
	stored, restored := f.store(mailbox, invoice), f.store(mailbox, invoice)
	removed, other, bounced := f.store(queue, invoice), f.store(queue, harmless), f.store(queue, invoice)
	f.act(spool.ActRemove, restored, removed, other)
	f.act(spool.ActBounce, bounced)
	f.addRule()

	f.act(spool.ActRequeue, restored, removed, other, bounced)
	f.wantHeld("requeued", queue, removed.ID, true)
	f.wantHeld("bounced and requeued", queue, bounced.ID, true)
	f.wantHeld("requeued, not matching", queue, other.ID, false)
	f.wantHeld("restored to the mailbox", mailbox, restored.ID, false)

	first, second := f.store(quarantine, harmless), f.store(quarantine, invoice)
	_, err := f.ReleaseQuarantine(ctx, spool.ReleaseQuarantine{By: "op", Items: []spool.ReleaseItem{{Item: first, Targets: targetsIn(mailbox)}, {Item: second, Targets: targetsIn(mailbox)}}})
	f.check(err)
	f.wantHeld("released, not matching", mailbox, first.ID, false)
	f.wantHeld("released", mailbox, second.ID, true)

	out, err := f.ForwardQuarantined(ctx, spool.ForwardQuarantined{Item: f.store(quarantine, invoice), Recipient: "info@jansen.example", Targets: targetsIn(mailbox), By: "op"}, history.Arrival{})
	f.check(err)
	f.wantHeld("released and forwarded", mailbox, out.ID, true)

	out, err = f.Enqueue(ctx, arrivalFor(mailbox, invoice), nil, strings.NewReader(invoice))
	f.check(err)
	f.wantHeld("outbound mail for a new mailbox domain", mailbox, out.ID, true)
	f.wantHeld("stored before the rule", mailbox, stored.ID, false)
}

func TestALargeReleaseIsSplitIntoCommands(t *testing.T) {
	f := newHoldFixture(t)
	c := spool.ReleaseQuarantine{By: "op"}
	for range 12 { // more than one command can carry
		c.Items = append(c.Items, spool.ReleaseItem{Item: f.store("quarantine/jansen", invoice), Targets: targetsIn("mailbox/jansen"), PrependHeaders: strings.Repeat("X-A: 123\r\n", 6000)})
	}
	if out, err := f.ReleaseQuarantine(t.Context(), c); err != nil || out.Done != len(c.Items) {
		t.Errorf("%+v, %v", out, err)
	}
}
