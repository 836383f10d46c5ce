package api

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/diagnose"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// overviewProblems returns the findings whose verdict is not OK.
func overviewProblems(o wire.Overview) (out []string) {
	for _, f := range o.Checks {
		if f.Verdict != wire.OK {
			out = append(out, string(f.Verdict)+" "+f.Found)
		}
	}
	return out
}

// recount discards the overview's cached counts.
func (fx *fixture) recount() {
	fx.server.resources.overview.Close()
	fx.server.resources.overview.Init()
}

func TestOverview(t *testing.T) {
	fx := newFixture(t)
	o, err := fx.admin.Overview(fx.ctx())
	if err != nil || len(overviewProblems(o)) > 0 || o.Waiting.Messages != 0 || len(o.Members) != 1 || !o.Members[0].Ready {
		t.Fatalf("overview of an idle node: %+v %v", o, err)
	}
	for _, login := range []string{"jansen", "smit", "bakker", "visser", "mulder"} {
		fx.addAccount(login)
		fx.enqueue("account/"+login, "a@x.example", "info@"+login+".example", 100, 3*time.Hour)
	}
	fx.enqueue("account/jansen", "b@x.example", "info@jansen.example", 100, 0)
	fx.enqueue("mailbox/smit", "b@x.example", "info@smit.example", 100, 48*time.Hour)
	fx.enqueueInQueues("kept", "quarantine/smit")
	fx.failAttempt("account/jansen", "connect to 192.0.2.10:25: connection refused", 0)
	fx.failAttempt("account/smit", "554 5.7.1 go away", 0)
	noError(t, fx.admin.HoldQueue(fx.ctx(), "account/bakker", wire.QueueHold{Reason: "holiday"}))
	for _, event := range []string{"start", "stop"} {
		fx.must(fx.admin.SendLogin(fx.ctx(), wire.LoginEvent{Login: "visser", Event: event, NAS: "nas1", Session: "1"}))
	}
	fx.notReady = []string{"the disk is full"}
	fx.recount()
	if o, err = fx.admin.Overview(fx.ctx()); err != nil {
		t.Fatal(err)
	}
	if o.Waiting.Messages != 6 || o.Waiting.Queues != 5 || o.Kept != 1 || o.Boxed != 1 || o.Waiting.Ages[0] != 1 || o.Waiting.Ages[6] != 5 || o.Waiting.Ages[9] != 0 || o.Waiting.OldestQueue == "mailbox/smit" {
		t.Errorf("%+v", o.Waiting)
	}
	reasons := map[string]int64{}
	for _, r := range o.Reasons {
		reasons[r.Name] = r.Messages
	}
	if got := fmt.Sprint(reasons); got != "map[closed:2 denied:1 held:1 offline:1 turn:1]" {
		t.Errorf("it waits for %s", got)
	}
	if got := overviewProblems(o); len(got) != 1 || got[0] != "bad n1 is not accepting mail" || o.Checks[0].Verdict != wire.Bad {
		t.Errorf("%q", got)
	}
}

// Paging returns each queue exactly once, in every sort order.
func TestWaitingMailIsPaginated(t *testing.T) {
	fx := newFixture(t)
	for i := range 7 {
		login := fmt.Sprintf("a%d", i)
		fx.addAccount(login)
		for range 1 + i%3 {
			fx.enqueue("account/"+login, "a@shop"+fmt.Sprint(i%2)+".example", "x@"+login+".example", 100, time.Duration(i)*time.Hour)
		}
	}
	for _, sort := range []string{"messages", "oldest", "size", "quota", "name"} {
		seen, view := []string{}, wire.QueuesView{Sort: sort, Limit: 3}
		for {
			p, err := fx.admin.Waiting(fx.ctx(), view)
			if err != nil || p.Total.Messages != 13 || p.Total.Queues != 7 {
				t.Fatal(sort, p, err)
			}
			for _, r := range p.Rows {
				seen = append(seen, strings.TrimPrefix(r.Name, "account/"))
			}
			if view.After = p.Next; p.Next == "" {
				break
			}
		}
		want := map[string]string{"messages": "a2 a5 a1 a4 a0 a3 a6", "oldest": "a6 a5 a4 a3 a2 a1 a0", "name": "a0 a1 a2 a3 a4 a5 a6"}[sort]
		if got := strings.Join(seen, " "); want != "" && got != want || len(seen) != 7 {
			t.Errorf("by %s: %s; want %s", sort, got, want)
		}
	}
	p, err := fx.admin.Waiting(fx.ctx(), wire.QueuesView{By: "sender"})
	if err != nil || len(p.Rows) != 2 || p.Rows[0].Name != "shop0.example" || p.Rows[0].Messages != 7 {
		t.Errorf("by sender: %+v %v", p, err)
	}
	if p, err = fx.admin.Waiting(fx.ctx(), wire.QueuesView{Older: "4h", Name: "A"}); err != nil || len(p.Rows) != 3 {
		t.Errorf("older: %+v %v", p, err)
	}
	_, err = fx.admin.Waiting(fx.ctx(), wire.QueuesView{After: "nonsense"})
	wantKind(t, err, mail.Invalid, "cursor")
}

// An attempt to reach a dead server hangs for minutes. The queue must not appear healthy meanwhile.
func TestRunningAttemptDoesNotHideDeadServer(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.enqueue("account/jansen", "anna@example.net", "info@jansen.example", 100, 3*time.Hour)
	for ago := range 3 {
		fx.failAttempt("account/jansen", "connection timed out", time.Duration(3-ago)*time.Minute)
	}
	noError(t, fx.apply(func(txn *spool.Txn) error {
		_, err := spool.Claim{Queue: "account/jansen", Node: "n1", Session: 8, Until: txn.Now.Add(time.Hour), Cause: spool.CauseTimer}.Apply(txn)
		return err
	}))
	o, err := fx.admin.Overview(fx.ctx())
	if err != nil {
		t.Fatal(err)
	}
	if f := o.Waiting.OldestFails; f == nil || f.Times != 3 || f.Words != "connection timed out" || !f.Trying || time.Since(f.Since) < 2*time.Hour {
		t.Errorf("the oldest: %+v", f)
	}
	if len(o.Reasons) != 1 || o.Reasons[0].Name != wire.WaitsTimeout {
		t.Errorf("it waits because of %+v", o.Reasons)
	}
}

// When the disk fills, the overview first reports that mail is deferred, and how to free the most space.
func TestAFullDiskSaysWhatFreesIt(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	id := fx.enqueue("account/jansen", "flood@x.example", "info@jansen.example", 200<<10, time.Hour)
	fx.must(fx.admin.Act(fx.ctx(), wire.Action{Action: "remove", IDs: []string{id}}, nil))
	fx.admitErr = mail.Fail(mail.LowSpace, "the mail store is low on disk space: 900MiB free of 40GiB, threshold 1GiB")
	fx.setDeps(func(d *Deps) {
		d.Disk = func() (diagnose.Disk, error) {
			return diagnose.Disk{Total: 40 << 30, Free: 900 << 20, DataDir: 2 << 30}, nil
		}
	})
	o, err := fx.admin.Overview(fx.ctx())
	if err != nil {
		t.Fatal(err)
	}
	c := o.Checks[0]
	if c.Verdict != wire.Bad || c.Found != "n1 is deferring new mail: disk nearly full" {
		t.Errorf("%+v", c)
	}
	for _, want := range []string{"Other files take up most of the space: of the 39.1GiB in use, bsmtpd accounts for 2GiB", "still uses 200KiB; to delete it permanently: bsmtpd queue purge ALL"} {
		if !strings.Contains(c.Advice, want) {
			t.Errorf("%q does not say %q", c.Advice, want)
		}
	}
	trash := collect(t, fx.admin.QueuesIn(fx.ctx(), wire.StateTrash, true, false, client.Page{}))
	if len(trash) != 1 || trash[0].Queue != "account/jansen" || trash[0].Messages != 1 || trash[0].Bytes != 200<<10 {
		t.Errorf("the trash: %+v", trash)
	}
	p, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "purge", All: true, DryRun: true}, nil)
	if err != nil || p.Bytes != 200<<10 || p.Done != 1 {
		t.Errorf("a purge would free %+v, %v", p, err)
	}
}

// On-call staff may read only the overview, so it names suspected spam sources and suggests working commands.
func TestTheOverviewNamesSuspects(t *testing.T) {
	fx := newFixture(t)
	for login, status := range map[string]string{"jansen": "suspect", "smit": "unsafe", "visser": "safe"} {
		fx.addAccount(login)
		noError(t, fx.admin.SetRelayStatus(fx.ctx(), mail.Login(login), "-", wire.SetRelayStatus{Status: status}))
	}
	noError(t, fx.admin.Suspend(fx.ctx(), wire.Suspension{Scope: "all", Reason: "works"}))
	fx.recount()
	o, err := fx.admin.Overview(fx.ctx())
	if err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(overviewProblems(o), "; "); !strings.HasSuffix(got, "; warn Customer server suspected of sending spam: password login (account jansen)") {
		t.Error(got)
	}
	for _, f := range o.Checks {
		if f.About == "suspensions" && !strings.HasSuffix(f.Advice, "bsmtpd delivery resume all") {
			t.Error(f.Advice)
		}
	}
}

// A server that defers all mail is harmless at first, but after a day it indicates a fault.
func TestTheOverviewReportsAServerThatDefersAllMail(t *testing.T) {
	for age, wantWarning := range map[time.Duration]bool{time.Hour: false, 26 * time.Hour: true} {
		fx := newFixture(t)
		fx.addAccount("mulder")
		fx.enqueue("account/mulder", "a@b.example", "x@mulder.example", 100, age)
		fx.failAttempt("account/mulder", "451 4.3.0 out of order", time.Minute)
		o, err := fx.admin.Overview(fx.ctx())
		noError(t, err)
		has := slices.ContainsFunc(o.Checks, func(c wire.Finding) bool {
			return strings.HasPrefix(c.Found, "One server has deferred all mail for over 12 hours") && strings.HasSuffix(c.Found, ": mulder")
		})
		if has != wantWarning {
			t.Errorf("after %s: %+v", age, o.Checks)
		}
	}
}

// A customer's server accepts mail for one domain but defers it for another. Without a warning, that would go
// unnoticed.
func TestTheOverviewReportsAServerThatDefersSomeMail(t *testing.T) {
	for _, c := range []struct {
		age         time.Duration
		sent        int
		wantWarning bool
	}{{time.Hour, 1, false}, {26 * time.Hour, 0, false}, {26 * time.Hour, 1, true}} {
		fx := newFixture(t)
		fx.addAccount("mulder")
		fx.enqueue("account/mulder", "a@b.example", "x@mulder.example", 100, c.age)
		noError(t, fx.apply(func(txn *spool.Txn) error {
			if _, err := (spool.Claim{Queue: "account/mulder", Node: "n1", Session: 7, Until: txn.Now.Add(time.Minute), Cause: spool.CauseTimer}).Apply(txn); err != nil {
				return err
			}
			_, err := spool.Finish{Queue: "account/mulder", Session: 7, Outcome: spool.OutcomeDone, Began: txn.Now, Sent: c.sent, Cause: spool.CauseTimer}.Apply(txn)
			return err
		}))
		o, err := fx.admin.Overview(fx.ctx())
		noError(t, err)
		if has := slices.Contains(overviewProblems(o), "warn One server has deferred some messages for over 12 hours while accepting others: mulder"); has != c.wantWarning {
			t.Errorf("%+v: %q", c, overviewProblems(o))
		}
	}
}

// The overview names a server that refuses all mail, and suggests the command that explains why.
func TestTheOverviewNamesServersThatTakeNothing(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("visser")
	fx.enqueue("account/visser", "a@b.example", "x@visser.example", 100, time.Hour)
	noError(t, fx.apply(func(txn *spool.Txn) error {
		return spool.SetProblem{Queue: "account/visser", Rejection: &spool.Rejection{Category: uint8(replyclass.RelayDenied), Remote: "192.0.2.10:25", Reply: mail.Reply{Code: 550, Status: mail.Status{5, 7, 1}, Text: "Unable to relay"}}}.Apply(txn)
	}))
	fx.recount()
	o, err := fx.admin.Overview(fx.ctx())
	noError(t, err)
	if !slices.ContainsFunc(o.Checks, func(c wire.Finding) bool {
		return strings.HasSuffix(c.Found, "been refusing all mail: visser") && strings.Contains(c.Advice, "account explain visser")
	}) {
		t.Errorf("checks = %+v", o.Checks)
	}
}

// The overview reflects new and fixed problems immediately.
func TestTheOverviewIsCurrent(t *testing.T) {
	fx := newFixture(t)
	expect := func(want string) {
		t.Helper()
		o, err := fx.admin.Overview(fx.ctx())
		if got := strings.Join(overviewProblems(o), "; "); err != nil || !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("problems = %s, %v; want %s", got, err, want)
		}
	}
	expect("")
	noError(t, fx.admin.Suspend(fx.ctx(), wire.Suspension{Scope: "all"}))
	expect("bad All delivery has been suspended")
	noError(t, fx.admin.Resume(fx.ctx(), "all"))
	fx.notReady, fx.diskFull = []string{"reworded"}, true
	expect("bad n1 is not accepting mail: disk full")
	fx.notReady, fx.diskFull = nil, false
	expect("")
}
