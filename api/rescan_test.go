package api

import (
	"context"
	"io"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// fakeRescanner gives each queue's messages the same result.
type fakeRescanner struct {
	unavailable error
	results     map[spool.QueueName]error // nil for spam
	calls       int
	dryRuns     int
}

func (r *fakeRescanner) CheckAvailable() error { return r.unavailable }

func (r *fakeRescanner) Rescan(_ context.Context, it spool.Item, _ string, dryRun bool) (spool.RescanVerdict, error) {
	r.calls++
	if dryRun {
		r.dryRuns++
	}
	return spool.FoundSpam, r.results[it.Queue]
}

func TestRescanReportsEachResult(t *testing.T) {
	fx := newFixture(t)
	r := &fakeRescanner{results: map[spool.QueueName]error{"account/piet": spool.ErrInTransit, "account/smit": mail.Fail(mail.NotFound, "held")}}
	fx.setDeps(func(d *Deps) { d.Rescanner = r })
	for _, login := range []string{"jansen", "piet", "smit"} {
		fx.addAccount(login)
		fx.enqueueBody("account/"+login, "Subject: one\r\n\r\n")
		fx.enqueueBody("account/"+login, "Subject: two\r\n\r\n")
	}
	all := wire.Action{Action: "rescan", All: true, DryRun: true}
	p, err := fx.admin.Act(fx.ctx(), all, nil)
	noError(t, err)
	if p.Done != 2 || p.Failed != 2 || *p.Rescanned != (wire.RescanCounts{Spam: 2, Skipped: 2}) {
		t.Errorf("the result is %+v, %+v", p, p.Rescanned)
	}
	if r.calls != 5 || r.dryRuns != r.calls { // a queue that is in use is tried once
		t.Errorf("%d rescans, of which %d dry runs", r.calls, r.dryRuns)
	}

	_, err = fx.customerClient("jansen").Act(fx.ctx(), all, nil)
	wantKind(t, err, mail.Denied, "only the provider")
	r.unavailable = mail.Fail(mail.Conflict, "the upgrade is not finalized")
	_, err = fx.admin.Act(fx.ctx(), all, nil)
	wantKind(t, err, mail.Conflict, "upgrade")
}

func TestOnlyAnOperatorCanReadOrReleaseAHeldVirus(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	text := fx.enqueueBody("account/jansen", "Subject: an invoice\r\n\r\n")
	id, err := mail.ParseID(text)
	noError(t, err)
	noError(t, fx.apply(func(txn *spool.Txn) error {
		_, err := spool.ChangeVerdict{Item: spool.Item{Queue: "account/jansen", ID: id}, Verdict: spool.FoundVirus, Virus: "Eicar"}.Apply(txn)
		return err
	}))
	fx.setDeps(func(d *Deps) { d.Node = skewedNode{fx, 0} }) // its trash keeps holds, as a real node's does
	customer := fx.customerClient("jansen")
	for _, step := range []struct {
		action string
		barred int64
	}{{"release", 1}, {"bounce", 1}, {"hold", 0}, {"remove", 0}, {"requeue", 0}, {"release", 1}} {
		p, err := customer.Act(fx.ctx(), wire.Action{Action: step.action, IDs: []string{text}}, nil)
		if err != nil || p.Barred != step.barred || p.Done != 1-step.barred {
			t.Errorf("%s by the customer: %+v, %v", step.action, p, err)
		}
	}
	err = customer.Body(fx.ctx(), io.Discard, text, false)
	wantKind(t, err, mail.Denied, "found a virus")

	var warnings []string
	p, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "release", All: true}, func(p wire.Progress) { warnings = append(warnings, p.Errors...) })
	if err != nil || p.Done != 1 || !strings.Contains(strings.Join(warnings, "\n"), "the virus Eicar") {
		t.Errorf("a release by an operator: %+v, %v, %q", p, err, warnings)
	}
}
