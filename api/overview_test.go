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

// told are the findings that somebody must look at.
func told(o wire.Overview) (out []string) {
	for _, f := range o.Checks {
		if f.Verdict != wire.OK {
			out = append(out, string(f.Verdict)+" "+f.Found)
		}
	}
	return out
}

// recount lets a town count anew.
func (w *town) recount() {
	w.server.resources.overview.Close()
	w.server.resources.overview.Init()
}

func TestHowAllIs(t *testing.T) {
	w := newTown(t)
	o, err := w.admin.Overview(w.ctx())
	if err != nil || len(told(o)) > 0 || o.Waiting.Messages != 0 || len(o.Members) != 1 || !o.Members[0].Ready {
		t.Fatalf("an idle town: %+v %v", o, err)
	}
	for _, login := range []string{"jansen", "smit", "bakker", "visser", "mulder"} {
		w.account(login)
		w.mail("account/"+login, "a@x.example", "info@"+login+".example", 100, 3*time.Hour)
	}
	w.mail("account/jansen", "b@x.example", "info@jansen.example", 100, 0)
	w.mail("mailbox/smit", "b@x.example", "info@smit.example", 100, 48*time.Hour)
	w.letter("kept", "quarantine/smit")
	w.attempt("account/jansen", "connect to 192.0.2.10:25: connection refused", 0)
	w.attempt("account/smit", "554 5.7.1 go away", 0)
	run(t, w.admin.HoldQueue(w.ctx(), "account/bakker", wire.QueueHold{Reason: "holiday"}))
	for _, event := range []string{"start", "stop"} {
		w.must(w.admin.SendLogin(w.ctx(), wire.LoginEvent{Login: "visser", Event: event, NAS: "nas1", Session: "1"}))
	}
	w.notReady = []string{"the disk is full"}
	w.recount()
	if o, err = w.admin.Overview(w.ctx()); err != nil {
		t.Fatal(err)
	}
	if o.Waiting.Messages != 6 || o.Waiting.Queues != 5 || o.Kept != 1 || o.Boxed != 1 || o.Waiting.Ages[0] != 1 || o.Waiting.Ages[6] != 5 || o.Waiting.Ages[9] != 0 || o.Waiting.OldestQueue == "mailbox/smit" {
		t.Errorf("%+v", o.Waiting)
	}
	why := map[string]int64{}
	for _, r := range o.Reasons {
		why[r.Name] = r.Messages
	}
	if got := fmt.Sprint(why); got != "map[closed:2 denied:1 held:1 offline:1 turn:1]" {
		t.Errorf("it waits for %s", got)
	}
	if got := told(o); len(got) != 1 || got[0] != "bad n1 is not accepting mail" || o.Checks[0].Verdict != wire.Bad {
		t.Errorf("%q", got)
	}
}

// Whoever turns the pages sees each queue once, whatever came meanwhile.
func TestPagesOfWhatWaits(t *testing.T) {
	w := newTown(t)
	for i := range 7 {
		login := fmt.Sprintf("a%d", i)
		w.account(login)
		for range 1 + i%3 {
			w.mail("account/"+login, "a@shop"+fmt.Sprint(i%2)+".example", "x@"+login+".example", 100, time.Duration(i)*time.Hour)
		}
	}
	for _, sort := range []string{"messages", "oldest", "size", "quota", "name"} {
		seen, view := []string{}, wire.QueuesView{Sort: sort, Limit: 3}
		for {
			p, err := w.admin.Waiting(w.ctx(), view)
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
	p, err := w.admin.Waiting(w.ctx(), wire.QueuesView{By: "sender"})
	if err != nil || len(p.Rows) != 2 || p.Rows[0].Name != "shop0.example" || p.Rows[0].Messages != 7 {
		t.Errorf("by sender: %+v %v", p, err)
	}
	if p, err = w.admin.Waiting(w.ctx(), wire.QueuesView{Older: "4h", Name: "A"}); err != nil || len(p.Rows) != 3 {
		t.Errorf("older: %+v %v", p, err)
	}
	_, err = w.admin.Waiting(w.ctx(), wire.QueuesView{After: "nonsense"})
	wantKind(t, err, mail.Invalid, "cursor")
}

// A session that tries a dead server hangs for minutes: until it ends the queue looked healthy.
func TestAnAttemptAtWorkDoesNotHideThatTheServerIsDead(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.mail("account/jansen", "anna@example.net", "info@jansen.example", 100, 3*time.Hour)
	for ago := range 3 {
		w.attempt("account/jansen", "connection timed out", time.Duration(3-ago)*time.Minute)
	}
	run(t, w.apply(func(m *spool.Txn) error {
		_, err := spool.Claim{Queue: "account/jansen", Node: "n1", Session: 8, Until: m.Now.Add(time.Hour), Cause: spool.CauseTimer}.Apply(m)
		return err
	}))
	o, err := w.admin.Overview(w.ctx())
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

// The disk fills at night. Whoever looks hears at once that mail is refused, and what frees the most.
func TestAFullDiskSaysWhatFreesIt(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	id := w.mail("account/jansen", "flood@x.example", "info@jansen.example", 200<<10, time.Hour)
	w.must(w.admin.Act(w.ctx(), wire.Action{Action: "remove", IDs: []string{id}}, nil))
	w.refuses = mail.Fail(mail.LowSpace, "the mail store is low on disk space: 900MiB free of 40GiB, threshold 1GiB")
	w.setDeps(func(d *Deps) {
		d.Disk = func() (diagnose.Disk, error) {
			return diagnose.Disk{Total: 40 << 30, Free: 900 << 20, DataDir: 2 << 30}, nil
		}
	})
	o, err := w.admin.Overview(w.ctx())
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
	trash := collect(t, w.admin.QueuesIn(w.ctx(), wire.StateTrash, true, false, client.Page{}))
	if len(trash) != 1 || trash[0].Queue != "account/jansen" || trash[0].Messages != 1 || trash[0].Bytes != 200<<10 {
		t.Errorf("the trash: %+v", trash)
	}
	p, err := w.admin.Act(w.ctx(), wire.Action{Action: "purge", All: true, DryRun: true}, nil)
	if err != nil || p.Bytes != 200<<10 || p.Done != 1 {
		t.Errorf("a purge would free %+v, %v", p, err)
	}
}

// At night the overview is all that somebody looks at: it names who may be sending spam, and says commands that work.
func TestTheOverviewNamesSuspects(t *testing.T) {
	w := newTown(t)
	for login, status := range map[string]string{"jansen": "suspect", "smit": "unsafe", "visser": "safe"} {
		w.account(login)
		run(t, w.admin.SetRelayStatus(w.ctx(), mail.Login(login), "-", wire.SetRelayStatus{Status: status}))
	}
	run(t, w.admin.Suspend(w.ctx(), wire.Suspension{Scope: "all", Reason: "works"}))
	w.recount()
	o, err := w.admin.Overview(w.ctx())
	if err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(told(o), "; "); !strings.HasSuffix(got, "; warn Customer server suspected of sending spam: password login (account jansen)") {
		t.Error(got)
	}
	for _, f := range o.Checks {
		if f.About == "suspensions" && !strings.HasSuffix(f.Advice, "bsmtpd delivery resume all") {
			t.Error(f.Advice)
		}
	}
}

// A server that says "later" to everything harms nobody at first. After a day it has a fault, and its customer gets nothing.
func TestAServerThatAlwaysSaysLaterIsToldOf(t *testing.T) {
	for age, told := range map[time.Duration]bool{time.Hour: false, 26 * time.Hour: true} {
		w := newTown(t)
		w.account("mulder")
		w.mail("account/mulder", "a@b.example", "x@mulder.example", 100, age)
		w.attempt("account/mulder", "451 4.3.0 out of order", time.Minute)
		o, err := w.admin.Overview(w.ctx())
		run(t, err)
		has := slices.ContainsFunc(o.Checks, func(c wire.Finding) bool {
			return strings.HasPrefix(c.Found, "One server has deferred all mail for over 12 hours") && strings.HasSuffix(c.Found, ": mulder")
		})
		if has != told {
			t.Errorf("after %s: %+v", age, o.Checks)
		}
	}
}

// His server lacks one of his domains, and takes the mail for the other. Whoever has written there waits, and nobody else
// would hear of it.
func TestMailThatAServerLeavesIsToldOf(t *testing.T) {
	for _, c := range []struct {
		age  time.Duration
		sent int
		told bool
	}{{time.Hour, 1, false}, {26 * time.Hour, 0, false}, {26 * time.Hour, 1, true}} {
		w := newTown(t)
		w.account("mulder")
		w.mail("account/mulder", "a@b.example", "x@mulder.example", 100, c.age)
		run(t, w.apply(func(m *spool.Txn) error {
			if _, err := (spool.Claim{Queue: "account/mulder", Node: "n1", Session: 7, Until: m.Now.Add(time.Minute), Cause: spool.CauseTimer}).Apply(m); err != nil {
				return err
			}
			_, err := spool.Finish{Queue: "account/mulder", Session: 7, Outcome: spool.OutcomeDone, Began: m.Now, Sent: c.sent, Cause: spool.CauseTimer}.Apply(m)
			return err
		}))
		o, err := w.admin.Overview(w.ctx())
		run(t, err)
		if has := slices.Contains(told(o), "warn One server has deferred some messages for over 12 hours while accepting others: mulder"); has != c.told {
			t.Errorf("%+v: %q", c, told(o))
		}
	}
}

// A server that takes nothing is named, with the command that says what it wants.
func TestTheOverviewNamesServersThatTakeNothing(t *testing.T) {
	w := newTown(t)
	w.account("visser")
	w.mail("account/visser", "a@b.example", "x@visser.example", 100, time.Hour)
	run(t, w.apply(func(m *spool.Txn) error {
		return spool.SetProblem{Queue: "account/visser", Rejection: &spool.Rejection{Category: uint8(replyclass.RelayDenied), Remote: "192.0.2.10:25", Reply: mail.Reply{Code: 550, Status: mail.Status{5, 7, 1}, Text: "Unable to relay"}}}.Apply(m)
	}))
	w.recount()
	o, err := w.admin.Overview(w.ctx())
	run(t, err)
	if !slices.ContainsFunc(o.Checks, func(c wire.Finding) bool {
		return strings.HasSuffix(c.Found, "been refusing all mail: visser") && strings.Contains(c.Advice, "account explain visser")
	}) {
		t.Errorf("told: %+v", o.Checks)
	}
}

// What an operator has just mended is well when he looks again, and what broke a moment ago is not.
func TestTheOverviewIsOfNow(t *testing.T) {
	w := newTown(t)
	look := func(want string) {
		t.Helper()
		o, err := w.admin.Overview(w.ctx())
		if got := strings.Join(told(o), "; "); err != nil || !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("told: %s %v; want %s", got, err, want)
		}
	}
	look("")
	run(t, w.admin.Suspend(w.ctx(), wire.Suspension{Scope: "all"}))
	look("bad All delivery has been suspended")
	run(t, w.admin.Resume(w.ctx(), "all"))
	w.notReady = []string{wire.NoSpace}
	look("bad n1 is not accepting mail: disk full")
	w.notReady = nil
	look("")
}
