package api

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/identity"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

const annaLogin, annaAddress = "anna_jansen.example", "anna@jansen.example"

// wantFailure checks the kind and text of an error.
func wantFailure(t *testing.T, err error, kind mail.Kind, text string) {
	t.Helper()
	if err == nil || mail.KindOf(err) != kind || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want %v with %q", err, kind, text)
	}
}

func (fx *fixture) addUserMailbox(c *client.Client, req wire.AddUserMailbox) wire.UserMailboxResult {
	fx.t.Helper()
	m, err := c.AddUserMailbox(fx.ctx(), "jansen", req)
	fx.must(nil, err)
	return m
}

func TestACustomerManagesMailboxesWithinTheAllowance(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	ctx, owner := fx.ctx(), fx.logIn("jansen", "jansenjansen")
	add := func(req wire.AddUserMailbox) error { return errOf(owner.AddUserMailbox(ctx, "jansen", req)) }

	wantFailure(t, add(wire.AddUserMailbox{Address: annaAddress, Password: &wire.SetPassword{Password: "short"}}), mail.Invalid, "shorter")
	wantFailure(t, add(wire.AddUserMailbox{Address: annaAddress, Login: "anna"}), mail.Denied, "only an operator")
	wantFailure(t, add(wire.AddUserMailbox{Address: annaAddress, Password: &wire.SetPassword{Hash: "{PLAIN}x"}}), mail.Denied, "only an operator")
	anna := fx.addUserMailbox(owner, wire.AddUserMailbox{Address: " Anna@Jansen.Example", Aliases: []mail.Address{"Head"}, Password: &wire.SetPassword{}})
	if anna.Login != annaLogin || anna.Quota != 20<<20 || anna.Secret == "" || anna.LoginAddress || !slices.Equal(anna.Aliases, []mail.Address{"head@jansen.example"}) || fx.hashOf(annaLogin) == "" {
		t.Errorf("%+v", anna)
	}
	wantFailure(t, add(wire.AddUserMailbox{Address: "head@jansen.example"}), mail.Exists, "alias of mailbox "+annaAddress)
	wantFailure(t, add(wire.AddUserMailbox{Address: "bob@jansen.example", Quota: 81 << 20}), mail.Limit, "in total")
	fx.addUserMailbox(owner, wire.AddUserMailbox{Address: "bob@jansen.example", Quota: 75 << 20})
	if m := fx.addUserMailbox(owner, wire.AddUserMailbox{Address: "cas@jansen.example"}); m.Quota != 5<<20 {
		t.Errorf("the default quota %d is not what the allowance leaves", m.Quota)
	}
	wantFailure(t, add(wire.AddUserMailbox{Address: "dirk@jansen.example"}), mail.Limit, "in total")
	fx.addUserMailbox(fx.admin, wire.AddUserMailbox{Address: "dirk@jansen.example"})

	wantFailure(t, errOf(owner.SetAccount(ctx, "jansen", wire.AccountPatch{MaxMailboxes: new(50)})), mail.Denied, "provider only")
	fx.must(fx.admin.SetAccount(ctx, "jansen", wire.AccountPatch{MaxMailboxes: new(50)}))
	if list, err := owner.UserMailboxes(ctx, "jansen"); err != nil || list.Allowance != (wire.Allowance{Mailboxes: 50, Space: 1000 << 20}) || list.Used.Mailboxes != 4 {
		t.Errorf("%+v, %v", list, err)
	}
	renamed, err := owner.SetUserMailbox(ctx, "jansen", "head@jansen.example", wire.UserMailboxPatch{Address: new(mail.Address("a.smit@jansen.example")), RemoveAliases: []mail.Address{"head"}})
	if err != nil || renamed.Address != "a.smit@jansen.example" || !slices.Equal(renamed.Aliases, []mail.Address{annaAddress}) {
		t.Errorf("%+v, %v", renamed, err)
	}
	fx.clockOffset += identity.RecentLoginWindow + time.Second
	wantFailure(t, add(wire.AddUserMailbox{Address: "eva@jansen.example"}), mail.Denied, wire.LogInAgain)
	wantFailure(t, errOf(owner.SetUserMailboxPassword(ctx, "jansen", annaLogin, wire.SetPassword{})), mail.Denied, wire.LogInAgain)
}

func TestANewUserOfAnAddressGetsNoOldMail(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	ctx := fx.ctx()
	fx.addUserMailbox(fx.admin, wire.AddUserMailbox{Address: annaAddress, Aliases: []mail.Address{"head"}, Disabled: "on leave"})
	fx.enqueueBody("mailbox/"+annaLogin, "Subject: private\r\n\r\n")
	wantFailure(t, errOf(fx.admin.RemoveUserMailbox(ctx, "jansen", "head@jansen.example", false)), mail.Invalid, "is an alias")
	fx.must(fx.admin.RemoveUserMailbox(ctx, "jansen", annaAddress, false))
	wantFailure(t, errOf(fx.admin.AddUserMailbox(ctx, "jansen", wire.AddUserMailbox{Address: annaAddress})), mail.Exists, "mailbox recover")
	second := fx.addUserMailbox(fx.admin, wire.AddUserMailbox{Address: annaAddress, New: true})
	if second.Login != annaLogin+"-2" || second.Messages != 0 {
		t.Errorf("%+v", second)
	}
	wantFailure(t, errOf(fx.admin.RecoverUserMailbox(ctx, "jansen", annaLogin)), mail.Exists, "now belongs to the mailbox with the login "+annaLogin+"-2")
	fx.must(fx.admin.RemoveUserMailbox(ctx, "jansen", annaAddress, false))
	if m, err := fx.admin.RecoverUserMailbox(ctx, "jansen", annaLogin); err != nil || m.Messages != 1 || m.Disabled != "on leave" || !m.Removed.IsZero() {
		t.Errorf("%+v, %v", m, err)
	}
}

func TestPasswordsAreNotExportedWithoutAnAuditRecord(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.auditErr = mail.Fail(mail.Unavailable, "no quorum")
	export := func(passwords bool) error {
		return fx.admin.ExportAccountsWith(fx.ctx(), new(bytes.Buffer), "csv", client.ExportOptions{Passwords: passwords})
	}
	wantFailure(t, export(true), mail.Unavailable, "audit log")
	noError(t, export(false))
}

func TestAPartnerGainsNoAccessThroughMailboxes(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addUser("acme", "partner")
	ctx := fx.ctx()
	noError(t, fx.admin.SetPartner(ctx, "jansen", "acme"))
	partner := fx.logIn("acme", longPassword).For("jansen")
	contact := mail.Address("it@acme.example")
	wantFailure(t, errOf(partner.AddUserMailbox(ctx, "jansen", wire.AddUserMailbox{Address: annaAddress, Password: &wire.SetPassword{}})), mail.Denied, "password")
	wantFailure(t, errOf(partner.AddUserMailbox(ctx, "jansen", wire.AddUserMailbox{Address: annaAddress, Contact: contact})), mail.Denied, "contact")
	m := fx.addUserMailbox(partner, wire.AddUserMailbox{Address: annaAddress, Aliases: []mail.Address{"head"}})
	if !strings.Contains(strings.Join(m.Warnings, "\n"), "sets its password") {
		t.Errorf("warnings: %q", m.Warnings)
	}
	wantFailure(t, errOf(partner.SetUserMailbox(ctx, "jansen", annaAddress, wire.UserMailboxPatch{Contact: &contact})), mail.Denied, "contact")

	// The domain is pushed, so the mail for a released address would reach the queue.
	fx.must(fx.admin.SetUserMailboxPassword(ctx, "jansen", annaAddress, wire.SetPassword{}))
	wantFailure(t, errOf(partner.RemoveUserMailbox(ctx, "jansen", annaAddress, false)), mail.Denied, "in use")
	wantFailure(t, errOf(partner.SetUserMailbox(ctx, "jansen", annaAddress, wire.UserMailboxPatch{Aliases: &[]mail.Address{}})), mail.Denied, "in use")
	fx.must(partner.SetUserMailbox(ctx, "jansen", annaAddress, wire.UserMailboxPatch{Disabled: new("has left")}))
	wantFailure(t, partner.ExportAccountsWith(ctx, new(bytes.Buffer), "csv", client.ExportOptions{Passwords: true}), mail.Denied, "only an operator")
}

func TestMailboxChangesReportTheirConsequences(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	if code, text := fx.rawAdmin("PUT", wire.Prefix+"/forwards/"+annaAddress, `{"to":["head@jansen.example"]}`); code/100 != 2 {
		t.Fatal(code, text)
	}
	added := fx.addUserMailbox(fx.admin, wire.AddUserMailbox{Address: annaAddress, Aliases: []mail.Address{"head"}, SendAs: []string{"jansen.example", "bank.example"}})
	removed, err := fx.admin.RemoveUserMailbox(fx.ctx(), "jansen", annaAddress, false)
	noError(t, err)
	warnings := strings.Join(append(added.Warnings, removed.Warnings...), "\n")
	for _, want := range []string{"gets no mail for " + annaAddress, "stored here instead", "sending as @bank.example has no effect", "still leads to head@", "head@jansen.example is delivered to the server"} {
		if !strings.Contains(warnings, want) {
			t.Errorf("no %q in:\n%s", want, warnings)
		}
	}
}

func TestOlderClientsKeepTheMailboxFields(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	ctx := fx.ctx()
	fx.must(fx.admin.AddAccount(ctx, wire.Account{Login: annaLogin, Filtered: true}))
	fx.must(fx.admin.SetPassword(ctx, annaLogin, "", wire.SetPassword{}))
	_, limits := fx.Settings()
	if m := fx.addUserMailbox(fx.admin, wire.AddUserMailbox{Address: annaAddress, Login: annaLogin, Convert: true}); !m.HasPassword || !m.LoginAddress || m.Quota != limits.QuotaFiltered {
		t.Errorf("converted: %+v", m)
	}
	fx.must(fx.admin.SetAccount(ctx, "jansen", wire.AccountPatch{SendAs: &[]string{"Bücher.example"}, MaxMailboxes: new(7), LoginAddress: new(false)}))
	fx.must(fx.admin.PutAccount(ctx, wire.Account{Login: "jansen"}))
	fx.must(fx.admin.PutAccount(ctx, wire.Account{Login: annaLogin, Quota: 3 << 20}))
	fx.checkImport((*client.Client).ImportAccounts, "login,locale\njansen,nl\n"+annaLogin+",nl\n", false, "2 0 0 0")
	if a, err := fx.admin.Account(ctx, "jansen"); err != nil || !slices.Equal(a.SendAs, []string{"@xn--bcher-kva.example"}) || a.Allowance == nil || a.LoginAddress == nil {
		t.Errorf("%+v, %v", a, err)
	}
	if m, err := fx.admin.UserMailbox(ctx, "jansen", annaAddress); err != nil || m.Quota != 3<<20 || m.Locale != "nl" {
		t.Errorf("%+v, %v", m, err)
	}
	wantFailure(t, errOf(fx.admin.SetAccount(ctx, annaLogin, wire.AccountPatch{Plan: new("paid")})), mail.Invalid, "account set jansen")
	for _, path := range []string{"/accounts", "/customers", "/customers?text=anna", "/export/accounts"} {
		if _, text := fx.rawAdmin("GET", wire.Prefix+path, ""); strings.Contains(text, annaLogin) || !strings.Contains(text, "jansen") {
			t.Errorf("%s: %s", path, text)
		}
	}
}

func TestMailboxesAndPasswordsSurviveExportAndImport(t *testing.T) {
	source := newFixture(t)
	source.addAccount("jansen")
	source.addUserMailbox(source.admin, wire.AddUserMailbox{Address: annaAddress, Aliases: []mail.Address{"head"}, SendAs: []string{"*"}, Password: &wire.SetPassword{}})
	source.addUserMailbox(source.admin, wire.AddUserMailbox{Address: "bob@jansen.example", Login: "bob", Disabled: "has left", Password: &wire.SetPassword{Scram: true}})
	source.must(source.admin.SetAccount(source.ctx(), "jansen", wire.AccountPatch{MaxMailboxes: new(7), Plan: new("paid"), Inactive: new("unpaid")}))
	for _, format := range []string{"csv", "jsonl"} {
		export := func(fx *fixture) string {
			var out bytes.Buffer
			noError(t, fx.admin.ExportAccountsWith(fx.ctx(), &out, format, client.ExportOptions{Mailboxes: true, Passwords: true}))
			return out.String()
		}
		lines := slices.Collect(strings.Lines(export(source)))
		slices.Reverse(lines[len(lines)-3:])
		fx := newFixture(t)
		for i, want := range [][2]int64{{3, 0}, {3, 0}, {0, 3}} {
			p, err := fx.admin.UpdateAccounts(fx.ctx(), strings.NewReader(strings.Join(lines, "")), format, "f", i == 0, nil)
			if err != nil || [2]int64{p.Created, p.Unchanged} != want || p.Failed != 0 {
				t.Fatalf("%s, run %d: %+v, %v", format, i, p, err)
			}
		}
		if got := export(fx); got != export(source) || strings.Count(got, "unpaid") != 1 || fx.hashOf("bob") == "" {
			t.Errorf("imported:\n%s\nexported:\n%s", got, export(source))
		}
	}
}

func TestMailboxesAreImportedByAddress(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("piet")
	update := (*client.Client).UpdateAccounts
	fx.checkImport(update, "login,mail_addresses,password_hash\nAnna@jansen.example,head,{PLAIN}a long password\nbob@jansen.example,,\ncas@else.example,,\npiet,piet@jansen.example,\ndirk@jansen.example,,$9$x\n",
		false, "5 2 0 3", "f:4: mailbox cas@else.example: no account has", "f:5: piet is an account", "f:6: password_hash")
	const moveAlias = "login,mail_addresses\nbob@jansen.example,head\nanna@jansen.example,\n"
	fx.checkImport(update, moveAlias, true, "2 0 0 0", annaLogin, "bob_jansen.example")
	fx.checkImport(update, moveAlias, false, "2 0 0 0")
	if m, err := fx.admin.UserMailbox(fx.ctx(), "jansen", "head@jansen.example"); err != nil || m.Address != "bob@jansen.example" || m.LoginAddress || fx.hashOf(annaLogin) == "" {
		t.Errorf("%+v, %v", m, err)
	}
	fx.must(fx.admin.RemoveUserMailbox(fx.ctx(), "jansen", annaAddress, false))
	fx.checkImport(update, "login,quota\nanna@jansen.example,1GiB\n", false, "1 0 0 1", "has been removed")

	// The password of an address without a mailbox must not become the owner's. A removed mailbox gets none.
	p, err := fx.admin.ImportPasswords(fx.ctx(), strings.NewReader("anna@jansen.example:{PLAIN}her password\nbob@jansen.example:{PLAIN}his password\n"+annaLogin+":{PLAIN}her password\n"), "f", false, nil)
	if err != nil || p.Failed != 2 || fx.hashOf("jansen") != "" || fx.hashOf("bob_jansen.example") == "" {
		t.Errorf("%+v, %v", p, err)
	}
}
