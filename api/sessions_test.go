package api

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/api/client"
	"bsmtpd/api/identity"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// clientWithToken returns a TCP client that uses token.
func (fx *fixture) clientWithToken(token string) *client.Client {
	fx.t.Helper()
	c, err := client.URL(fx.apiNet, fx.tcp.URL, token)
	fx.must(nil, err)
	fx.t.Cleanup(c.Close)
	return c
}

// addUser adds a portal user whose password is longPassword.
func (fx *fixture) addUser(name, role string) {
	fx.t.Helper()
	fx.must(fx.admin.PutUser(fx.ctx(), name, wire.PutUser{Role: role, Password: longPassword}))
}

const longPassword = "a long password"

// logIn logs in with a name and password, and returns a client for the session.
func (fx *fixture) logIn(name, password string) *client.Client {
	fx.t.Helper()
	in, err := fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Name: name, Password: password})
	fx.must(nil, err)
	if in.Token == "" {
		fx.t.Fatalf("%s is asked for a code", name)
	}
	return fx.clientWithToken(in.Token)
}

func (fx *fixture) isLoggedIn(c *client.Client) bool {
	_, err := c.Me(fx.ctx())
	if err != nil && mail.KindOf(err) != mail.Denied {
		fx.t.Fatal(err)
	}
	return err == nil
}

func TestSessionEndsWhenItsCredentialChanges(t *testing.T) {
	yes := true
	for name, c := range map[string]struct {
		login, password string
		change          func(fx *fixture)
	}{
		"a person's password": {"marloes", longPassword, func(fx *fixture) { fx.must(fx.admin.PutUser(fx.ctx(), "marloes", wire.PutUser{Generate: true})) }},
		"closed":              {"marloes", longPassword, func(fx *fixture) { fx.must(fx.admin.PutUser(fx.ctx(), "marloes", wire.PutUser{Closed: &yes})) }},
		"another role":        {"marloes", longPassword, func(fx *fixture) { fx.must(fx.admin.PutUser(fx.ctx(), "marloes", wire.PutUser{Role: "helpdesk"})) }},
		"removed, made anew": {"marloes", longPassword, func(fx *fixture) {
			fx.must(nil, fx.admin.RemoveUser(fx.ctx(), "marloes", ""))
			fx.addUser("marloes", "operator")
		}},
		"a customer's password": {"jansen", "jansenjansen", func(fx *fixture) { fx.must(fx.admin.SetPassword(fx.ctx(), "jansen", "", wire.SetPassword{})) }},
		"no password": {"jansen", "jansenjansen", func(fx *fixture) {
			fx.must(nil, fx.admin.RemovePassword(fx.ctx(), "jansen", false))
		}},
		"an account made anew": {"jansen", "jansenjansen", func(fx *fixture) {
			fx.must(nil, fx.admin.RemoveDomain(fx.ctx(), "jansen.example"))
			fx.must(nil, fx.admin.RemoveAccount(fx.ctx(), "jansen"))
			fx.addAccount("jansen")
		}},
		"a closed account": {"jansen", "jansenjansen", func(fx *fixture) {
			fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Inactive: new("has not paid")}))
		}},
		"logged out": {"jansen", "jansenjansen", func(fx *fixture) { fx.must(nil, fx.admin.EndSessions(fx.ctx(), "", "account/jansen")) }},
		"time":       {"jansen", "jansenjansen", func(fx *fixture) { fx.clockOffset += identity.CustomerSessionLifetime + time.Second }},
	} {
		fx := newFixture(t)
		fx.addAccount("jansen")
		fx.must(fx.admin.SetPassword(fx.ctx(), "jansen", "", wire.SetPassword{Password: "jansenjansen"}))
		fx.addUser("marloes", "operator")
		s := fx.logIn(c.login, c.password)
		if !fx.isLoggedIn(s) {
			t.Fatalf("%s: no user is logged in", name)
		}
		if c.change(fx); fx.isLoggedIn(s) {
			t.Errorf("%s: the session goes on", name)
		}
	}
}

func TestInvalidSessionTokensAreRejected(t *testing.T) {
	fx := newFixture(t)
	fx.addUser("marloes", "operator")
	in, err := fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Name: "marloes", Password: longPassword})
	fx.must(nil, err)
	one := collect(t, fx.admin.Sessions(fx.ctx(), ""))
	for _, token := range []string{"session_", "session_" + strings.Repeat("a", 26), in.Token + "a", strings.ToUpper(in.Token), one[0].ID, "session_" + one[0].ID, "person/marloes"} {
		if fx.isLoggedIn(fx.clientWithToken(token)) {
			t.Errorf("%s grants access", token)
		}
	}
	s := fx.clientWithToken(in.Token)
	fx.must(nil, s.LogOut(fx.ctx()))
	if fx.isLoggedIn(s) {
		t.Error("the session is still valid after logout")
	}
	// Logging in works even if the browser still sends the old token.
	if _, err := s.LogIn(fx.ctx(), wire.LogIn{Name: "marloes", Password: longPassword}); err != nil {
		t.Error(err)
	}
}

func TestLoginDoesNotRevealWhichNamesExist(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addUser("marloes", "operator")
	var errs []string
	for _, name := range []string{"marloes", "jansen", "nobody", "nobody@else.example"} {
		_, err := fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Name: name, Password: "wrong"})
		wantKind(t, err, mail.Denied, identity.BadCredentialsText)
		errs = append(errs, err.Error())
	}
	if len(slices.Compact(errs)) != 1 {
		t.Errorf("login errors differ: %q", errs)
	}
	for _, to := range []string{"jansen", "info@jansen.example", "nobody", "nobody@else.example", "<"} {
		if err := fx.clientWithToken("").SendLink(fx.ctx(), wire.Link{To: to}); err != nil {
			t.Errorf("SendLink(%s): %v", to, err)
		}
	}
	if len(fx.links) != 1 || !strings.HasPrefix(fx.links[0], "info@jansen.example /link?t=session_") {
		t.Errorf("links sent: %s", fx.links)
	}
	fx.noticeErr = mail.Fail(mail.Conflict, "no links")
	for _, to := range []string{"info@jansen.example", "nobody"} {
		wantKind(t, fx.clientWithToken("").SendLink(fx.ctx(), wire.Link{To: to}), mail.Conflict, "no links")
	}
}

func TestAPartnerSeesOnlyAssignedCustomers(t *testing.T) {
	fx := newFixture(t)
	for _, login := range []string{"jansen", "bakker", "smit"} {
		fx.addAccount(login)
	}
	fx.addUser("acme", "partner")
	fx.addUser("other", "partner")
	noError(t, fx.admin.SetPartner(fx.ctx(), "jansen", "acme"))
	noError(t, fx.admin.SetPartner(fx.ctx(), "bakker", "acme"))
	noError(t, fx.admin.SetPartner(fx.ctx(), "smit", "other"))
	acme := fx.logIn("acme", longPassword)
	customers := func() (out string) {
		for _, a := range collect(t, acme.Accounts(fx.ctx(), client.Page{})) {
			out += string(a.Login) + " "
		}
		return out
	}
	if got := customers(); got != "bakker jansen " {
		t.Errorf("the partner's customers: %s", got)
	}
	if _, err := acme.For("jansen").Account(fx.ctx(), "jansen"); err != nil {
		t.Error(err)
	}
	_, err := acme.For("jansen").Account(fx.ctx(), "bakker")
	wantKind(t, err, mail.NotFound, "not found in account")
	_, err = acme.For("smit").Account(fx.ctx(), "smit")
	_, nobody := acme.For("nobody").Account(fx.ctx(), "nobody")
	wantKind(t, err, mail.NotFound, "no customer smit")
	wantKind(t, nobody, mail.NotFound, "no customer nobody")
	_, err = acme.For("jansen").SetPassword(fx.ctx(), "jansen", "", wire.SetPassword{})
	wantKind(t, err, mail.Denied, "only the customer can")

	noError(t, fx.admin.SetPartner(fx.ctx(), "jansen", "other"))
	_, err = acme.For("jansen").Account(fx.ctx(), "jansen")
	wantKind(t, err, mail.NotFound, "no customer jansen")
	if got := customers(); got != "bakker " {
		t.Errorf("the partner's remaining customers: %s", got)
	}
	noError(t, fx.admin.RemoveUser(fx.ctx(), "other", ""))
	fx.addUser("other", "partner")
	if got := collect(t, fx.logIn("other", longPassword).Accounts(fx.ctx(), client.Page{})); len(got) != 0 {
		t.Errorf("a new partner has the customers of the old one: %v", got)
	}
	if a, err := fx.admin.Account(fx.ctx(), "jansen"); err != nil || a.Partner != "" {
		t.Errorf("jansen is said to belong to %q: %v", a.Partner, err)
	}
}

func TestViewingAsACustomerIsReadOnly(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("bakker")
	fx.addUser("marloes", "operator")
	s := fx.logIn("marloes", longPassword)
	_, err := s.For("jansen").Me(fx.ctx())
	wantKind(t, err, mail.Denied, "first send POST")
	noError(t, s.Impersonate(fx.ctx(), "jansen", "he phoned"))
	me, err := s.For("jansen").Me(fx.ctx())
	if err != nil || me.Account != "jansen" || me.Scope != "read" {
		t.Fatalf("%+v, %v", me, err)
	}
	_, err = s.For("bakker").Me(fx.ctx())
	wantKind(t, err, mail.Denied, "first send POST")
	_, err = s.For("jansen").SetAccountFilter(fx.ctx(), "jansen", wire.Filters{"subject": "[x]"})
	wantKind(t, err, mail.Denied, "scope")
}

// A per-address quarantine user cannot see a message's other recipients, and can release only their own copy.
func TestAReaderAccessesOnlyTheirOwnCopy(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	both := fx.quarantineSpam("jansen", "looks odd", "info@jansen.example", "boss@jansen.example")
	boss := fx.quarantineSpam("jansen", "looks odd", "boss@jansen.example")
	mine := fx.quarantineSpam("jansen", "looks odd", "info@jansen.example")
	fx.startSession("session_info", users.ReaderPrincipal("info@jansen.example"))
	info := fx.clientWithToken("session_info")
	list := func(c *client.Client) (out []string) {
		for _, q := range collect(t, c.Quarantine(fx.ctx(), wire.Filter{}, client.Page{})) {
			out = append(out, q.QueueID+" "+strings.Join(q.Recipients, "+"))
		}
		return out
	}
	if got := list(info); !slices.Equal(got, []string{both + " info@jansen.example", mine + " info@jansen.example"}) {
		t.Errorf("the reader sees %q", got)
	}
	_, err := info.Quarantined(fx.ctx(), boss)
	_, nothing := info.Quarantined(fx.ctx(), mail.NewID(1<<40, 0).String())
	if mail.KindOf(err) != mail.KindOf(nothing) || err == nil {
		t.Errorf("another's message: %v; none: %v", err, nothing)
	}
	act := func(action string, ids ...string) int64 {
		p, err := info.ActOnQuarantine(fx.ctx(), wire.Action{Action: action, IDs: ids}, nil)
		fx.must(nil, err)
		return int64(p.Done)
	}
	if n := act("remove", both, boss); n != 0 {
		t.Errorf("the reader removed %d messages of other recipients", n)
	}
	if n := act("release", both, boss); n != 1 {
		t.Errorf("the reader released %d messages, want 1", n)
	}
	if got := list(fx.admin); !slices.Equal(got, []string{both + " boss@jansen.example", boss + " boss@jansen.example", mine + " info@jansen.example"}) {
		t.Errorf("what is left: %q", got)
	}
	if n := act("remove", mine); n != 1 {
		t.Errorf("the reader removed %d of their own messages, want 1", n)
	}
}

func TestASecondFactor(t *testing.T) {
	fx := newFixture(t)
	fx.addUser("marloes", "operator")
	s := fx.logIn("marloes", longPassword)
	f, err := s.NewTOTPSecret(fx.ctx())
	fx.must(nil, err)
	_, err = s.Enable2FA(fx.ctx(), wire.Enable2FA{Secret: f.Secret, Code: "wrong"})
	wantKind(t, err, mail.Invalid, "phone's clock")
	spare, err := s.Enable2FA(fx.ctx(), wire.Enable2FA{Secret: f.Secret, Code: "right"})
	fx.must(nil, err)
	_, err = s.Enable2FA(fx.ctx(), wire.Enable2FA{Secret: f.Secret, Code: "right"})
	wantKind(t, err, mail.Exists, "already")

	open := fx.clientWithToken("")
	half := func() string {
		in, err := open.LogIn(fx.ctx(), wire.LogIn{Name: "marloes", Password: longPassword})
		fx.must(nil, err)
		if in.Token != "" || in.Link == "" {
			t.Fatal("no code was asked for")
		}
		return in.Link
	}
	link := half()
	if fx.isLoggedIn(fx.clientWithToken(link)) {
		t.Error("login succeeded without the second factor")
	}
	_, err = open.LogIn(fx.ctx(), wire.LogIn{Link: link, Code: "wrong"})
	wantKind(t, err, mail.Denied, "code")
	in, err := open.LogIn(fx.ctx(), wire.LogIn{Link: link, Code: "right"})
	fx.must(nil, err)
	if !fx.isLoggedIn(fx.clientWithToken(in.Token)) {
		t.Error("the user is not logged in")
	}
	_, err = open.LogIn(fx.ctx(), wire.LogIn{Link: link, Code: "right"})
	wantKind(t, err, mail.Denied, "link")
	if _, err = open.LogIn(fx.ctx(), wire.LogIn{Link: half(), Code: " Spare-ONE "}); err != nil {
		t.Errorf("a recovery code with spaces and mixed case: %v", err)
	}
	_, err = open.LogIn(fx.ctx(), wire.LogIn{Link: half(), Code: spare.Codes[0]})
	wantKind(t, err, mail.Denied, "code")

	// The password changes between the two login steps.
	link = half()
	fx.must(fx.admin.PutUser(fx.ctx(), "marloes", wire.PutUser{Password: longPassword + "!"}))
	_, err = open.LogIn(fx.ctx(), wire.LogIn{Link: link, Code: "right"})
	wantKind(t, err, mail.Denied, "")
	noError(t, fx.admin.Reset2FA(fx.ctx(), "person/marloes", ""))
	s = fx.logIn("marloes", longPassword+"!")
	wantKind(t, s.Disable2FA(fx.ctx(), "right"), mail.NotFound, "two-factor authentication is not enabled")
}

func TestRequired2FAMustBeSetUpFirst(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.setDeps(func(d *Deps) { d.Require2FA = func() bool { return true } })
	fx.addUser("marloes", "operator")
	fx.addUser("acme", "partner")
	s := fx.logIn("marloes", longPassword)
	me, err := s.Me(fx.ctx())
	if err != nil || !me.Need || me.Role != "operator" {
		t.Fatalf("%+v, %v", me, err)
	}
	_, err = s.Status(fx.ctx())
	wantKind(t, err, mail.Denied, "two-factor authentication first")
	wantKind(t, s.Impersonate(fx.ctx(), "jansen", ""), mail.Denied, "two-factor authentication first")
	_, err = s.For("jansen").Account(fx.ctx(), "jansen")
	wantKind(t, err, mail.Denied, "two-factor authentication first")
	fx.must(s.Enable2FA(fx.ctx(), wire.Enable2FA{Secret: "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP", Code: "right"}))
	fx.must(s.Status(fx.ctx()))
	if me, err := fx.logIn("acme", longPassword).Me(fx.ctx()); err != nil || me.Need {
		t.Errorf("a partner: %+v, %v", me, err)
	}
}

func TestGrantingAccessNeedsARecentLogin(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addUser("marloes", "operator")
	s := fx.logIn("marloes", longPassword)
	fx.must(s.PutUser(fx.ctx(), "anna", wire.PutUser{Role: "helpdesk"}))
	fx.clockOffset += identity.RecentLoginWindow + time.Second
	_, put := s.PutUser(fx.ctx(), "eve", wire.PutUser{Role: "operator"})
	_, factor := s.Enable2FA(fx.ctx(), wire.Enable2FA{Code: "right"})
	for _, err := range []error{put, factor, s.RemoveUser(fx.ctx(), "anna", ""), s.Reset2FA(fx.ctx(), "person/anna", ""), s.SetPartner(fx.ctx(), "jansen", "")} {
		wantKind(t, err, mail.Denied, wire.LogInAgain)
	}
	noError(t, s.HoldQueue(fx.ctx(), "account/jansen", wire.QueueHold{Reason: "he asked"}))
	fx.must(fx.admin.PutUser(fx.ctx(), "pieter", wire.PutUser{Role: "operator"}))
	fx.must(fx.logIn("marloes", longPassword).PutUser(fx.ctx(), "anna", wire.PutUser{Role: "operator"}))
}

// Login links go to the contact address, usually over the customer's route. Anyone who could change either could
// obtain a link.
func TestOnlyTheCustomerChangesWhereLoginLinksGo(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addUser("acme", "partner")
	noError(t, fx.admin.SetPartner(fx.ctx(), "jansen", "acme"))
	own, evil := wire.PutContact{Contact: new(mail.Address("kees@else.example"))}, wire.PutContact{Contact: new(mail.Address("eve@else.example"))}
	wantKind(t, fx.logIn("acme", longPassword).For("jansen").SetContact(fx.ctx(), "jansen", evil), mail.Denied, "only the customer can")
	s := fx.logIn("jansen", "jansenjansen")
	noError(t, s.SetContact(fx.ctx(), "jansen", own))
	fx.clockOffset += identity.RecentLoginWindow + time.Second
	own.Locale = new("nl")
	noError(t, s.SetContact(fx.ctx(), "jansen", own))
	wantKind(t, s.SetContact(fx.ctx(), "jansen", evil), mail.Denied, wire.LogInAgain)
	for _, err := range []error{
		errOf(s.SetAccountRoute(fx.ctx(), "jansen", wire.RouteRequest{Route: "198.51.100.7"})),
		errOf(s.SetDomainRoute(fx.ctx(), "jansen.example", wire.RouteRequest{Route: "198.51.100.7"})),
	} {
		wantKind(t, err, mail.Denied, wire.LogInAgain)
	}
	if a, err := fx.admin.Account(fx.ctx(), "jansen"); err != nil || a.Contact != "kees@else.example" || a.Locale != "nl" {
		t.Errorf("%+v %v", a.Account, err)
	}
}

// A disabled account cannot log in with a link either.
func TestAClosedAccountGetsNoLink(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Contact: new(mail.Address("kees@else.example")), Inactive: new("has not paid")}))
	noError(t, fx.clientWithToken("").SendLink(fx.ctx(), wire.Link{To: "jansen"}))
	noError(t, fx.clientWithToken("").SendLink(fx.ctx(), wire.Link{To: "info@jansen.example"}))
	if len(fx.links) != 0 {
		t.Errorf("links sent: %q", fx.links)
	}
}

func TestUsersManageTheirOwnSessions(t *testing.T) {
	fx := newFixture(t)
	fx.addUser("marloes", "operator")
	fx.addUser("pieter", "operator")
	one, two, otherUser := fx.logIn("marloes", longPassword), fx.logIn("marloes", longPassword), fx.logIn("pieter", longPassword)
	me, err := otherUser.Me(fx.ctx())
	fx.must(nil, err)
	if n := len(collect(t, one.OwnSessions(fx.ctx()))); n != 2 {
		t.Errorf("marloes has %d sessions", n)
	}
	wantKind(t, one.EndOwnSessions(fx.ctx(), me.Session), mail.NotFound, "the session does not exist")
	noError(t, one.EndOwnSessions(fx.ctx(), ""))
	if !fx.isLoggedIn(one) || fx.isLoggedIn(two) || !fx.isLoggedIn(otherUser) {
		t.Error("not all others of hers have ended, or more than those")
	}
	wantKind(t, one.ChangePassword(fx.ctx(), wire.OwnPassword{Old: "wrong", New: "another long one"}), mail.Invalid, "old")
	wantKind(t, one.ChangePassword(fx.ctx(), wire.OwnPassword{Old: longPassword, New: "short"}), mail.Invalid, "shorter")
	noError(t, one.ChangePassword(fx.ctx(), wire.OwnPassword{Old: longPassword, New: "another long one"}))
	if fx.isLoggedIn(one) {
		t.Error("the old session goes on")
	}
	one = fx.logIn("marloes", "another long one")
	closed := true
	for _, err := range []error{
		one.RemoveUser(fx.ctx(), "marloes", ""),
		errOf(one.PutUser(fx.ctx(), "marloes", wire.PutUser{Role: "helpdesk"})),
		errOf(one.PutUser(fx.ctx(), "Marloes", wire.PutUser{Closed: &closed})),
	} {
		wantKind(t, err, mail.Conflict, "your own access")
	}
}

func errOf[T any](_ T, err error) error { return err }

func TestAPasswordChangeNeedsTheOldPassword(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	s := fx.logIn("jansen", "jansenjansen")
	for _, old := range []string{"", "wrong"} {
		_, err := s.SetPassword(fx.ctx(), "jansen", "", wire.SetPassword{Password: "another long one", Old: old})
		wantKind(t, err, mail.Invalid, wire.WrongCurrentPassword)
	}
	fx.must(s.SetPassword(fx.ctx(), "jansen", "", wire.SetPassword{Password: "another long one", Old: "jansenjansen"}))
	// A customer who has forgotten the password can log in with an emailed link, and then has half an hour to
	// change it.
	contact := mail.Address("piet@else.example")
	fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Contact: &contact}))
	logInByLink := func() *client.Client {
		fx.clockOffset += time.Hour
		fx.links = nil
		noError(t, fx.clientWithToken("").SendLink(fx.ctx(), wire.Link{To: "jansen"}))
		_, token, _ := strings.Cut(fx.links[0], "?t=")
		in, err := fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Link: token})
		fx.must(nil, err)
		return fx.clientWithToken(in.Token)
	}
	s = logInByLink()
	fx.must(s.SetPassword(fx.ctx(), "jansen", "", wire.SetPassword{}))
	s = logInByLink()
	fx.clockOffset += identity.RecentLoginWindow + time.Second
	_, err := s.SetPassword(fx.ctx(), "jansen", "", wire.SetPassword{})
	wantKind(t, err, mail.Invalid, wire.WrongCurrentPassword)
}

func TestSecretsAreNotLogged(t *testing.T) {
	fx := newFixture(t)
	var out strings.Builder
	fx.server.log = slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug}))
	fx.resetHandlers()
	fx.addAccount("jansen")
	fx.addUser("marloes", "operator")
	in, err := fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Name: "marloes", Password: longPassword})
	fx.must(nil, err)
	_, err = fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Name: longPassword, Password: longPassword})
	wantKind(t, err, mail.Denied, "")
	noError(t, fx.clientWithToken("").SendLink(fx.ctx(), wire.Link{To: "info@jansen.example"}))
	_, link, _ := strings.Cut(fx.links[0], "?t=")
	fx.must(fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Link: link}))
	text := out.String()
	for _, secret := range []string{in.Token, longPassword, link} {
		if strings.Contains(text, secret) {
			t.Errorf("%q appears in %s", secret, text)
		}
	}
	if !strings.Contains(out.String(), "logged in") {
		t.Errorf("the login was not logged: %s", out.String())
	}
}
