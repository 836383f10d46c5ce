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

func TestLoginReturnsToTheRequestedPage(t *testing.T) {
	t.Parallel()
	fx := startNode(t, nil)
	fx.addCustomer("jansen")
	marloes := fx.addUser("marloes", "operator")
	b := fx.newBrowser()
	b.get("/people?after=a").wantPage("/login", "Log in")
	b.post("/login", "login", "marloes", "password", marloes, "next", "/people?after=a").wantPage("/people", "marloes")

	fx.must(nil, fx.admin.EndSessions(t.Context(), "", "person/marloes"))
	b.get("/people/marloes").wantPage("/login", "Your session has expired")
	if next := b.url.Query().Get("next"); next != "/people/marloes" {
		t.Errorf("next = %q", next)
	}
	b.logIn("marloes", marloes).wantPage("/", "Find a message")
	// A second login in the same browser ends the first session.
	b.logIn("marloes", marloes).wantPage("/")
	if n := len(fx.sessions("person/marloes")); n != 1 {
		t.Errorf("one browser has %d sessions, want 1", n)
	}
	b.post("/logout").wantPage("/login")
	if n := len(fx.sessions("person/marloes")); n != 0 {
		t.Errorf("%d sessions remain after logout", n)
	}
	for _, next := range []string{"https://evil.example/", "//evil.example/", `/\evil.example`} {
		if b.post("/login", "login", "marloes", "password", marloes, "next", next); b.url.Host != "mail.provider.example" {
			t.Errorf("%s leads to %s", next, b.url)
		}
	}
}

func (fx *nodeFixture) sessions(principal string) (out []wire.SessionInfo) {
	fx.t.Helper()
	for s, err := range fx.admin.Sessions(fx.t.Context(), principal) {
		fx.must(nil, err)
		out = append(out, s)
	}
	return out
}

func TestAWrongPasswordFiveTimes(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, map[string]string{"auth.max_failures": "7"})
	password := fx.addCustomer("jansen")
	other := fx.addCustomer("bakker")
	home := fx.newBrowser()
	home.logIn("jansen", password).wantPage("/my/")
	b := fx.newBrowser()
	b.logIn("", "").wantPage("/login", "Enter your username and password.")
	for i := range 4 {
		b.logIn("bakker", fmt.Sprint("wrong", i))
	}
	b.wantPage("/login", "Incorrect username or password", "You have 3 attempts left")
	if b.logIn("bakker", "wrong3").wantPage("/login", "You have 3 attempts left"); b.code != http.StatusForbidden {
		t.Errorf("the status is %d", b.code) // the repeated wrong password above also counts only once
	}
	b.logIn("nobody", "wrong4").wantPage("/login", "Incorrect username or password", "You have 2 attempts left before you must wait 8 min")
	b.logIn("bakker", "wrong5").wantPage("/login", "You have 1 attempt left")
	b.logIn("bakker", "wrong6").wantPage("/login", "No attempts left. Try again in")
	if b.logIn("bakker", other).wantPage("/login", "Too many login attempts", "Try again in 8 min", "Mail delivery is not affected"); b.code != http.StatusTooManyRequests {
		t.Errorf("the status is %d", b.code)
	}
	// A user who has logged in from this IP address before is not locked out by other users' failures.
	home.post("/logout")
	home.logIn("jansen", password).wantPage("/my/")
	if !strings.Contains(fx.log.String(), "password guessing detected") {
		t.Error("password guessing was not logged")
	}
}

// The test covers 2FA from setting up an authenticator app to using recovery codes after the phone is lost.
func TestTwoFactorLogin(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, map[string]string{"portal.require_2fa": "true"})
	fx.addCustomer("jansen")
	marloes := fx.addUser("marloes", "operator")
	b := fx.newBrowser()
	b.logIn("marloes", marloes).wantPage("/me/factor", "Set it up to continue")
	b.get("/people").wantPage("/me/factor")
	b.get("/as/jansen/").wantPage("/me/factor")
	b.get("/me").wantPage("/me", "Operator")
	secret := b.get("/me/factor").extract(`name="secret" value="`, `"`)
	b.post("/me/factor", "secret", secret, "code", "12").wantPage("/me/factor", "Incorrect code")
	if b.code != http.StatusUnprocessableEntity || b.extract(`name="secret" value="`, `"`) != secret {
		t.Errorf("the TOTP key changed after a wrong code (%d)", b.code)
	}
	firstCode := totpCode(t, secret, 0)
	b.post("/me/factor", "secret", secret, "code", firstCode).wantPage("/me/factor", "Save your recovery codes")
	recoveryCodes := strings.Split(strings.ReplaceAll(b.extract(`<ul class="codes">`, `</ul>`), "</code></li>", ""), "<li><code>")[1:]
	if len(recoveryCodes) != 10 {
		t.Fatalf("got %d recovery codes", len(recoveryCodes))
	}
	b.get("/people").wantPage("/people", "yes")

	other := fx.newBrowser()
	other.logIn("marloes", marloes).wantPage("/login/code", "Enter the code from your authenticator app")
	other.get("/people").wantPage("/login")
	other.logIn("marloes", marloes)
	other.post("/login/code", "code", firstCode).wantPage("/login/code", "has already been used") // the code was used to confirm the setup
	other.post("/login/code", "code", totpCode(t, secret, time.Minute/2), "next", "/people").wantPage("/people")
	lost := fx.newBrowser()
	lost.logIn("marloes", marloes)
	lost.post("/login/code", "code", strings.ToUpper(recoveryCodes[3])).wantPage("/")
	lost.get("/me").wantPage("/me", "9 recovery codes left")
	lost.post("/me/factor/remove", "code", recoveryCodes[3]).wantPage("/me/factor/remove", "This code is incorrect")
	lost.post("/me/factor/remove", "code", recoveryCodes[4]).wantPage("/me", "Two-factor authentication disabled")
	lost.get("/").wantPage("/me/factor", "Set it up to continue")
	guesser := fx.newBrowser()
	pieter := fx.addUser("pieter", "operator")
	guesser.logIn("pieter", pieter)
	guesser.post("/me/factor", "secret", secret, "code", totpCode(t, secret, 0))
	guesser.logIn("pieter", pieter)
	for range 5 {
		guesser.post("/login/code", "code", "000000").wantPage("/login/code", "This code is incorrect")
	}
	guesser.post("/login/code", "code", totpCode(t, secret, time.Minute/2)).wantPage("/login/code", "Too many incorrect codes", "someone else knows your password")
}

func totpCode(t *testing.T, secret string, ahead time.Duration) string {
	t.Helper()
	code, err := totp.GenerateCode(secret, time.Now().Add(ahead))
	if err != nil {
		t.Fatal(err)
	}
	return code
}

// Mail scanners open every link in a message, so a GET request must not consume a login link.
func TestALoginLinkWorksOnceAndOnlyByPOST(t *testing.T) {
	t.Parallel()
	fx := startNode(t, nil)
	fx.addCustomer("jansen")
	b := fx.newBrowser()
	b.post("/login/link", "mail", "Info@Jansen.example").wantPage("/login", "If we recognize this address or username, a login link is on its way")
	link := fx.loginLink("jansen")
	for range 3 {
		fx.newBrowser().get(link).wantPage("/link", "This link can be used only once")
	}
	b.get(link).wantPage("/link", "This link can be used only once")
	if _, token, _ := strings.Cut(link, "t="); strings.Contains(strings.Join(b.history, " "), token) {
		t.Error("the link appears in the page, or in the browser's history")
	}
	b.post("/link")
	b.get("/me").wantPage("/me", "info@jansen.example", "Recipient (access to your own quarantine only)")
	again := fx.newBrowser()
	again.get(link)
	again.post("/link").wantPage("/link", "This link has expired or has already been used")
	b.post("/login/link", "mail", "nobody@else.example").wantPage("/login", "If we recognize this address or username, a login link is on its way")
}

// loginLink returns the path of the login link in the first queued message for a customer that has one.
func (fx *nodeFixture) loginLink(login string) string {
	fx.t.Helper()
	for m, err := range fx.admin.Messages(fx.t.Context(), wire.Filter{Account: mail.Login(login)}, client.Page{}) {
		fx.must(nil, err)
		var text strings.Builder
		fx.must(nil, fx.admin.Body(fx.t.Context(), &text, m.QueueID, false))
		_, link, ok := strings.Cut(text.String(), portalURL)
		if path, _, _ := strings.Cut(link, "\r\n"); ok {
			return path
		}
	}
	fx.t.Fatalf("%s has no notice with a link", login)
	return ""
}

func TestUsersChangeTheirPassword(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, nil)
	for name, old := range map[string]string{"jansen": fx.addCustomer("jansen"), "marloes": fx.addUser("marloes", "operator")} {
		b, elsewhere := fx.newBrowser(), fx.newBrowser()
		b.logIn(name, old)
		elsewhere.logIn(name, old)
		b.post("/me/password", "old", "wrong", "new", "a new long password", "again", "a new long password").wantPage("/me/password", "Incorrect password")
		b.post("/me/password", "old", old, "new", "a new long password", "again", "another").wantPage("/me/password", "The passwords do not match")
		b.post("/me/password", "old", old, "new", "short", "again", "short").wantPage("/me/password", "Use at least")
		b.post("/me/password", "old", old, "new", "", "again", "").wantPage("/me/password", "Use at least")
		b.post("/me/password", "old", old, "new", "a new long password", "again", "a new long password").wantPage("/me", "Password changed")
		elsewhere.get("/me").wantPage("/login", "Your session has expired")
		elsewhere.logIn(name, old).wantPage("/login", "Incorrect username or password")
		elsewhere.logIn(name, "a new long password")
		elsewhere.get("/me").wantPage("/me")
		b.post("/me/sessions").wantPage("/me", "Session ended")
		elsewhere.get("/me").wantPage("/login")
	}
}

func TestAnOperatorManagesUsers(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, nil)
	fx.addCustomer("jansen")
	marloes := fx.addUser("marloes", "operator")
	b := fx.newBrowser()
	b.logIn("marloes", marloes)
	b.post("/new-user", "name", "Marloes", "role", "operator").wantPage("/new-user", "User marloes already exists")
	b.post("/new-user", "name", "a b", "role", "operator").wantPage("/new-user", "nvalid user name")
	b.post("/new-user", "name", "Anna", "role", "helpdesk", "mail", "x").wantPage("/new-user", "Enter a valid email address")
	b.post("/new-user", "name", "Anna", "role", "helpdesk").wantPage("/new-user", "Login details for anna", "shown only once")
	password := b.extract("<dt>Password</dt><dd><code class=\"copy\">", "<")
	anna := fx.newBrowser()
	anna.logIn("anna", password).wantPage("/")
	anna.get("/people").wantPage("/people", "marloes")
	anna.get("/new-user").wantPage("/new-user", "Access denied")
	anna.post("/people/anna/role", "role", "operator").wantPage("/people/anna/role", "Access denied")

	b.get("/people/anna/close").wantPage("/people/anna/close", "session ends immediately")
	b.post("/people/anna/close", "reason", "he has left").wantPage("/people/anna", "This user is disabled")
	anna.get("/").wantPage("/login", "Your session has expired")
	anna.logIn("anna", password).wantPage("/login", "Incorrect username or password")
	b.post("/people/anna/open").wantPage("/people/anna", "User anna enabled")
	b.post("/people/anna/role", "role", "partner", "reason", "he works for himself").wantPage("/people/anna", "No customers yet")
	b.post("/people/anna/customers", "login", "nobody").wantPage("/people/anna/customers", "Account not found")
	b.post("/people/anna/customers", "login", "jansen").wantPage("/people/anna", "jansen is now assigned to anna")
	anna.logIn("anna", password)
	if anna.get("/as/jansen/"); anna.code != http.StatusOK {
		t.Errorf("the partner's customer: %d", anna.code)
	}
	b.post("/people/anna/customers", "take", "jansen").wantPage("/people/anna", "jansen is no longer assigned to a partner")
	if anna.get("/as/jansen/"); anna.code != http.StatusNotFound {
		t.Errorf("the partner's former customer: status %d, want 404", anna.code)
	}
	b.post("/people/anna/remove", "reason", "he has left").wantPage("/people", "User anna removed")
	b.post("/people/marloes/remove", "reason", "I have left").wantPage("/people/marloes/remove", "you cannot remove your own access")
	var reasons []string
	for a, err := range fx.admin.Audit(t.Context(), client.AuditFilter{}, client.Page{}) {
		fx.must(nil, err)
		if a.Object == "person/anna" && a.By == "person/marloes" {
			reasons = append(reasons, a.Action+": "+a.Reason)
		}
	}
	if got := strings.Join(reasons, ", "); !strings.Contains(got, "person remove: he has left") || !strings.Contains(got, "person set: he works for himself") {
		t.Errorf("the audit has %s", got)
	}
}

func TestOIDCLoginRetriesWithoutARefusedScope(t *testing.T) {
	t.Parallel()
	issuer := harness.NewOIDCIssuer()
	defer issuer.Close()
	fx := startNode(t, map[string]string{"portal.oidc.issuer": issuer.URL, "portal.oidc.client_id": issuer.ClientID, "portal.oidc.secret": issuer.Secret,
		"portal.oidc.operators": "admins"})
	issuer.SetClaims(map[string]any{"sub": "17", "groups": []string{"admins"}}, nil)
	for refused, want := range map[string]string{"": "openid profile email groups", "groups": "openid profile email"} {
		issuer.RefuseScope(refused)
		fx.newBrowser().get("/login/staff?again=1&next=/people").wantPage("/people")
		if q := issuer.LastRequest(); q.Get("scope") != want || q.Get("prompt") != "login" {
			t.Errorf("with the scope %q refused, the last request is %v", refused, q)
		}
	}
	issuer.RefuseScope("email")
	fx.newBrowser().get("/login/staff").wantPage("/login/issuer", "invalid_scope")
}

func TestOIDCLogin(t *testing.T) {
	t.Parallel()
	issuer := harness.NewOIDCIssuer()
	defer issuer.Close()
	fx := startNode(t, map[string]string{"portal.oidc.issuer": issuer.URL, "portal.oidc.client_id": issuer.ClientID, "portal.oidc.secret": issuer.Secret,
		"portal.oidc.operators": "admins", "portal.oidc.support": "second-line", "portal.oidc.helpdesk": "support",
		"portal.oidc.name": "Lijnwerk"})
	b := fx.newBrowser()
	b.get("/login").wantPage("/login", "Log in with Lijnwerk")
	issuer.SetClaims(map[string]any{"sub": "17", "preferred_username": "marloes", "groups": []string{"admins"}, "auth_time": time.Now().Unix()}, nil)
	b.get("/login/staff?next=/people").wantPage("/people", "Single sign-on with Lijnwerk")
	sessions := fx.sessions("oidc/")
	if len(sessions) != 1 || sessions[0].Name != "marloes" {
		t.Fatalf("unexpected sessions: %+v", sessions)
	}
	b.get("/me").wantPage("/me", "marloes~", "Operator")

	// The role follows the groups at each login. Users are identified by subject, not by their preferred username.
	issuer.SetClaims(map[string]any{"sub": "17", "preferred_username": "marloes", "groups": []string{"support"}}, nil)
	b.get("/login/staff").wantPage("/")
	b.get("/new-user").wantPage("/new-user", "Access denied")
	issuer.SetClaims(map[string]any{"sub": "17", "preferred_username": "marloes", "groups": []string{"support", "second-line"}}, nil)
	b.get("/login/staff?next=/rules").wantPage("/rules", "you can only block one email address")
	issuer.SetClaims(map[string]any{"sub": "18", "preferred_username": "marloes", "groups": []string{"sales"}}, nil)
	other := fx.newBrowser()
	other.get("/login/staff").wantPage("/login/issuer", "Login with Lijnwerk failed", "not in a group that is allowed to log in")
	issuer.SetClaims(map[string]any{"sub": "18", "preferred_username": "marloes", "groups": []string{"support"}}, nil)
	other.get("/login/staff").wantPage("/")
	if all := fx.sessions("oidc/"); len(all) != 2 || all[0].Who == all[1].Who {
		t.Errorf("want sessions of two distinct users, got %+v", all)
	}
	// An authorization response issued to another browser is rejected.
	stolen := fx.newBrowser()
	stolen.get("/login/issuer?code=code0&state="+url.QueryEscape(issuer.LastRequest().Get("state"))).wantPage("/login/issuer", "Login with Lijnwerk failed")
	stolen.get("/login/issuer?error=access_denied&error_description=<b>no</b>").wantPage("/login/issuer", "access_denied")
	if strings.Contains(stolen.body, "<b>no</b>") {
		t.Error("untrusted link content is injected into the page")
	}
}

// Passwords and tokens must not appear in any page, URL or log line.
func TestSecretsDoNotLeakIntoPagesOrLogs(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, nil)
	operator, err := fx.admin.PutUser(t.Context(), "marloes", wire.PutUser{Role: "operator", Generate: true})
	fx.must(nil, err)
	secrets := []string{fx.addCustomer("jansen"), operator.Secret, "mistyped secret"}
	all := ""
	for i, name := range []string{"jansen", "marloes"} {
		b := fx.newBrowser()
		b.logIn(name, "mistyped secret")
		b.logIn("mistyped secret", secrets[i])
		b.logIn(name, secrets[i])
		for _, path := range []string{"/", "/me", "/people", "/people/marloes", "/my/", "/nothing", "/login", "/login/code", "/link"} {
			b.get(path)
		}
		if len(b.cookieSecrets()) != 1 {
			t.Errorf("%s has the cookies %q", name, b.cookieSecrets())
		}
		secrets = append(secrets, b.cookieSecrets()...)
		all += strings.Join(b.history, "\n")
	}
	fx.must(nil, fx.newBrowser().post("/login/link", "mail", "info@jansen.example").failure())
	_, token, _ := strings.Cut(fx.loginLink("jansen"), "t=")
	secrets = append(secrets, token)
	for what, text := range map[string]string{"a page": strings.ReplaceAll(all, `value="mistyped secret"`, ""), "the log": fx.log.String()} {
		for _, s := range secrets {
			if strings.Contains(text, s) {
				t.Errorf("%s has %q", what, s)
			}
		}
	}
	// Behind a TLS proxy, cookies have the __Host- prefix, so that no other host can set them.
	r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+fx.addr+"/login", strings.NewReader(url.Values{"login": {"jansen"}, "password": {secrets[0]}}.Encode()))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("X-Forwarded-Proto", "https")
	a, err := http.DefaultTransport.RoundTrip(r)
	fx.must(nil, err)
	a.Body.Close()
	for _, c := range a.Cookies() {
		if !strings.HasPrefix(c.Name, "__Host-") || !c.Secure || !c.HttpOnly || c.SameSite != http.SameSiteLaxMode {
			t.Errorf("insecure cookie: %s", strings.ReplaceAll(c.String(), c.Value, "…"))
		}
	}
}

func (b *browser) failure() error {
	if b.code >= 400 {
		return mail.Fail(mail.Other, b.body)
	}
	return nil
}
