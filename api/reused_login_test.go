package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/move"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// reuseLogin removes the account jansen and gives its login to a new customer a second later.
func (fx *fixture) reuseLogin() {
	fx.t.Helper()
	fx.must(nil, fx.admin.RemoveDomain(fx.ctx(), "jansen.example"))
	fx.must(nil, fx.admin.RemoveAccount(fx.ctx(), "jansen"))
	fx.clockOffset += time.Second
	fx.addAccount("jansen")
}

func (fx *fixture) requestWithToken(token, method, path, body string) (int, string) {
	return fx.rawRequest(fx.tcp.URL, method, wire.Prefix+path, body, "Authorization", "Bearer "+token)
}

func TestAReusedLoginGetsNoneOfTheFormerCustomersMail(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	id := fx.enqueue("account/jansen", "a@b.example", "x@jansen.example", 100, 0)
	action := func(name, more string) string { return `{"action":"` + name + `","ids":["` + id + `"]` + more + `}` }
	fx.rawAdmin("POST", wire.Prefix+"/messages/actions", action("remove", ""))
	fx.reuseLogin()
	fx.must(nil, fx.setTokens("new admin "+digest("new")+" jansen"))

	for _, path := range []string{"/messages?state=trash", "/queues?state=trash"} {
		if code, text := fx.requestWithToken("new", "GET", path, ""); code != 200 || text != "" {
			t.Errorf("%s: %d %s", path, code, text)
		}
	}
	if code, _ := fx.requestWithToken("new", "GET", "/messages/"+id+"/body", ""); code != 404 {
		t.Errorf("the new customer reads it: %d", code)
	}
	if code, _ := fx.requestWithToken("new", "POST", "/messages/actions", action("requeue", `,"former_account":true`)); code != 403 {
		t.Errorf("the new customer restores it: %d", code)
	}
	fx.requestWithToken("new", "POST", "/messages/actions", `{"action":"purge","all":true}`)
	if code, _ := fx.rawAdmin("GET", wire.Prefix+"/messages/"+id+"/body", ""); code != 200 {
		t.Errorf("the operator cannot read it: %d", code)
	}
	for _, request := range []string{action("requeue", ""), `{"action":"requeue","all":true}`} {
		if _, text := fx.rawAdmin("POST", wire.Prefix+"/messages/actions", request); !strings.Contains(text, "--former-account") {
			t.Errorf("%s: %s", request, text)
		}
	}
	fx.rawAdmin("POST", wire.Prefix+"/messages/actions", action("requeue", `,"former_account":true`))
	if _, text := fx.requestWithToken("new", "GET", "/messages", ""); !strings.Contains(text, id) {
		t.Errorf("it was not restored: %s", text)
	}
}

func TestAFormerCustomersTokenDoesNotOpenTheNewAccount(t *testing.T) {
	fx := newFixture(t)
	want := func(token string, code int) {
		t.Helper()
		if got, text := fx.requestWithToken(token, "GET", "/accounts/jansen", ""); got != code {
			t.Errorf("token %s: %d %s, want %d", token, got, text, code)
		}
	}
	old := "old read " + digest("old") + " jansen"
	fx.must(nil, fx.setTokens(old))
	fx.clockOffset += time.Second
	fx.addAccount("jansen")
	want("old", 200) // a token may precede the first account with its login
	fx.reuseLogin()
	want("old", 403)

	fx.must(nil, fx.setTokens("new read "+digest("new")+" jansen"))
	fx.server.tokenAges.firstSeen = nil // as after a restart
	fx.must(nil, fx.setTokens(old, "new read "+digest("new")+" jansen"))
	want("old", 403)
	want("new", 200)
	if _, text := fx.rawAdmin("GET", wire.Prefix+"/status", ""); !strings.Contains(text, "was reused: old;") {
		t.Errorf("status: %s", text)
	}
}

// An account that moves here keeps its creation time, so it can be older than a former customer's token.
func TestAFormerCustomersTokenDoesNotOpenAMovedAccount(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	old := "old read " + digest("old") + " jansen"
	fx.must(nil, fx.setTokens(old))
	fx.must(nil, fx.admin.RemoveDomain(fx.ctx(), "jansen.example"))
	fx.must(nil, fx.admin.RemoveAccount(fx.ctx(), "jansen"))
	fx.clockOffset += time.Second

	tx, ref := &spool.Txn{Tx: kv.Direct{Store: fx.store}, Now: fx.server.deps.Node.Now()}, move.Ref{Login: "jansen", ID: "m"}
	fx.must(move.Reserve{ID: ref.ID, Account: move.Candidate{Names: directory.Names{Login: ref.Login}}, SecretHash: move.Secret("s").Hash()}.Apply(tx))
	fx.must(directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: ref.Login}}}}.Apply(tx.Tx, tx.Now.Add(-time.Hour)))
	fx.must(nil, move.MarkImported(tx.Tx, ref, true))
	fx.must(move.Open{Ref: ref}.Apply(tx))

	fx.must(nil, fx.setTokens(old, "new read "+digest("new")+" jansen"))
	for token, want := range map[string]int{"old": 403, "new": 200} {
		if got, text := fx.requestWithToken(token, "GET", "/accounts/jansen", ""); got != want {
			t.Errorf("token %s: %d %s, want %d", token, got, text, want)
		}
	}
}

func TestANewTokenWorksOnANodeWhoseClockIsBehind(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.clockOffset += time.Hour
	fx.reuseLogin()
	fx.clockOffset -= time.Hour
	fx.must(nil, fx.setTokens("new read "+digest("new")+" jansen"))
	if code, text := fx.requestWithToken("new", "GET", "/accounts/jansen", ""); code != 200 {
		t.Errorf("%d %s", code, text)
	}
}

func TestANewCustomerSeesNoFormerBillsOrSessions(t *testing.T) {
	fx := newFixture(t)
	fx.setDeps(func(d *Deps) { d.Relay = pricedRelay{} })
	fx.setDate("2031-01-10")
	fx.addAccount("jansen")
	fx.setPlan("jansen", "paid")
	fx.setDate("2031-02-10")
	fx.startSession("session_former", users.AccountPrincipal("jansen"))
	fx.reuseLogin()
	fx.startSession("session_new", users.AccountPrincipal("jansen"))
	if code, text := fx.requestWithToken("session_new", "GET", "/usage?from=2031-01", ""); code != 200 || text != "" {
		t.Errorf("the new customer's bills: %d %s", code, text)
	}
	if bills, err := fx.bills(wire.UsageFilter{}); err != nil || !strings.HasPrefix(bills, "jansen 2031-01 paid 10.00") {
		t.Errorf("the operator's bills: %q, %v", bills, err)
	}
	if _, text := fx.requestWithToken("session_new", "GET", "/me/sessions", ""); strings.Count(text, `"who"`) != 1 {
		t.Errorf("sessions: %s", text)
	}
}

func TestADormantRecipientListIsActivatedOnlyDeliberately(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	listed := wire.Filters{"recipients": "listed"}
	fx.hasOldNode = true
	fx.must(fx.PutPolicy(fx.ctx(), policy.Put{Scope: policy.Scope{Login: "jansen"}, Set: policy.Settings(listed)}))
	fx.hasOldNode = false
	wantDormant := func(want bool) {
		t.Helper()
		if _, text := fx.rawAdmin("GET", wire.Prefix+"/status", ""); strings.Contains(text, "not enforced for account jansen,") != want {
			t.Errorf("dormant should be %v: %s", want, text)
		}
	}
	put, err := fx.admin.PutAccount(fx.ctx(), wire.Account{Login: "jansen", Plan: "paid", Filter: listed})
	if err != nil || !strings.Contains(put.NoEffect, "bsmtpd account set jansen --recipients listed") {
		t.Errorf("%+v, %v", put, err)
	}
	fx.must(fx.admin.SetDomainFilter(fx.ctx(), "jansen.example", wire.Filters{"recipients": "listed", "spam": "reject"}))
	var export strings.Builder
	noError(t, fx.admin.ExportAccounts(fx.ctx(), &export, "jsonl"))
	fx.must(fx.admin.UpdateAccounts(fx.ctx(), strings.NewReader(export.String()), "jsonl", "f", false, func(wire.Progress) {}))
	wantDormant(true)
	if enforced, _ := fx.Policy().ListEnforced(policy.Scope{Login: "jansen", Domain: "jansen.example"}); enforced {
		t.Error("an unrelated change has activated the list")
	}
	fx.must(fx.admin.SetAccountFilter(fx.ctx(), "jansen", listed))
	wantDormant(false)
}

func TestASettingWithoutEffectSaysSo(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.must(fx.admin.AddAccount(fx.ctx(), wire.Account{Login: "smit", Filtered: true}))
	fx.must(fx.admin.AddDomain(fx.ctx(), wire.Domain{Name: "smit.example", Login: "smit"}))
	fx.must(fx.admin.AddDomain(fx.ctx(), wire.Domain{Name: "box.example", Login: "smit", Kind: "box"}))
	done, err := fx.admin.ChangeRecipients(fx.ctx(), "jansen.example", wire.RecipientsPatch{Add: []string{"info"}})
	if err != nil || !strings.Contains(done.NoEffect, "--recipients listed") {
		t.Errorf("%+v, %v", done, err)
	}
	p, err := fx.admin.UpdateAccounts(fx.ctx(), strings.NewReader("login,virus\nsmit,quarantine\njansen,quarantine\n"), "csv", "f", true, func(wire.Progress) {})
	if err != nil || p.NoEffectCount != 1 || !strings.HasPrefix(p.NoEffect, "f:3: virus has no effect") {
		t.Errorf("%+v, %v", p, err)
	}
	for _, c := range []struct {
		domain mail.Domain
		set    wire.Filters
		want   string
	}{
		{"jansen.example", wire.Filters{"spam": "reject", "dmarc": "off"}, "spam, dmarc have no effect, because the spam filter is off"},
		{"jansen.example", wire.Filters{"spam": ""}, ""},
		{"jansen.example", wire.Filters{"recipients": "listed"}, ""},
		{"smit.example", wire.Filters{"spam": "reject"}, ""},
		{"smit.example", wire.Filters{"spam": "tag", "filtering": "off"}, "spam has no effect, because filtering is off"},
		{"box.example", wire.Filters{"recipients": "listed"}, "recipients has no effect, because domain box.example is of kind mailbox"},
	} {
		f, err := fx.admin.SetDomainFilter(fx.ctx(), c.domain, c.set)
		if err != nil || !strings.HasPrefix(f.NoEffect, c.want) || c.want == "" && f.NoEffect != "" {
			t.Errorf("%s %v: %q, %v; want %q", c.domain, c.set, f.NoEffect, err, c.want)
		}
	}
}

func TestRoutesAndLifetimesOfADomainWithoutPushesHaveNoEffect(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	const file = "domain,account,kind,route,max_age\n" +
		"a.example,jansen,push,mx.a.example,5d\nb.example,jansen,catch-all,mx.b.example,\nc.example,jansen,catch-all,,5d\nd.example,jansen,catch-all,mx.d.example,5d\n"
	p, err := fx.admin.UpdateDomains(fx.ctx(), strings.NewReader(file), "csv", "f", false, func(wire.Progress) {})
	if err != nil || p.NoEffectCount != 3 || !strings.HasPrefix(p.NoEffect, "f:3: the route has no effect") {
		t.Errorf("%+v, %v", p, err)
	}
	for domain, inert := range map[mail.Domain]bool{"a.example": false, "b.example": true} {
		ages, err := fx.admin.SetLifetimes(fx.ctx(), domain, wire.LifetimesPatch{MaxAge: new("9d")})
		if err != nil || (ages.NoEffect != "") != inert {
			t.Errorf("%s: %q, %v", domain, ages.NoEffect, err)
		}
	}
}
