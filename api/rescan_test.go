package api

import (
	"cmp"
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// fakeRescanner gives each queue's messages the same result.
type fakeRescanner struct {
	results map[spool.QueueName]error // nil for spam
	calls   int
	dryRuns int
}

func (r *fakeRescanner) Rescan(_ context.Context, it spool.Item, _ string, dryRun bool) (spool.RescanVerdict, error) {
	r.calls++
	if dryRun {
		r.dryRuns++
	}
	if it.Queue == "account/clean" {
		return spool.FoundClean, nil
	}
	return spool.FoundSpam, r.results[it.Queue]
}

func TestRescanReportsEachResult(t *testing.T) {
	fx := newFixture(t)
	r := &fakeRescanner{results: map[spool.QueueName]error{"account/piet": spool.ErrInTransit, "account/smit": mail.Fail(mail.NotFound, "held")}}
	r.results["account/vos"] = policy.ErrExempt
	r.results["account/wit"] = policy.ErrVirusOnly
	fx.setDeps(func(d *Deps) { d.Rescanner = r })
	for _, login := range []string{"jansen", "piet", "smit", "vos", "wit"} {
		fx.addAccount(login)
		fx.enqueueBody("account/"+login, "Subject: one\r\n\r\n")
		fx.enqueueBody("account/"+login, "Subject: two\r\n\r\n")
	}
	fx.addAccount("clean")
	clean := fx.enqueueBody("account/clean", "Subject: three\r\n\r\n")
	all := wire.Action{Action: "rescan", All: true, DryRun: true}
	p, err := fx.admin.Act(fx.ctx(), all, nil)
	noError(t, err)
	if p.Done != 5 || p.Failed != 2 || *p.Rescanned != (wire.RescanCounts{Spam: 2, Skipped: 4, Exempt: 2, VirusOnly: 2, Clean: 1}) {
		t.Errorf("the result is %+v, %+v", p, p.Rescanned)
	}
	if strings.Join(p.CleanIDs, " ") != clean {
		t.Errorf("the clean messages are %q, want %s", p.CleanIDs, clean)
	}
	if r.calls != 10 || r.dryRuns != r.calls { // a queue that is in use is tried once
		t.Errorf("%d rescans, of which %d dry runs", r.calls, r.dryRuns)
	}

	_, err = fx.customerClient("jansen").Act(fx.ctx(), all, nil)
	wantKind(t, err, mail.Denied, "only the provider")
}

// enqueueVirus adds a message to the queue and the history of jansen, and holds it for the virus Eicar.
func (fx *fixture) enqueueVirus() string {
	text := fx.enqueueBody("account/jansen", "Subject: an invoice\r\n\r\n")
	id, err := mail.ParseID(text)
	fx.must(nil, err)
	fx.mustApplyTxn(func(txn *spool.Txn) error {
		w := history.Writer{Tx: txn.Tx, Now: txn.Now, CommandID: txn.NewID()}
		fx.must(nil, w.RecordArrival(id, &history.Attempt{Login: "jansen", To: []mail.Address{"info@jansen.example"}}))
		found := history.Event{Kind: history.Rescanned, Text: "held", Note: history.Note{Kind: history.NoteVirus, Value: "Eicar"}}
		fx.must(nil, w.RecordEvent("jansen", id, found))
		change := spool.ChangeVerdict{Item: spool.Item{Queue: "account/jansen", ID: id}, Verdict: spool.FoundVirus, Virus: "Eicar"}
		_, err := change.Apply(txn, rulebook.IsUnheldOrSuspended)
		return err
	})
	return text
}

func TestOnlyAnOperatorCanReadOrReleaseAHeldVirus(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	text := fx.enqueueVirus()
	fx.setDeps(func(d *Deps) { d.Node = skewedNode{fx, 0} }) // its trash keeps holds, as a real node's does
	customer := fx.customerClient("jansen")
	for _, step := range []struct {
		action       string
		barred, done int64
	}{{"release", 1, 0}, {"bounce", 1, 0}, {"hold", 0, 1}, {"remove", 0, 1}, {"requeue", 0, 1}, {"release", 1, 0}} {
		p, err := customer.Act(fx.ctx(), wire.Action{Action: step.action, IDs: []string{text}}, nil)
		if err != nil || p.Barred != step.barred || p.Done != step.done {
			t.Errorf("%s by the customer: %+v, %v", step.action, p, err)
		}
	}
	err := customer.Body(fx.ctx(), io.Discard, text, false)
	wantKind(t, err, mail.Denied, "found a virus")

	var warnings []string
	byID := wire.Action{Action: "release", IDs: []string{text}}
	p, err := fx.admin.Act(fx.ctx(), byID, func(p wire.Progress) { warnings = append(warnings, p.Errors...) })
	if err != nil || p.Done != 1 || !strings.Contains(strings.Join(warnings, "\n"), "the virus Eicar") {
		t.Errorf("a release by an operator: %+v, %v, %q", p, err, warnings)
	}
}

func TestABulkReleaseSkipsAVirusAndSaysSo(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	id := fx.enqueueVirus()
	fx.enqueueBody("account/jansen", "Subject: clean\r\n\r\n")
	for _, a := range []wire.Action{{All: true, DryRun: true}, {All: true}, {Filter: &wire.Filter{Account: "jansen"}}} {
		fx.must(fx.admin.Act(fx.ctx(), wire.Action{Action: "hold", All: true}, nil))
		a.Action = "release"
		p, err := fx.admin.Act(fx.ctx(), a, nil)
		warnings := strings.Join(p.Warnings, "\n")
		if err != nil || p.Done != 1 || !strings.Contains(warnings, "virus Eicar") || !strings.Contains(warnings, "queue remove "+id) {
			t.Errorf("%+v: %+v, %v", a, p, err)
		}
	}
	if row := fx.queueRow(id); row.QueueName != wire.StateHold {
		t.Errorf("the virus is in the state %s", row.QueueName)
	}
}

func TestAdviceNamesAHeldVirus(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	id := fx.enqueueVirus()
	wantAdvice := func(text string, advisesRelease bool) {
		t.Helper()
		namesVirus := strings.Contains(text, "virus Eicar") && strings.Contains(text, "queue remove "+id)
		if !namesVirus || strings.Contains(text, "queue release --") != advisesRelease {
			t.Errorf("the advice is %q", text)
		}
	}
	for _, hasOtherHold := range []bool{false, true} {
		if hasOtherHold {
			other := fx.enqueueBody("account/jansen", "Subject: clean\r\n\r\n")
			fx.must(fx.admin.Act(fx.ctx(), wire.Action{Action: "hold", IDs: []string{other}}, nil))
		}
		c := fx.explainCheck(t, "hold")
		wantAdvice(c.Found+c.Advice, hasOtherHold)
		var warnings []string
		noError(t, fx.admin.CollectWarnings(&warnings).ReleaseQueue(fx.ctx(), "account/jansen"))
		wantAdvice(strings.Join(warnings, "\n"), hasOtherHold)
	}
}

func TestTheCustomerSeesThatOnlyTheVirusIsHeld(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	id := fx.enqueueVirus()
	customer := fx.customerClient("jansen")
	for locale, want := range map[string]string{"en": "as usual", "nl": "gewoon"} {
		e, err := customer.ExplainTo(fx.ctx(), "jansen", locale, false, false)
		noError(t, err)
		c := findCheck(t, e, "hold")
		if c.Verdict != wire.Warn || !strings.Contains(c.Says, "virus") || !strings.Contains(e.Routes[0].Says, want) {
			t.Errorf("%s: %+v, %+v", locale, c, e.Routes)
		}
	}
	fx.failAttempt("account/jansen", "connection refused", time.Minute)
	if c := fx.explainCheck(t, "last-attempt"); strings.Contains(c.Says, "will be delivered") {
		t.Errorf("the virus counts as mail to deliver: %q", c.Says)
	}
	h, err := customer.MessageHistory(fx.ctx(), id)
	noError(t, err)
	if row := h.Rows[0]; !row.Held || row.Virus != "Eicar" {
		t.Errorf("the history has %+v", row)
	}
}

func TestAQueueReleaseIsNotInTheHistoryOfAHeldMessage(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	id := fx.enqueueVirus()
	for i, step := range []struct{ action, items, want string }{
		{"queue release", "", ""},
		{"queue release", "account/jansen " + id, "let-go"},
		{"queue hold", "", "let-go held"},
		{"queue release", "", "let-go held let-go"},
		{"queue hold", "account/jansen " + id, "let-go held let-go held"},
		{"queue release", "", "let-go held let-go held"},
	} {
		fx.clockOffset += time.Second
		record := directory.AuditRecord{By: "op", Action: step.action, Object: cmp.Or(step.items, "account/jansen"), After: step.items}
		fx.mustApplyTxn(func(txn *spool.Txn) error { return record.Apply(txn.Tx, fx.Now()) })
		if i == 1 {
			fx.must(fx.admin.Act(fx.ctx(), wire.Action{Action: "release", IDs: []string{id}}, nil))
		}
		h, err := fx.admin.MessageHistory(fx.ctx(), id)
		noError(t, err)
		var got []string
		for _, e := range h.Rows[0].Holds {
			got = append(got, e.What)
		}
		if strings.Join(got, " ") != step.want {
			t.Errorf("after step %d: %q, want %q", i, got, step.want)
		}
	}
}
