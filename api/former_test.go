package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// reuseLogin removes the account jansen and gives its login to a new customer a second later.
func (w *town) reuseLogin() {
	w.t.Helper()
	w.must(nil, w.admin.RemoveDomain(w.ctx(), "jansen.example"))
	w.must(nil, w.admin.RemoveAccount(w.ctx(), "jansen"))
	w.ahead += time.Second
	w.account("jansen")
}

func (w *town) withToken(token, method, path, body string) (int, string) {
	return w.raw(w.tcp.URL, method, wire.Prefix+path, body, "Authorization", "Bearer "+token)
}

func TestAReusedLoginGetsNoneOfTheFormerCustomersMail(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	id := w.mail("account/jansen", "a@b.example", "x@jansen.example", 100, 0)
	action := func(name, more string) string { return `{"action":"` + name + `","ids":["` + id + `"]` + more + `}` }
	w.rawAdmin("POST", wire.Prefix+"/messages/actions", action("remove", ""))
	w.reuseLogin()
	w.must(nil, w.tokens("new admin "+digest("new")+" jansen"))

	for _, path := range []string{"/messages?state=trash", "/queues?state=trash"} {
		if code, text := w.withToken("new", "GET", path, ""); code != 200 || text != "" {
			t.Errorf("%s: %d %s", path, code, text)
		}
	}
	if code, _ := w.withToken("new", "GET", "/messages/"+id+"/body", ""); code != 404 {
		t.Errorf("the new customer reads it: %d", code)
	}
	if code, _ := w.withToken("new", "POST", "/messages/actions", action("requeue", `,"former_account":true`)); code != 403 {
		t.Errorf("the new customer restores it: %d", code)
	}
	w.withToken("new", "POST", "/messages/actions", `{"action":"purge","all":true}`)
	if code, _ := w.rawAdmin("GET", wire.Prefix+"/messages/"+id+"/body", ""); code != 200 {
		t.Errorf("the operator cannot read it: %d", code)
	}
	for _, request := range []string{action("requeue", ""), `{"action":"requeue","all":true}`} {
		if _, text := w.rawAdmin("POST", wire.Prefix+"/messages/actions", request); !strings.Contains(text, "--former-account") {
			t.Errorf("%s: %s", request, text)
		}
	}
	w.rawAdmin("POST", wire.Prefix+"/messages/actions", action("requeue", `,"former_account":true`))
	if _, text := w.withToken("new", "GET", "/messages", ""); !strings.Contains(text, id) {
		t.Errorf("it was not restored: %s", text)
	}
}

func TestAFormerCustomersTokenDoesNotOpenTheNewAccount(t *testing.T) {
	w := newTown(t)
	want := func(token string, code int) {
		t.Helper()
		if got, text := w.withToken(token, "GET", "/accounts/jansen", ""); got != code {
			t.Errorf("token %s: %d %s, want %d", token, got, text, code)
		}
	}
	old := "old read " + digest("old") + " jansen"
	w.must(nil, w.tokens(old))
	w.ahead += time.Second
	w.account("jansen")
	want("old", 200) // a token may precede the first account with its login
	w.reuseLogin()
	want("old", 403)

	w.must(nil, w.tokens("new read "+digest("new")+" jansen"))
	w.server.tokenAges.seen = nil // as after a restart
	w.must(nil, w.tokens(old, "new read "+digest("new")+" jansen"))
	want("old", 403)
	want("new", 200)
	if _, text := w.rawAdmin("GET", wire.Prefix+"/status", ""); !strings.Contains(text, "was reused: old;") {
		t.Errorf("status: %s", text)
	}
}

func TestANewTokenWorksOnANodeWhoseClockIsBehind(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.ahead += time.Hour
	w.reuseLogin()
	w.ahead -= time.Hour
	w.must(nil, w.tokens("new read "+digest("new")+" jansen"))
	if code, text := w.withToken("new", "GET", "/accounts/jansen", ""); code != 200 {
		t.Errorf("%d %s", code, text)
	}
}

func TestANewCustomerSeesNoFormerBillsOrSessions(t *testing.T) {
	w := newTown(t)
	w.setDeps(func(d *Deps) { d.Relay = priced{} })
	w.on("2031-01-10")
	w.account("jansen")
	w.plan("jansen", "paid")
	w.on("2031-02-10")
	w.enter("session_former", users.AccountPrincipal("jansen"))
	w.reuseLogin()
	w.enter("session_new", users.AccountPrincipal("jansen"))
	if code, text := w.withToken("session_new", "GET", "/usage?from=2031-01", ""); code != 200 || text != "" {
		t.Errorf("the new customer's bills: %d %s", code, text)
	}
	if bills, err := w.bills(wire.UsageFilter{}); err != nil || !strings.HasPrefix(bills, "jansen 2031-01 paid 10.00") {
		t.Errorf("the operator's bills: %q, %v", bills, err)
	}
	if _, text := w.withToken("session_new", "GET", "/me/sessions", ""); strings.Count(text, `"who"`) != 1 {
		t.Errorf("sessions: %s", text)
	}
}

func TestADormantRecipientListIsActivatedOnlyDeliberately(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	listed := wire.Filters{"recipients": "listed"}
	w.behind = true
	w.must(w.PutPolicy(w.ctx(), policy.Put{Scope: policy.Scope{Login: "jansen"}, Set: policy.Settings(listed)}))
	w.behind = false
	wantDormant := func(want bool) {
		t.Helper()
		if _, text := w.rawAdmin("GET", wire.Prefix+"/status", ""); strings.Contains(text, "not enforced for account jansen,") != want {
			t.Errorf("dormant should be %v: %s", want, text)
		}
	}
	put, err := w.admin.PutAccount(w.ctx(), wire.Account{Login: "jansen", Plan: "paid", Filter: listed})
	if err != nil || !strings.Contains(put.NoEffect, "bsmtpd account set jansen --recipients listed") {
		t.Errorf("%+v, %v", put, err)
	}
	w.must(w.admin.SetDomainFilter(w.ctx(), "jansen.example", wire.Filters{"recipients": "listed", "spam": "reject"}))
	var export strings.Builder
	run(t, w.admin.ExportAccounts(w.ctx(), &export, "jsonl"))
	w.must(w.admin.UpdateAccounts(w.ctx(), strings.NewReader(export.String()), "jsonl", "f", false, func(wire.Progress) {}))
	wantDormant(true)
	if enforced, _ := w.Policy().ListEnforced(policy.Scope{Login: "jansen", Domain: "jansen.example"}); enforced {
		t.Error("an unrelated change has activated the list")
	}
	w.must(w.admin.SetAccountFilter(w.ctx(), "jansen", listed))
	wantDormant(false)
}

func TestASettingWithoutEffectSaysSo(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.must(w.admin.AddAccount(w.ctx(), wire.Account{Login: "smit", Filtered: true}))
	w.must(w.admin.AddDomain(w.ctx(), wire.Domain{Name: "smit.example", Login: "smit"}))
	w.must(w.admin.AddDomain(w.ctx(), wire.Domain{Name: "box.example", Login: "smit", Kind: "box"}))
	done, err := w.admin.ChangeRecipients(w.ctx(), "jansen.example", wire.RecipientsPatch{Add: []string{"info"}})
	if err != nil || !strings.Contains(done.NoEffect, "--recipients listed") {
		t.Errorf("%+v, %v", done, err)
	}
	p, err := w.admin.UpdateAccounts(w.ctx(), strings.NewReader("login,virus\nsmit,quarantine\njansen,quarantine\n"), "csv", "f", true, func(wire.Progress) {})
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
		f, err := w.admin.SetDomainFilter(w.ctx(), c.domain, c.set)
		if err != nil || !strings.HasPrefix(f.NoEffect, c.want) || c.want == "" && f.NoEffect != "" {
			t.Errorf("%s %v: %q, %v; want %q", c.domain, c.set, f.NoEffect, err, c.want)
		}
	}
}

func TestRoutesAndAgesOfADomainWithoutPushesHaveNoEffect(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	const file = "domain,account,kind,route,max_age\n" +
		"a.example,jansen,push,mx.a.example,5d\nb.example,jansen,catch-all,mx.b.example,\nc.example,jansen,catch-all,,5d\nd.example,jansen,catch-all,mx.d.example,5d\n"
	p, err := w.admin.UpdateDomains(w.ctx(), strings.NewReader(file), "csv", "f", false, func(wire.Progress) {})
	if err != nil || p.NoEffectCount != 3 || !strings.HasPrefix(p.NoEffect, "f:3: the route has no effect") {
		t.Errorf("%+v, %v", p, err)
	}
	for domain, inert := range map[mail.Domain]bool{"a.example": false, "b.example": true} {
		ages, err := w.admin.SetAges(w.ctx(), domain, wire.AgesPatch{MaxAge: new("9d")})
		if err != nil || (ages.NoEffect != "") != inert {
			t.Errorf("%s: %q, %v", domain, ages.NoEffect, err)
		}
	}
}
