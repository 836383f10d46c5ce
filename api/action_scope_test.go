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
func withStoredMail(t *testing.T) (*fixture, string) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.enqueue("account/jansen", "anna@example.net", "info@jansen.example", 100, 2*time.Hour)
	return fx, fx.enqueue("mailbox/jansen", "anna@example.net", "info@jansen.example", 100, 2*time.Hour)
}

// wantEffect checks the dry run and the selection of an action.
func (fx *fixture) wantEffect(name string, a wire.Action, messages int64, counts wire.MailboxCounts) {
	fx.t.Helper()
	if sel, err := fx.admin.Select(fx.ctx(), a); err != nil || sel.Messages != messages || sel.MailboxCounts != counts {
		fx.t.Errorf("%s %s: selection = %d, %+v, %v; want %d, %+v", a.Action, name, sel.Messages, sel.MailboxCounts, err, messages, counts)
	}
	a.DryRun = true
	if p, err := fx.admin.Act(fx.ctx(), a, nil); err != nil || p.Done != messages || p.MailboxCounts != counts {
		fx.t.Errorf("%s %s: dry run = %+v, %v; want %d, %+v", a.Action, name, p, err, messages, counts)
	}
}

func TestActionsSkipMailboxesThatAreNotNamed(t *testing.T) {
	fx, stored := withStoredMail(t)
	fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Inactive: new("bill not paid")}))
	noError(t, fx.admin.RemoveDomain(fx.ctx(), "jansen.example"))
	skipped, included := wire.MailboxCounts{SkippedMailboxes: 1}, wire.MailboxCounts{InMailboxes: 1}
	for _, action := range []string{"hold", "bounce", "remove"} {
		fx.wantEffect("all", wire.Action{Action: action, All: true}, 1, skipped)
		for name, f := range map[string]wire.Filter{"age": {MinAge: "1h"}, "sender": {Sender: "@example.net"}, "whom": {Whom: "example.net"},
			"domain": {Domain: "jansen.example"}, "account": {Account: "jansen"}} {
			fx.wantEffect(name, wire.Action{Action: action, Filter: &f}, 1, skipped)
		}
		fx.wantEffect("ID", wire.Action{Action: action, IDs: []string{stored}}, 0, skipped)
		fx.wantEffect("ID and mailbox", wire.Action{Action: action, IDs: []string{"mailbox/jansen:" + stored}}, 1, included)
		fx.wantEffect("ID and state", wire.Action{Action: action, IDs: []string{stored}, Filter: &wire.Filter{State: wire.StateMailbox}}, 1, included)
		queued := wire.Action{Action: action, IDs: []string{stored}, Filter: &wire.Filter{State: wire.StateQueued}}
		fx.wantEffect("ID of queued mail", queued, 0, wire.MailboxCounts{})
		fx.wantEffect("state", wire.Action{Action: action, All: true, Filter: &wire.Filter{State: wire.StateMailbox}}, 1, included)
		fx.wantEffect("queue", wire.Action{Action: action, Filter: &wire.Filter{Queue: "mailbox/jansen"}}, 1, included)
		fx.wantEffect("queues", wire.Action{Action: action, Filter: &wire.Filter{}, Queues: []string{"mailbox/jansen"}}, 1, included)
	}

	held, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "hold", IDs: []string{"mailbox/jansen:" + stored}}, nil)
	noError(t, err)
	fx.wantEffect("all", wire.Action{Action: "release", All: true}, 0, skipped) // the queued message is not on hold
	held.Undo.Since, held.Undo.Until = held.Undo.Since.Add(-time.Minute), held.Undo.Until.Add(time.Minute)
	fx.wantEffect("undo", wire.Action{Action: "release", Filter: &wire.Filter{}, Undo: held.Undo}, 1, included)
}

// Otherwise removing a rule's mail and then ending the rule would show that mail to the customer.
func TestRuleFilterNamesTheMailThatTheRuleHoldsInAMailbox(t *testing.T) {
	fx, stored := withStoredMail(t)
	id, _ := mail.ParseID(stored)
	noError(t, fx.apply(func(txn *spool.Txn) error {
		_, err := spool.Act{Action: spool.ActHold, Items: []spool.Item{{Queue: "mailbox/jansen", ID: id}}, By: "rule 1"}.Apply(txn)
		return err
	}))
	for _, action := range []string{"remove", "release"} {
		fx.wantEffect("rule", wire.Action{Action: action, Filter: &wire.Filter{Rule: 1}}, 1, wire.MailboxCounts{InMailboxes: 1})
	}
}

func TestEmptyConditionsDoNotSelectEverything(t *testing.T) {
	fx, _ := withStoredMail(t)
	for _, filter := range []string{`"max_age":"0s"`, `"min_age":"0s"`, `"max_size":-1`, `"sender":" "`, `"recipient":" "`,
		`"min_age":"1h","account":""`, `"min_age":"1h","rule":0`} {
		if code, text := fx.rawAdmin("POST", wire.Prefix+"/messages/actions", `{"action":"remove","filter":{`+filter+`}}`); code/100 != 4 {
			t.Errorf("%s: %d %s", filter, code, text)
		}
	}
}

func TestStoredMailIsNotWaiting(t *testing.T) {
	fx, _ := withStoredMail(t)
	o, err := fx.admin.Overview(fx.ctx())
	if noError(t, err); o.Waiting.Messages != 1 || o.Boxed != 1 || len(o.Reasons) != 1 {
		t.Errorf("overview = %+v, %d stored, reasons %+v; want one waiting and one stored message", o.Waiting, o.Boxed, o.Reasons)
	}
	for _, view := range []wire.QueuesView{{}, {By: "sender"}, {By: "client"}, {Name: "jansen"}, {Name: "mailbox/"}, {Why: wire.WaitsMailbox}} {
		page, err := fx.admin.Waiting(fx.ctx(), view)
		wantMailbox := view.Name == "mailbox/" || view.Why != ""
		if noError(t, err); page.Total.Messages != 1 || (page.Rows[0].Name == "mailbox/jansen") != wantMailbox {
			t.Errorf("view %+v = %+v", view, page.Rows)
		}
	}
}

// deleteByPOP3 queues a message and lets the customer delete it by POP3. It returns the ID.
func (fx *fixture) deleteByPOP3(login string) string {
	fx.t.Helper()
	to := "info@" + login + ".example"
	text := fx.enqueue("account/"+login, "anna@example.net", to, 100, 0)
	id, _ := mail.ParseID(text)
	if err := fx.apply(func(txn *spool.Txn) error {
		_, err := txn.RemoveCopies(spool.Item{Queue: spool.AccountQueue(mail.Login(login)), ID: id}, []mail.Address{mail.Address(to)},
			spool.RemoveOptions{Kind: spool.DispositionFetched, By: "POP3", MaxTrashBytes: 1 << 20})
		return err
	}); err != nil {
		fx.t.Fatal(err)
	}
	return text
}

func TestDeletedMailIsRestoredOnlyOnRequest(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("smit")
	id, other := fx.deleteByPOP3("jansen"), fx.deleteByPOP3("smit")
	for name, a := range map[string]wire.Action{"ID": {IDs: []string{id}}, "all": {All: true}, "account": {Filter: &wire.Filter{Account: "jansen"}}} {
		n := map[bool]int64{true: 2, false: 1}[a.All]
		a.Action = "requeue"
		fx.wantEffect(name, a, 0, wire.MailboxCounts{})
		a.Deleted = true
		fx.wantEffect(name+" deleted", a, n, wire.MailboxCounts{InMailboxes: n, Deleted: n})
		a.Action, a.Deleted = "purge", false
		fx.wantEffect(name, a, n, wire.MailboxCounts{Deleted: n})
	}
	_, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "remove", All: true, Deleted: true}, nil)
	wantKind(t, err, mail.Invalid, "requeued or purged")

	rest := collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{State: wire.StateDeleted}, client.Page{After: "mailbox/jansen:" + id}))
	if len(rest) != 1 || rest[0].QueueID != other || rest[0].QueueName != wire.StateDeleted {
		t.Errorf("second page of deleted mail = %+v", rest)
	}
	_, err = fx.admin.Act(fx.ctx(), wire.Action{Action: "requeue", IDs: []string{id}, Deleted: true}, nil)
	noError(t, err)
	if all := collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{}, client.Page{})); len(all) != 1 || all[0].Queue != "mailbox/jansen" {
		t.Errorf("messages after the restore = %+v, want one in the mailbox", all)
	}
}

func TestCustomersCannotReachDeletedMail(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	id := fx.deleteByPOP3("jansen")
	noError(t, fx.setTokens("app admin "+digest("secret")+" jansen"))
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
		code, text := fx.rawRequest(fx.tcp.URL, c.method, wire.Prefix+c.path, c.body, "Authorization", "Bearer secret")
		if code != c.code || code == 200 && !strings.Contains(text, `"done":0`) {
			t.Errorf("%s %s %s = %d %s, want %d", c.method, c.path, c.body, code, text, c.code)
		}
	}
}

func TestFolderFilterSelectsOnlyStoredMail(t *testing.T) {
	fx, _ := withStoredMail(t)
	inbox, junk := &wire.Filter{Folder: "inbox"}, &wire.Filter{Folder: "Junk"}
	fx.wantEffect("inbox", wire.Action{Action: "remove", Filter: inbox}, 1, wire.MailboxCounts{InMailboxes: 1})
	fx.wantEffect("junk", wire.Action{Action: "remove", Filter: junk}, 0, wire.MailboxCounts{})
	for _, all := range []wire.Action{{Action: "remove", All: true}, {Action: "remove", Filter: inbox}} {
		_, err := fx.admin.Act(fx.ctx(), all, nil)
		noError(t, err)
	}
	fx.wantEffect("inbox", wire.Action{Action: "purge", Filter: inbox}, 1, wire.MailboxCounts{})
	fx.wantEffect("junk", wire.Action{Action: "purge", Filter: junk}, 0, wire.MailboxCounts{})
	junk.State = wire.StateDeferred
	if _, err := fx.admin.Select(fx.ctx(), wire.Action{Action: "remove", Filter: junk}); mail.KindOf(err) != mail.Invalid {
		t.Errorf("a folder of deferred mail: %v", err)
	}
}

func TestAnAccountsFolderIncludesItsUserMailboxes(t *testing.T) {
	fx := newSchoolFixture(t, "")
	fx.enqueue("mailbox/ursula", "anna@example.net", ursulaAddress, 100, time.Hour)
	remove := wire.Action{Action: "remove", Filter: &wire.Filter{Account: "jansen", Folder: "inbox"}}
	fx.wantEffect("inbox", remove, 1, wire.MailboxCounts{InMailboxes: 1})
	fx.must(fx.admin.Act(fx.ctx(), remove, nil))
	fx.wantEffect("inbox", wire.Action{Action: "requeue", Filter: remove.Filter}, 1, wire.MailboxCounts{InMailboxes: 1})
}
