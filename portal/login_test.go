package portal_test

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/pquerna/otp/totp"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

func TestWhoLogsInIsBackWhereHeWas(t *testing.T) {
	t.Parallel()
	h := build(t, nil)
	h.customer("jansen")
	marloes := h.person("marloes", "operator")
	b := h.browser()
	b.open("/people?after=a").reads("/login", "Log in")
	b.send("/login", "login", "marloes", "password", marloes, "next", "/people?after=a").reads("/people", "marloes")

	h.must(nil, h.admin.EndSessions(t.Context(), "", "person/marloes"))
	b.open("/people/marloes").reads("/login", "Your session has ended")
	if next := b.at.Query().Get("next"); next != "/people/marloes" {
		t.Errorf("he goes on at %q", next)
	}
	b.logIn("marloes", marloes).reads("/", "Where is this message?")
	// A second log-in in the same browser ends the first, whatever the browser sends along.
	b.logIn("marloes", marloes).reads("/")
	if n := len(h.sessions("person/marloes")); n != 1 {
		t.Errorf("%d sessions are left of one browser", n)
	}
	b.send("/logout").reads("/login")
	if n := len(h.sessions("person/marloes")); n != 0 {
		t.Errorf("%d sessions are left of who has logged out", n)
	}
	for _, next := range []string{"https://evil.example/", "//evil.example/", `/\evil.example`} {
		if b.send("/login", "login", "marloes", "password", marloes, "next", next); b.at.Host != "mail.provider.example" {
			t.Errorf("%s leads to %s", next, b.at)
		}
	}
}

func (h *house) sessions(who string) (out []wire.SessionInfo) {
	h.t.Helper()
	for s, err := range h.admin.Sessions(h.t.Context(), who) {
		h.must(nil, err)
		out = append(out, s)
	}
	return out
}

func TestAWrongPasswordFiveTimes(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	h := build(t, map[string]string{"signin.guesses": "7"})
	right := h.customer("jansen")
	other := h.customer("bakker")
	home := h.browser()
	home.logIn("jansen", right).reads("/my/")
	b := h.browser()
	b.logIn("", "").reads("/login", "Give your login and your password.")
	for i := range 4 {
		b.logIn("bakker", fmt.Sprint("wrong", i))
	}
	b.reads("/login", "do not go together", "You have 3 more tries")
	if b.logIn("bakker", "wrong3").reads("/login", "You have 3 more tries"); b.code != http.StatusForbidden {
		t.Errorf("the status is %d", b.code) // and the same wrong password again is no new guess
	}
	b.logIn("nobody", "wrong4").reads("/login", "do not go together", "You have 2 more tries; after that, wait 8 min")
	b.logIn("bakker", "wrong5").reads("/login", "You have one more try")
	b.logIn("bakker", "wrong6").reads("/login", "That was the last try for now; wait")
	if b.logIn("bakker", other).reads("/login", "There were too many attempts", "Wait 8 min", "Your mail is not touched"); b.code != http.StatusTooManyRequests {
		t.Errorf("the status is %d", b.code)
	}
	// Who has logged in from here before is not shut out by the others at his address.
	home.send("/logout")
	home.logIn("jansen", right).reads("/my/")
	if !strings.Contains(h.log.String(), "somebody guesses passwords") {
		t.Error("the log does not tell of it")
	}
}

// A code on the telephone, from the first look to the day when the telephone is gone.
func TestACodeBesideThePassword(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	h := build(t, map[string]string{"portal.require_factor": "true"})
	h.customer("jansen")
	marloes := h.person("marloes", "operator")
	b := h.browser()
	b.logIn("marloes", marloes).reads("/me/factor", "Set it up, and you can go on")
	b.open("/people").reads("/me/factor")
	b.open("/as/jansen/").reads("/me/factor")
	b.open("/me").reads("/me", "operator")
	secret := b.open("/me/factor").find(`name="secret" value="`, `"`)
	b.send("/me/factor", "secret", secret, "code", "12").reads("/me/factor", "This code is not right")
	if b.code != http.StatusUnprocessableEntity || b.find(`name="secret" value="`, `"`) != secret {
		t.Errorf("after a wrong code (%d) the telephone has to read another key", b.code)
	}
	b.send("/me/factor", "secret", secret, "code", codeOf(t, secret, 0)).reads("/me/factor", "Write these spare codes down")
	spare := strings.Split(strings.ReplaceAll(b.find(`<ul class="codes">`, `</ul>`), "</code></li>", ""), "<li><code>")[1:]
	if len(spare) != 10 {
		t.Fatalf("there are %d spare codes", len(spare))
	}
	b.open("/people").reads("/people", "yes")

	other := h.browser()
	other.logIn("marloes", marloes).reads("/login/code", "One more step")
	other.open("/people").reads("/login")
	other.logIn("marloes", marloes)
	other.send("/login/code", "code", codeOf(t, secret, 0)).reads("/login/code", "was used before") // it has confirmed the telephone
	other.send("/login/code", "code", codeOf(t, secret, time.Minute/2), "next", "/people").reads("/people")
	lost := h.browser()
	lost.logIn("marloes", marloes)
	lost.send("/login/code", "code", strings.ToUpper(spare[3])).reads("/")
	lost.open("/me").reads("/me", "9 spare codes are left")
	lost.send("/me/factor/remove", "code", spare[3]).reads("/me/factor/remove", "This code is not right")
	lost.send("/me/factor/remove", "code", spare[4]).reads("/me", "You log in with the password alone")
	lost.open("/").reads("/me/factor", "Set it up, and you can go on")
	guesser := h.browser()
	pieter := h.person("pieter", "operator")
	guesser.logIn("pieter", pieter)
	guesser.send("/me/factor", "secret", secret, "code", codeOf(t, secret, 0))
	guesser.logIn("pieter", pieter)
	for range 5 {
		guesser.send("/login/code", "code", "000000").reads("/login/code", "This code is not right")
	}
	guesser.send("/login/code", "code", codeOf(t, secret, time.Minute/2)).reads("/login/code", "Five codes were wrong", "somebody knows your password")
}

func codeOf(t *testing.T, secret string, ahead time.Duration) string {
	t.Helper()
	code, err := totp.GenerateCode(secret, time.Now().Add(ahead))
	if err != nil {
		t.Fatal(err)
	}
	return code
}

// Programs that look for malice open every link of a letter.
func TestALinkInALetterIsGoodOnceAndOnlyByAButton(t *testing.T) {
	t.Parallel()
	h := build(t, nil)
	h.customer("jansen")
	b := h.browser()
	b.send("/login/link", "mail", "Info@Jansen.example").reads("/login", "A letter is on its way, if we know this address")
	link := h.letter("jansen")
	for range 3 {
		h.browser().open(link).reads("/link", "This link is good once")
	}
	b.open(link).reads("/link", "This link is good once")
	if _, token, _ := strings.Cut(link, "t="); strings.Contains(strings.Join(b.went, " "), token) {
		t.Error("the link stands in the page, or in the browser's history")
	}
	b.send("/link")
	b.open("/me").reads("/me", "info@jansen.example", "the reader of this address")
	again := h.browser()
	again.open(link)
	again.send("/link").reads("/link", "This link was used before")
	b.send("/login/link", "mail", "nobody@else.example").reads("/login", "A letter is on its way, if we know this address")
}

// letter is the path of the link in the newest letter to a customer.
func (h *house) letter(login string) string {
	h.t.Helper()
	for m, err := range h.admin.Messages(h.t.Context(), wire.Filter{Account: mail.Login(login)}, client.Page{}) {
		h.must(nil, err)
		var text strings.Builder
		h.must(nil, h.admin.Body(h.t.Context(), &text, m.QueueID, false))
		_, link, ok := strings.Cut(text.String(), site)
		if path, _, _ := strings.Cut(link, "\r\n"); ok {
			return path
		}
	}
	h.t.Fatalf("%s has no letter with a link", login)
	return ""
}

func TestPeopleChangeTheirPassword(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	h := build(t, nil)
	for name, old := range map[string]string{"jansen": h.customer("jansen"), "marloes": h.person("marloes", "operator")} {
		b, elsewhere := h.browser(), h.browser()
		b.logIn(name, old)
		elsewhere.logIn(name, old)
		b.send("/me/password", "old", "wrong", "new", "a new long password", "again", "a new long password").reads("/me/password", "That is not your password")
		b.send("/me/password", "old", old, "new", "a new long password", "again", "another").reads("/me/password", "These two are not the same")
		b.send("/me/password", "old", old, "new", "short", "again", "short").reads("/me/password", "Take one of at least")
		b.send("/me/password", "old", old, "new", "", "again", "").reads("/me/password", "Take one of at least")
		b.send("/me/password", "old", old, "new", "a new long password", "again", "a new long password").reads("/me", "Your password is changed")
		elsewhere.open("/me").reads("/login", "Your session has ended")
		elsewhere.logIn(name, old).reads("/login", "do not go together")
		elsewhere.logIn(name, "a new long password")
		elsewhere.open("/me").reads("/me")
		b.send("/me/sessions").reads("/me", "has ended")
		elsewhere.open("/me").reads("/login")
	}
}

func TestAnOperatorSaysWhoMayLogIn(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	h := build(t, nil)
	h.customer("jansen")
	marloes := h.person("marloes", "operator")
	b := h.browser()
	b.logIn("marloes", marloes)
	b.send("/people/add", "name", "Marloes", "role", "operator").reads("/people/add", "There is a marloes already")
	b.send("/people/add", "name", "a b", "role", "operator").reads("/people/add", "no name for a person")
	b.send("/people/add", "name", "Anna", "role", "helpdesk", "mail", "x").reads("/people/add", "This is no mail address")
	b.send("/people/add", "name", "Anna", "role", "helpdesk").reads("/people/add", "anna can log in", "shown this once")
	password := b.find("<dt>password</dt><dd><code class=\"copy\">", "<")
	anna := h.browser()
	anna.logIn("anna", password).reads("/")
	anna.open("/people").reads("/people", "marloes")
	anna.open("/people/add").reads("/people/add", "You may not do this")
	anna.send("/people/anna/role", "role", "operator").reads("/people/anna/role", "You may not do this")

	b.open("/people/anna/close").reads("/people/anna/close", "His session ends at once")
	b.send("/people/anna/close", "reason", "he has left").reads("/people/anna", "He may not log in")
	anna.open("/").reads("/login", "Your session has ended")
	anna.logIn("anna", password).reads("/login", "do not go together")
	b.send("/people/anna/open").reads("/people/anna", "may log in again")
	b.send("/people/anna/role", "role", "partner", "reason", "he works for himself").reads("/people/anna", "None yet, so he sees nothing")
	b.send("/people/anna/customers", "login", "nobody").reads("/people/anna/customers", "There is no account of this login")
	b.send("/people/anna/customers", "login", "jansen").reads("/people/anna", "jansen is a customer of anna")
	anna.logIn("anna", password)
	if anna.open("/as/jansen/"); anna.code != http.StatusOK {
		t.Errorf("the partner's customer: %d", anna.code)
	}
	b.send("/people/anna/customers", "take", "jansen").reads("/people/anna", "jansen belongs to no partner any more")
	if anna.open("/as/jansen/"); anna.code != http.StatusNotFound {
		t.Errorf("the customer who was taken away: %d", anna.code)
	}
	b.send("/people/anna/remove", "reason", "he has left").reads("/people", "anna is removed")
	b.send("/people/marloes/remove", "reason", "I have left").reads("/people/marloes/remove", "this is you")
	var reasons []string
	for a, err := range h.admin.Audit(t.Context(), client.AuditFilter{}, client.Page{}) {
		h.must(nil, err)
		if a.Object == "person/anna" && a.By == "person/marloes" {
			reasons = append(reasons, a.Action+": "+a.Reason)
		}
	}
	if got := strings.Join(reasons, ", "); !strings.Contains(got, "person remove: he has left") || !strings.Contains(got, "person set: he works for himself") {
		t.Errorf("the audit has %s", got)
	}
}

func TestAnotherServerVouchesForPeople(t *testing.T) {
	t.Parallel()
	world := harness.NewIssuer()
	defer world.Close()
	h := build(t, map[string]string{"portal.oidc.issuer": world.URL, "portal.oidc.client_id": world.Client, "portal.oidc.secret": world.Secret,
		"portal.oidc.operators": "admins", "portal.oidc.helpdesk": "support", "portal.oidc.name": "Lijnwerk"})
	b := h.browser()
	b.open("/login").reads("/login", "Log in with Lijnwerk")
	world.Says(map[string]any{"sub": "17", "preferred_username": "marloes", "groups": []string{"admins"}, "auth_time": time.Now().Unix()}, nil)
	b.open("/login/staff?next=/people").reads("/people", "Lijnwerk lets people in, too")
	by := h.sessions("oidc/")
	if len(by) != 1 || by[0].Name != "marloes" {
		t.Fatalf("logged in are %+v", by)
	}
	b.open("/me").reads("/me", "marloes~", "operator")

	// The groups of today count, not those of the first time; and nobody is whom he calls himself.
	world.Says(map[string]any{"sub": "17", "preferred_username": "marloes", "groups": []string{"support"}}, nil)
	b.open("/login/staff").reads("/")
	b.open("/people/add").reads("/people/add", "You may not do this")
	world.Says(map[string]any{"sub": "18", "preferred_username": "marloes", "groups": []string{"sales"}}, nil)
	other := h.browser()
	other.open("/login/staff").reads("/login/issuer", "Lijnwerk did not let you in", "in no group that may log in here")
	world.Says(map[string]any{"sub": "18", "preferred_username": "marloes", "groups": []string{"support"}}, nil)
	other.open("/login/staff").reads("/")
	if all := h.sessions("oidc/"); len(all) != 2 || all[0].Who == all[1].Who {
		t.Errorf("two people are taken for one: %+v", all)
	}
	// An answer that somebody else's browser was given.
	stolen := h.browser()
	stolen.open("/login/issuer?code=code0&state="+url.QueryEscape(world.Asked().Get("state"))).reads("/login/issuer", "did not let you in")
	stolen.open("/login/issuer?error=access_denied&error_description=<b>no</b>").reads("/login/issuer", "access_denied")
	if strings.Contains(stolen.text, "<b>no</b>") {
		t.Error("what a stranger writes into a link becomes a part of the page")
	}
}

// Only the browser has the session's token: no page, no address and no line of the log.
func TestNoSecretIsToldToAnybodyElse(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	h := build(t, nil)
	secrets := []string{h.customer("jansen"), h.person("marloes", "operator"), "wrong password"}
	all := ""
	for i, name := range []string{"jansen", "marloes"} {
		b := h.browser()
		b.logIn(name, "wrong password")
		b.logIn("wrong password", secrets[i])
		b.logIn(name, secrets[i])
		for _, path := range []string{"/", "/me", "/people", "/people/marloes", "/my/", "/nothing", "/login", "/login/code", "/link"} {
			b.open(path)
		}
		if len(b.secrets()) != 1 {
			t.Errorf("%s has the cookies %q", name, b.secrets())
		}
		secrets = append(secrets, b.secrets()...)
		all += strings.Join(b.went, "\n")
	}
	h.must(nil, h.browser().send("/login/link", "mail", "info@jansen.example").failure())
	_, token, _ := strings.Cut(h.letter("jansen"), "t=")
	secrets = append(secrets, token)
	for what, text := range map[string]string{"a page": strings.ReplaceAll(all, `value="wrong password"`, ""), "the log": h.log.String()} {
		for _, s := range secrets {
			if strings.Contains(text, s) {
				t.Errorf("%s has %q", what, s)
			}
		}
	}
	// Behind a web server with TLS, no other host can give a browser such a cookie.
	r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+h.at+"/login", strings.NewReader(url.Values{"login": {"jansen"}, "password": {secrets[0]}}.Encode()))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("X-Forwarded-Proto", "https")
	a, err := http.DefaultTransport.RoundTrip(r)
	h.must(nil, err)
	a.Body.Close()
	for _, c := range a.Cookies() {
		if !strings.HasPrefix(c.Name, "__Host-") || !c.Secure || !c.HttpOnly || c.SameSite != http.SameSiteLaxMode {
			t.Errorf("a cookie for strangers: %s", strings.ReplaceAll(c.String(), c.Value, "…"))
		}
	}
}

func (b *browser) failure() error {
	if b.code >= 400 {
		return mail.Fail(mail.Other, b.text)
	}
	return nil
}
