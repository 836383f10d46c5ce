package api

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// The endpoints that support can call only in part; see testdata/roles.txt.
func TestSupportRole(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addUser("sam", "support")
	fx.addUserMailbox(fx.admin, wire.AddUserMailbox{Address: annaAddress, Quota: 1 << 30})
	ctx, support := fx.ctx(), fx.logIn("sam", longPassword)
	size := func(bytes int64) *int64 { return &bytes }

	t.Run("quota of an account", func(t *testing.T) {
		set := func(p wire.AccountPatch) error { return errOf(support.SetAccount(ctx, "jansen", p)) }
		noError(t, set(wire.AccountPatch{Quota: size(50 << 30), UnlessOverQuota: true}))
		wantKind(t, set(wire.AccountPatch{Quota: size(49 << 30)}), mail.Denied, "lower it from 50GiB")
		wantKind(t, set(wire.AccountPatch{Quota: size(0)}), mail.Denied, "lower it from 50GiB")
		for _, p := range []wire.AccountPatch{
			{Route: new("mail.else.example")}, {Addresses: &[]string{}}, {Contact: new(mail.Address("x@else.example"))},
			{Inactive: new("unpaid")}, {Filter: wire.Filters{"spam": "reject"}}, {AddRelayNetworks: []string{"192.0.2.0/24"}},
		} {
			p.Quota = size(60 << 30)
			wantKind(t, set(p), mail.Denied, "only raise the quota")
		}
		if a, err := support.Account(ctx, "jansen"); err != nil || a.QuotaBytes != 50<<30 {
			t.Errorf("got quota %d, %v; want 50 GiB", a.QuotaBytes, err)
		}
	})

	t.Run("quota of a user mailbox", func(t *testing.T) {
		set := func(p wire.UserMailboxPatch) error {
			return errOf(support.SetUserMailbox(ctx, "jansen", annaAddress, p))
		}
		noError(t, set(wire.UserMailboxPatch{Quota: size(2 << 30)}))
		wantKind(t, set(wire.UserMailboxPatch{Quota: size(1 << 30), UnlessOverQuota: true}), mail.Denied, "lower it from 2GiB")
		wantKind(t, set(wire.UserMailboxPatch{AddAliases: []mail.Address{"boss"}}), mail.Denied, "only raise the quota")
	})

	t.Run("quarantine", func(t *testing.T) {
		ids := []string{fx.quarantineSpam("jansen", "content: words: 'winner' (7.5)", "x@jansen.example")}
		fx.quarantine("jansen", policy.Summary{Verdict: policy.Quarantine, Node: "n1", Category: policy.CategoryVirus}, "x@jansen.example")
		for _, a := range []wire.Action{
			{Action: "remove", IDs: ids}, {Action: "release", IDs: ids, Learn: true}, {Action: "release", IDs: ids, AllowSender: true, DryRun: true},
			{Action: "release", Filter: &wire.Filter{Subject: "won"}, DryRun: true},
		} {
			wantKind(t, errOf(support.ActOnQuarantine(ctx, a, nil)), mail.Denied, "")
		}
		for _, q := range collect(t, support.QuarantinePreviewsNewestFirst(ctx, wire.Filter{}, client.Page{})) {
			if q.From+q.Subject+q.Words != "" || strings.Contains(q.Reason, "winner") {
				t.Errorf("support sees %+v", q)
			}
		}
		p, err := support.ActOnQuarantine(ctx, wire.Action{Action: "release", All: true}, nil)
		noError(t, err)
		if p.Done != 1 || p.Barred != 1 {
			t.Errorf("got %+v; want the spam released and the virus barred", p)
		}
	})
}

func TestSupportEditsOnlyNarrowEntriesOfACustomer(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addUser("sam", "support")
	ctx, support := fx.ctx(), fx.logIn("sam", longPassword)
	put := func(account mail.Login, whom string) error {
		return errOf(support.PutEntry(ctx, wire.ListPut{Sure: true, Whom: whom, List: "allow", Account: account}))
	}
	for _, whom := range []string{"a@shop.example", "shop.co.uk", "news.shop.example", "192.0.2.1/32", "2001:db8::1"} {
		noError(t, put("jansen", whom))
	}
	for _, whom := range []string{"com", "co.uk", "192.0.2.0/31", "2001:db8::/64"} {
		wantKind(t, put("jansen", whom), mail.Denied, "ask an operator")
	}
	fx.must(fx.admin.PutEntry(ctx, wire.ListPut{Whom: "spam.example", List: "block", Final: true}))
	wantKind(t, put("", "spam.example"), mail.Denied, "ask an operator")
	wantKind(t, errOf(support.RemoveEntry(ctx, client.ListFilter{Whom: "spam.example"}, "")), mail.Denied, "ask an operator")
	wantKind(t, put("", "a@spam.example"), mail.Denied, "only block one address")
	fx.must(support.PutEntry(ctx, wire.ListPut{Whom: "a@spam.example", List: "block"}))
	fx.must(support.RemoveEntry(ctx, client.ListFilter{Whom: "a@spam.example"}, ""))
	fx.must(fx.admin.PutEntry(ctx, wire.ListPut{Whom: "a@spam.example", List: "block", Final: true}))
	wantKind(t, errOf(support.RemoveEntry(ctx, client.ListFilter{Whom: "a@spam.example"}, "")), mail.Denied, "was added by")
	wantKind(t, errOf(support.PutEntry(ctx, wire.ListPut{Whom: "a@jansen.example", List: "block", Sure: true})), mail.Denied, "only an operator")
	file := strings.NewReader("whom,account\nspam.example,\nnl,jansen\nx.example,jansen\n")
	if p, err := support.ImportEntries(ctx, file, "f", client.ListFilter{}, wire.ListPut{Sure: true}, nil); err != nil || p.Done != 1 || p.Failed != 2 {
		t.Errorf("import: got %+v, %v; want only the last line imported", p, err)
	}
	if _, page := fx.newBrowser("eva", "support").get("/rules"); strings.Contains(page, "/rules/remove") {
		t.Errorf("the page offers support to remove an operator's entry:\n%s", page)
	}
}

func TestSupportUsesThePortalForms(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.enqueue("account/jansen", "a@x.example", "info@jansen.example", 10, time.Hour)
	support, helpdesk := fx.newBrowser("sam", "support"), fx.newBrowser("anna", "helpdesk")
	for _, c := range []struct {
		path string
		form url.Values
		want string
	}{
		{"/customers/jansen/quota", url.Values{"quota": {"1 KiB"}}, "more than the current quota"},
		{"/customers/jansen/quota", url.Values{"quota": {"40 GiB"}}, "is now 40GiB"},
		{"/customers/jansen/hold", url.Values{"reason": {"new server"}}, "Release mail"},
		{"/customers/jansen/release", nil, "Hold…"},
		{"/rules/add", url.Values{"whom": {"a@x.example"}, "list": {"allow"}, "account": {"jansen"}, "reason": {"call"}}, "Remove…"},
		{"/rules/remove", url.Values{"whom": {"a@x.example"}, "account": {"jansen"}}, "removed"},
	} {
		if code, _ := helpdesk.post(c.path, c.form); code != 403 {
			t.Errorf("%s: the help desk gets status %d", c.path, code)
		}
		if _, page := support.post(c.path, c.form); !strings.Contains(page, c.want) {
			t.Errorf("%s: want %q in\n%s", c.path, c.want, page)
		}
	}
}

func TestWarningsSayWhoCanRunTheirCommands(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addUser("sam", "support")
	ctx := fx.ctx()
	var got []string
	support := fx.logIn("sam", longPassword).CollectWarnings(&got)
	id := fx.enqueue("account/jansen", "a@remote.example", "b@jansen.example", 100, time.Minute)
	fx.must(fx.admin.Act(ctx, wire.Action{Action: "hold", IDs: []string{id}}, nil))
	noError(t, fx.admin.Suspend(ctx, wire.Suspension{Scope: "all"}))

	noError(t, support.HoldQueue(ctx, "out/jansen.example", wire.QueueHold{}))
	noError(t, support.ReleaseQueue(ctx, "account/jansen"))
	wantWarnings(t, "hold and release", got, "; to stop all delivery", "ask an operator to stop only this domain: bsmtpd rule add",
		"ask an operator to resume it: bsmtpd delivery resume", "ask an operator to release: bsmtpd queue release --queue")

	put := func(c *client.Client, whom, list string) []string {
		entry := wire.ListEntry{Whom: whom, List: list, Account: "jansen"}
		result, err := c.PutEntry(ctx, wire.ListPut{ListEntry: entry, Sure: true, DryRun: true})
		noError(t, err)
		return listWarnings(result)
	}
	wantWarnings(t, "own sender", put(support, "a@jansen.example", wire.ListBlock), "ask an operator to hold that mail: bsmtpd rule add")
	wantWarnings(t, "no filter", put(support, "shop.example", wire.ListAllow), "(ask an operator to turn it on: bsmtpd account set")
	wantWarnings(t, "no filter, as customer", put(fx.customerClient("jansen"), "shop.example", wire.ListAllow), "(contact your provider)")
}

func TestReleaseDoesNotWarnAPartnerAboutTheMailbox(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addUser("acme", "partner")
	fx.must(nil, fx.admin.SetPartner(fx.ctx(), "jansen", "acme"))
	id := fx.enqueue("mailbox/jansen", "a@remote.example", "jansen@provider.example", 100, time.Minute)
	fx.must(fx.admin.Act(fx.ctx(), wire.Action{Action: "hold", IDs: []string{"mailbox/jansen:" + id}}, nil))
	release := func(c *client.Client) (warnings []string) {
		noError(t, c.CollectWarnings(&warnings).ReleaseQueue(fx.ctx(), "account/jansen"))
		return warnings
	}
	wantWarnings(t, "customer", release(fx.customerClient("jansen")), "--queue mailbox/jansen")
	wantWarnings(t, "partner", release(fx.logIn("acme", longPassword).For("jansen")))
}

func TestPortalWarnsSupportAboutQueuedMailOfABlockedSender(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.enqueue("account/jansen", "a@x.example", "info@jansen.example", 10, time.Hour)
	support := fx.newBrowser("sam", "support")
	for sender, want := range map[string]bool{"a@x.example": true, "b@x.example": false} {
		_, page := support.post("/rules/add", url.Values{"whom": {sender}, "list": {"block"}, "account": {"jansen"}, "reason": {"call"}})
		if strings.Contains(page, "will still be delivered. Ask an operator") != want {
			t.Errorf("%s: want a warning: %v\n%s", sender, want, page)
		}
	}
}
