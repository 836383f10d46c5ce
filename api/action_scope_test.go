package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// withStoredMail returns an account with one queued message and one stored message, and the ID of the latter.
func withStoredMail(t *testing.T) (*town, string) {
	w := newTown(t)
	w.account("jansen")
	w.mail("account/jansen", "anna@example.net", "info@jansen.example", 100, 2*time.Hour)
	return w, w.mail("mailbox/jansen", "anna@example.net", "info@jansen.example", 100, 2*time.Hour)
}

// wantEffect checks the dry run and the selection of an action.
func (w *town) wantEffect(name string, a wire.Action, messages int64, counts wire.MailboxCounts) {
	w.t.Helper()
	if sel, err := w.admin.Select(w.ctx(), a); err != nil || sel.Messages != messages || sel.MailboxCounts != counts {
		w.t.Errorf("%s %s: selection = %d, %+v, %v; want %d, %+v", a.Action, name, sel.Messages, sel.MailboxCounts, err, messages, counts)
	}
	a.DryRun = true
	if p, err := w.admin.Act(w.ctx(), a, nil); err != nil || p.Done != messages || p.MailboxCounts != counts {
		w.t.Errorf("%s %s: dry run = %+v, %v; want %d, %+v", a.Action, name, p, err, messages, counts)
	}
}

func TestBulkActionsSkipMailboxesThatAreNotNamed(t *testing.T) {
	w, stored := withStoredMail(t)
	skipped, included := wire.MailboxCounts{SkippedMailboxes: 1}, wire.MailboxCounts{InMailboxes: 1}
	for _, action := range []string{"hold", "bounce", "remove"} {
		w.wantEffect("all", wire.Action{Action: action, All: true}, 1, skipped)
		for name, f := range map[string]wire.Filter{"age": {MinAge: "1h"}, "sender": {Sender: "@example.net"}, "whom": {Whom: "example.net"},
			"domain": {Domain: "jansen.example"}, "account": {Account: "jansen"}} {
			w.wantEffect(name, wire.Action{Action: action, Filter: &f}, 1, skipped)
		}
		w.wantEffect("ID", wire.Action{Action: action, IDs: []string{stored}}, 1, included)
		w.wantEffect("state", wire.Action{Action: action, All: true, Filter: &wire.Filter{State: wire.StateMailbox}}, 1, included)
		w.wantEffect("queue", wire.Action{Action: action, Filter: &wire.Filter{Queue: "mailbox/jansen"}}, 1, included)
		w.wantEffect("queues", wire.Action{Action: action, Filter: &wire.Filter{}, Queues: []string{"mailbox/jansen"}}, 1, included)
	}

	held, err := w.admin.Act(w.ctx(), wire.Action{Action: "hold", IDs: []string{stored}}, nil)
	run(t, err)
	w.wantEffect("all", wire.Action{Action: "release", All: true}, 1, skipped)
	held.Undo.Since, held.Undo.Until = held.Undo.Since.Add(-time.Minute), held.Undo.Until.Add(time.Minute)
	w.wantEffect("undo", wire.Action{Action: "release", Filter: &wire.Filter{}, Undo: held.Undo}, 1, included)
}

// Otherwise removing a rule's mail and then ending the rule would show that mail to the customer.
func TestRuleFilterNamesTheMailThatTheRuleHoldsInAMailbox(t *testing.T) {
	w, stored := withStoredMail(t)
	id, _ := mail.ParseID(stored)
	run(t, w.apply(func(m *spool.Txn) error {
		_, err := spool.Act{Action: spool.ActHold, Items: []spool.Item{{Queue: "mailbox/jansen", ID: id}}, By: "rule 1"}.Apply(m)
		return err
	}))
	for _, action := range []string{"remove", "release"} {
		w.wantEffect("rule", wire.Action{Action: action, Filter: &wire.Filter{Rule: 1}}, 1, wire.MailboxCounts{InMailboxes: 1})
	}
}

func TestAccountFilterNamesTheMailboxOfALeavingCustomer(t *testing.T) {
	w, _ := withStoredMail(t)
	offboard := wire.Action{Action: "bounce", Filter: &wire.Filter{Account: "jansen"}}
	setInactive := func(why string) {
		_, err := w.admin.SetAccount(w.ctx(), "jansen", wire.AccountPatch{Inactive: &why})
		run(t, err)
	}
	setInactive("has left")
	w.wantEffect("inactive", offboard, 2, wire.MailboxCounts{InMailboxes: 1})
	setInactive("")
	run(t, w.admin.RemoveDomain(w.ctx(), "jansen.example"))
	w.wantEffect("no domains", offboard, 2, wire.MailboxCounts{InMailboxes: 1})
	w.wantEffect("all", wire.Action{Action: "bounce", All: true}, 1, wire.MailboxCounts{SkippedMailboxes: 1})
}

func TestStoredMailIsNotWaiting(t *testing.T) {
	w, _ := withStoredMail(t)
	o, err := w.admin.Overview(w.ctx())
	if run(t, err); o.Waiting.Messages != 1 || o.Boxed != 1 || len(o.Reasons) != 1 {
		t.Errorf("overview = %+v, %d stored, reasons %+v; want one waiting and one stored message", o.Waiting, o.Boxed, o.Reasons)
	}
	for _, view := range []wire.QueuesView{{}, {By: "sender"}, {By: "client"}, {Name: "jansen"}, {Name: "mailbox/"}, {Why: wire.WaitsMailbox}} {
		page, err := w.admin.Waiting(w.ctx(), view)
		wantMailbox := view.Name == "mailbox/" || view.Why != ""
		if run(t, err); page.Total.Messages != 1 || (page.Rows[0].Name == "mailbox/jansen") != wantMailbox {
			t.Errorf("view %+v = %+v", view, page.Rows)
		}
	}
}

// collected queues a message and lets the customer delete it by POP3. It returns the ID.
func (w *town) collected(login string) string {
	w.t.Helper()
	to := "info@" + login + ".example"
	text := w.mail("account/"+login, "anna@example.net", to, 100, 0)
	id, _ := mail.ParseID(text)
	if err := w.apply(func(m *spool.Txn) error {
		_, err := m.RemoveCopies(spool.Item{Queue: spool.AccountQueue(mail.Login(login)), ID: id}, []mail.Address{mail.Address(to)},
			spool.RemoveOptions{Kind: spool.DispositionFetched, By: "POP3", MaxTrashBytes: 1 << 20})
		return err
	}); err != nil {
		w.t.Fatal(err)
	}
	return text
}

func TestDeletedMailIsRestoredOnlyOnRequest(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.account("smit")
	id, other := w.collected("jansen"), w.collected("smit")
	for name, a := range map[string]wire.Action{"ID": {IDs: []string{id}}, "all": {All: true}, "account": {Filter: &wire.Filter{Account: "jansen"}}} {
		n := map[bool]int64{true: 2, false: 1}[a.All]
		a.Action = "requeue"
		w.wantEffect(name, a, 0, wire.MailboxCounts{})
		a.Deleted = true
		w.wantEffect(name+" deleted", a, n, wire.MailboxCounts{InMailboxes: n, Deleted: n})
		a.Action, a.Deleted = "purge", false
		w.wantEffect(name, a, n, wire.MailboxCounts{Deleted: n})
	}
	_, err := w.admin.Act(w.ctx(), wire.Action{Action: "remove", All: true, Deleted: true}, nil)
	wantKind(t, err, mail.Invalid, "requeued or purged")

	rest := collect(t, w.admin.Messages(w.ctx(), wire.Filter{State: wire.StateDeleted}, client.Page{After: "mailbox/jansen:" + id}))
	if len(rest) != 1 || rest[0].QueueID != other || rest[0].QueueName != wire.StateDeleted {
		t.Errorf("second page of deleted mail = %+v", rest)
	}
	_, err = w.admin.Act(w.ctx(), wire.Action{Action: "requeue", IDs: []string{id}, Deleted: true}, nil)
	run(t, err)
	if all := collect(t, w.admin.Messages(w.ctx(), wire.Filter{}, client.Page{})); len(all) != 1 || all[0].Queue != "mailbox/jansen" {
		t.Errorf("messages after the restore = %+v, want one in the mailbox", all)
	}
}

func TestCustomersCannotReachDeletedMail(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	id := w.collected("jansen")
	run(t, w.tokens("app admin "+digest("secret")+" jansen"))
	for _, c := range []struct {
		method, path, body string
		code               int
	}{
		{"GET", "/messages?state=deleted", "", 403},
		{"GET", "/queues?state=deleted", "", 403},
		{"GET", "/messages/" + id + "/body", "", 404},
		{"POST", "/messages/actions", `{"action":"requeue","deleted":true,"ids":["` + id + `"]}`, 403},
		{"POST", "/messages/actions", `{"action":"purge","all":true}`, 200},
	} {
		code, text := w.raw(w.tcp.URL, c.method, wire.Prefix+c.path, c.body, "Authorization", "Bearer secret")
		if code != c.code || code == 200 && !strings.Contains(text, `"done":0`) {
			t.Errorf("%s %s %s = %d %s, want %d", c.method, c.path, c.body, code, text, c.code)
		}
	}
}
