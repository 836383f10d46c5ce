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
	b.open("/people/marloes").reads("/login", "Your session has expired")
	if next := b.at.Query().Get("next"); next != "/people/marloes" {
		t.Errorf("he goes on at %q", next)
	}
	b.logIn("marloes", marloes).reads("/", "Find a message")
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
	b.logIn("", "").reads("/login", "Enter your username and password.")
	for i := range 4 {
		b.logIn("bakker", fmt.Sprint("wrong", i))
	}
	b.reads("/login", "Incorrect username or password", "You have 3 attempts left")
	if b.logIn("bakker", "wrong3").reads("/login", "You have 3 attempts left"); b.code != http.StatusForbidden {
		t.Errorf("the status is %d", b.code) // and the same wrong password again is no new guess
	}
	b.logIn("nobody", "wrong4").reads("/login", "Incorrect username or password", "You have 2 attempts left before you must wait 8 min")
	b.logIn("bakker", "wrong5").reads("/login", "You have 1 attempt left")
	b.logIn("bakker", "wrong6").reads("/login", "No attempts left. Try again in")
	if b.logIn("bakker", other).reads("/login", "Too many login attempts", "Try again in 8 min", "Mail delivery is not affected"); b.code != http.StatusTooManyRequests {
		t.Errorf("the status is %d", b.code)
	}
	// Who has logged in from here before is not shut out by the others at his address.
	home.send("/logout")
	home.logIn("jansen", right).reads("/my/")
	if !strings.Contains(h.log.String(), "password guessing detected") {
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
	b.logIn("marloes", marloes).reads("/me/factor", "Set it up to continue")
	b.open("/people").reads("/me/factor")
	b.open("/as/jansen/").reads("/me/factor")
	b.open("/me").reads("/me", "Operator")
	secret := b.open("/me/factor").find(`name="secret" value="`, `"`)
	b.send("/me/factor", "secret", secret, "code", "12").reads("/me/factor", "Incorrect code")
	if b.code != http.StatusUnprocessableEntity || b.find(`name="secret" value="`, `"`) != secret {
		t.Errorf("after a wrong code (%d) the telephone has to read another key", b.code)
	}
	b.send("/me/factor", "secret", secret, "code", codeOf(t, secret, 0)).reads("/me/factor", "Save your recovery codes")
	spare := strings.Split(strings.ReplaceAll(b.find(`<ul class="codes">`, `</ul>`), "</code></li>", ""), "<li><code>")[1:]
	if len(spare) != 10 {
		t.Fatalf("there are %d spare codes", len(spare))
	}
	b.open("/people").reads("/people", "yes")

	other := h.browser()
	other.logIn("marloes", marloes).reads("/login/code", "Enter the code from your authenticator app")
	other.open("/people").reads("/login")
	other.logIn("marloes", marloes)
	other.send("/login/code", "code", codeOf(t, secret, 0)).reads("/login/code", "has already been used") // it has confirmed the telephone
	other.send("/login/code", "code", codeOf(t, secret, time.Minute/2), "next", "/people").reads("/people")
	lost := h.browser()
	lost.logIn("marloes", marloes)
	lost.send("/login/code", "code", strings.ToUpper(spare[3])).reads("/")
	lost.open("/me").reads("/me", "9 recovery codes left")
	lost.send("/me/factor/remove", "code", spare[3]).reads("/me/factor/remove", "This code is incorrect")
	lost.send("/me/factor/remove", "code", spare[4]).reads("/me", "Two-factor authentication disabled")
	lost.open("/").reads("/me/factor", "Set it up to continue")
	guesser := h.browser()
	pieter := h.person("pieter", "operator")
	guesser.logIn("pieter", pieter)
	guesser.send("/me/factor", "secret", secret, "code", codeOf(t, secret, 0))
	guesser.logIn("pieter", pieter)
	for range 5 {
		guesser.send("/login/code", "code", "000000").reads("/login/code", "This code is incorrect")
	}
	guesser.send("/login/code", "code", codeOf(t, secret, time.Minute/2)).reads("/login/code", "Too many incorrect codes", "someone else knows your password")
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
	b.send("/login/link", "mail", "Info@Jansen.example").reads("/login", "If we recognize this address or username, a login link is on its way")
	link := h.letter("jansen")
	for range 3 {
		h.browser().open(link).reads("/link", "This link can be used only once")
	}
	b.open(link).reads("/link", "This link can be used only once")
	if _, token, _ := strings.Cut(link, "t="); strings.Contains(strings.Join(b.went, " "), token) {
		t.Error("the link stands in the page, or in the browser's history")
	}
	b.send("/link")
	b.open("/me").reads("/me", "info@jansen.example", "Recipient (access to your own quarantine only)")
	again := h.browser()
	again.open(link)
	again.send("/link").reads("/link", "This link has expired or has already been used")
	b.send("/login/link", "mail", "nobody@else.example").reads("/login", "If we recognize this address or username, a login link is on its way")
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
		b.send("/me/password", "old", "wrong", "new", "a new long password", "again", "a new long password").reads("/me/password", "Incorrect password")
		b.send("/me/password", "old", old, "new", "a new long password", "again", "another").reads("/me/password", "The passwords do not match")
		b.send("/me/password", "old", old, "new", "short", "again", "short").reads("/me/password", "Use at least")
		b.send("/me/password", "old", old, "new", "", "again", "").reads("/me/password", "Use at least")
		b.send("/me/password", "old", old, "new", "a new long password", "again", "a new long password").reads("/me", "Password changed")
		elsewhere.open("/me").reads("/login", "Your session has expired")
		elsewhere.logIn(name, old).reads("/login", "Incorrect username or password")
		elsewhere.logIn(name, "a new long password")
		elsewhere.open("/me").reads("/me")
		b.send("/me/sessions").reads("/me", "Session ended")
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
	b.send("/people/add", "name", "Marloes", "role", "operator").reads("/people/add", "User marloes already exists")
	b.send("/people/add", "name", "a b", "role", "operator").reads("/people/add", "nvalid user name")
	b.send("/people/add", "name", "Anna", "role", "helpdesk", "mail", "x").reads("/people/add", "Enter a valid email address")
	b.send("/people/add", "name", "Anna", "role", "helpdesk").reads("/people/add", "Login details for anna", "shown only once")
	password := b.find("<dt>Password</dt><dd><code class=\"copy\">", "<")
	anna := h.browser()
	anna.logIn("anna", password).reads("/")
	anna.open("/people").reads("/people", "marloes")
	anna.open("/people/add").reads("/people/add", "Access denied")
	anna.send("/people/anna/role", "role", "operator").reads("/people/anna/role", "Access denied")

	b.open("/people/anna/close").reads("/people/anna/close", "session ends immediately")
	b.send("/people/anna/close", "reason", "he has left").reads("/people/anna", "This user is disabled")
	anna.open("/").reads("/login", "Your session has expired")
	anna.logIn("anna", password).reads("/login", "Incorrect username or password")
	b.send("/people/anna/open").reads("/people/anna", "User anna enabled")
	b.send("/people/anna/role", "role", "partner", "reason", "he works for himself").reads("/people/anna", "No customers yet")
	b.send("/people/anna/customers", "login", "nobody").reads("/people/anna/customers", "Account not found")
	b.send("/people/anna/customers", "login", "jansen").reads("/people/anna", "jansen is now assigned to anna")
	anna.logIn("anna", password)
	if anna.open("/as/jansen/"); anna.code != http.StatusOK {
		t.Errorf("the partner's customer: %d", anna.code)
	}
	b.send("/people/anna/customers", "take", "jansen").reads("/people/anna", "jansen is no longer assigned to a partner")
	if anna.open("/as/jansen/"); anna.code != http.StatusNotFound {
		t.Errorf("the customer who was taken away: %d", anna.code)
	}
	b.send("/people/anna/remove", "reason", "he has left").reads("/people", "User anna removed")
	b.send("/people/marloes/remove", "reason", "I have left").reads("/people/marloes/remove", "you cannot remove your own access")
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
	world := harness.NewOIDCIssuer()
	defer world.Close()
	h := build(t, map[string]string{"portal.oidc.issuer": world.URL, "portal.oidc.client_id": world.ClientID, "portal.oidc.secret": world.Secret,
		"portal.oidc.operators": "admins", "portal.oidc.helpdesk": "support", "portal.oidc.name": "Lijnwerk"})
	b := h.browser()
	b.open("/login").reads("/login", "Log in with Lijnwerk")
	world.SetClaims(map[string]any{"sub": "17", "preferred_username": "marloes", "groups": []string{"admins"}, "auth_time": time.Now().Unix()}, nil)
	b.open("/login/staff?next=/people").reads("/people", "Single sign-on with Lijnwerk")
	by := h.sessions("oidc/")
	if len(by) != 1 || by[0].Name != "marloes" {
		t.Fatalf("logged in are %+v", by)
	}
	b.open("/me").reads("/me", "marloes~", "Operator")

	// The groups of today count, not those of the first time; and nobody is whom he calls himself.
	world.SetClaims(map[string]any{"sub": "17", "preferred_username": "marloes", "groups": []string{"support"}}, nil)
	b.open("/login/staff").reads("/")
	b.open("/people/add").reads("/people/add", "Access denied")
	world.SetClaims(map[string]any{"sub": "18", "preferred_username": "marloes", "groups": []string{"sales"}}, nil)
	other := h.browser()
	other.open("/login/staff").reads("/login/issuer", "Login with Lijnwerk failed", "not in a group that is allowed to log in")
	world.SetClaims(map[string]any{"sub": "18", "preferred_username": "marloes", "groups": []string{"support"}}, nil)
	other.open("/login/staff").reads("/")
	if all := h.sessions("oidc/"); len(all) != 2 || all[0].Who == all[1].Who {
		t.Errorf("two people are taken for one: %+v", all)
	}
	// An answer that somebody else's browser was given.
	stolen := h.browser()
	stolen.open("/login/issuer?code=code0&state="+url.QueryEscape(world.LastRequest().Get("state"))).reads("/login/issuer", "Login with Lijnwerk failed")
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
	secrets := []string{h.customer("jansen"), h.person("marloes", "operator"), "mistyped secret"}
	all := ""
	for i, name := range []string{"jansen", "marloes"} {
		b := h.browser()
		b.logIn(name, "mistyped secret")
		b.logIn("mistyped secret", secrets[i])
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
	for what, text := range map[string]string{"a page": strings.ReplaceAll(all, `value="mistyped secret"`, ""), "the log": h.log.String()} {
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
