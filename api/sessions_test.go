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
	"bsmtpd/host"
	"bsmtpd/mail"
)

// as is a client with a token.
func (w *town) as(token string) *client.Client {
	w.t.Helper()
	c, err := client.URL(host.System().Net, w.tcp.URL, token)
	w.must(nil, err)
	w.t.Cleanup(c.Close)
	return c
}

// person adds somebody whose password is "a long password".
func (w *town) person(name, role string) {
	w.t.Helper()
	w.must(w.admin.PutPerson(w.ctx(), name, wire.PutPerson{Role: role, Password: longPassword}))
}

const longPassword = "a long password"

// logIn begins a session by name and password.
func (w *town) logIn(name, password string) *client.Client {
	w.t.Helper()
	in, err := w.as("").LogIn(w.ctx(), wire.LogIn{Name: name, Password: password})
	w.must(nil, err)
	if in.Token == "" {
		w.t.Fatalf("%s is asked for a code", name)
	}
	return w.as(in.Token)
}

func (w *town) in(c *client.Client) bool {
	_, err := c.Me(w.ctx())
	if err != nil && mail.KindOf(err) != mail.Denied {
		w.t.Fatal(err)
	}
	return err == nil
}

func TestASessionEndsWithWhatItStandsOn(t *testing.T) {
	yes := true
	for name, c := range map[string]struct {
		who, password string
		change        func(w *town)
	}{
		"a person's password": {"marloes", longPassword, func(w *town) { w.must(w.admin.PutPerson(w.ctx(), "marloes", wire.PutPerson{Generate: true})) }},
		"closed":              {"marloes", longPassword, func(w *town) { w.must(w.admin.PutPerson(w.ctx(), "marloes", wire.PutPerson{Closed: &yes})) }},
		"another role":        {"marloes", longPassword, func(w *town) { w.must(w.admin.PutPerson(w.ctx(), "marloes", wire.PutPerson{Role: "helpdesk"})) }},
		"removed, made anew": {"marloes", longPassword, func(w *town) {
			w.must(nil, w.admin.RemovePerson(w.ctx(), "marloes", ""))
			w.person("marloes", "operator")
		}},
		"a customer's password": {"jansen", "jansenjansen", func(w *town) { w.must(w.admin.SetPassword(w.ctx(), "jansen", "", wire.SetPassword{})) }},
		"no password": {"jansen", "jansenjansen", func(w *town) {
			w.must(nil, w.admin.RemovePassword(w.ctx(), "jansen", false))
		}},
		"an account made anew": {"jansen", "jansenjansen", func(w *town) {
			w.must(nil, w.admin.RemoveDomain(w.ctx(), "jansen.example"))
			w.must(nil, w.admin.RemoveAccount(w.ctx(), "jansen"))
			w.account("jansen")
		}},
		"a closed account": {"jansen", "jansenjansen", func(w *town) {
			w.must(w.admin.SetAccount(w.ctx(), "jansen", wire.AccountPatch{Inactive: ptr("has not paid")}))
		}},
		"logged out": {"jansen", "jansenjansen", func(w *town) { w.must(nil, w.admin.EndSessions(w.ctx(), "", "account/jansen")) }},
		"time":       {"jansen", "jansenjansen", func(w *town) { w.ahead += identity.CustomerSessionLifetime + time.Second }},
	} {
		w := newTown(t)
		w.account("jansen")
		w.must(w.admin.SetPassword(w.ctx(), "jansen", "", wire.SetPassword{Password: "jansenjansen"}))
		w.person("marloes", "operator")
		s := w.logIn(c.who, c.password)
		if !w.in(s) {
			t.Fatalf("%s: nobody is logged in", name)
		}
		if c.change(w); w.in(s) {
			t.Errorf("%s: the session goes on", name)
		}
	}
}

func TestATokenThatIsNoneLetsNobodyIn(t *testing.T) {
	w := newTown(t)
	w.person("marloes", "operator")
	in, err := w.as("").LogIn(w.ctx(), wire.LogIn{Name: "marloes", Password: longPassword})
	w.must(nil, err)
	one := collect(t, w.admin.Sessions(w.ctx(), ""))
	for _, token := range []string{"session_", "session_" + strings.Repeat("a", 26), in.Token + "a", strings.ToUpper(in.Token), one[0].ID, "session_" + one[0].ID, "person/marloes"} {
		if w.in(w.as(token)) {
			t.Errorf("%s lets somebody in", token)
		}
	}
	s := w.as(in.Token)
	w.must(nil, s.LogOut(w.ctx()))
	if w.in(s) {
		t.Error("who has logged out is still there")
	}
	// A browser that sends the old one along with the form logs in all the same.
	if _, err := s.LogIn(w.ctx(), wire.LogIn{Name: "marloes", Password: longPassword}); err != nil {
		t.Error(err)
	}
}

func TestStrangersLearnNothing(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.person("marloes", "operator")
	var said []string
	for _, name := range []string{"marloes", "jansen", "nobody", "nobody@else.example"} {
		_, err := w.as("").LogIn(w.ctx(), wire.LogIn{Name: name, Password: "wrong"})
		wantKind(t, err, mail.Denied, identity.BadCredentialsText)
		said = append(said, err.Error())
	}
	if len(slices.Compact(said)) != 1 {
		t.Errorf("strangers hear %q", said)
	}
	for _, to := range []string{"jansen", "info@jansen.example", "nobody", "nobody@else.example", "<"} {
		if err := w.as("").SendLink(w.ctx(), wire.Link{To: to}); err != nil {
			t.Errorf("a letter to %s: %v", to, err)
		}
	}
	if len(w.links) != 1 || !strings.HasPrefix(w.links[0], "info@jansen.example /link?t=session_") {
		t.Errorf("letters went out: %s", w.links)
	}
	w.noLetters = mail.Fail(mail.Conflict, "no links")
	for _, to := range []string{"info@jansen.example", "nobody"} {
		wantKind(t, w.as("").SendLink(w.ctx(), wire.Link{To: to}), mail.Conflict, "no links")
	}
	w.older = mail.Fail(mail.Unavailable, "an older build")
	_, err := w.as("").LogIn(w.ctx(), wire.LogIn{Name: "nobody", Password: "wrong"})
	wantKind(t, err, mail.Unavailable, "an older build")
}

func TestAPartnerSeesHisCustomersAndNobodyElse(t *testing.T) {
	w := newTown(t)
	for _, login := range []string{"jansen", "bakker", "smit"} {
		w.account(login)
	}
	w.person("acme", "partner")
	w.person("other", "partner")
	run(t, w.admin.SetPartner(w.ctx(), "jansen", "acme"))
	run(t, w.admin.SetPartner(w.ctx(), "bakker", "acme"))
	run(t, w.admin.SetPartner(w.ctx(), "smit", "other"))
	acme := w.logIn("acme", longPassword)
	his := func() (out string) {
		for _, a := range collect(t, acme.Accounts(w.ctx(), client.Page{})) {
			out += string(a.Login) + " "
		}
		return out
	}
	if got := his(); got != "bakker jansen " {
		t.Errorf("he has %s", got)
	}
	if _, err := acme.For("jansen").Account(w.ctx(), "jansen"); err != nil {
		t.Error(err)
	}
	_, err := acme.For("jansen").Account(w.ctx(), "bakker")
	wantKind(t, err, mail.NotFound, "not found in account")
	_, err = acme.For("smit").Account(w.ctx(), "smit")
	_, nobody := acme.For("nobody").Account(w.ctx(), "nobody")
	wantKind(t, err, mail.NotFound, "no customer smit")
	wantKind(t, nobody, mail.NotFound, "no customer nobody")
	_, err = acme.For("jansen").SetPassword(w.ctx(), "jansen", "", wire.SetPassword{})
	wantKind(t, err, mail.Denied, "only the customer can")

	run(t, w.admin.SetPartner(w.ctx(), "jansen", "other"))
	_, err = acme.For("jansen").Account(w.ctx(), "jansen")
	wantKind(t, err, mail.NotFound, "no customer jansen")
	if got := his(); got != "bakker " {
		t.Errorf("he keeps %s", got)
	}
	run(t, w.admin.RemovePerson(w.ctx(), "other", ""))
	w.person("other", "partner")
	if got := collect(t, w.logIn("other", longPassword).Accounts(w.ctx(), client.Page{})); len(got) != 0 {
		t.Errorf("a new partner has the customers of the old one: %v", got)
	}
	if a, err := w.admin.Account(w.ctx(), "jansen"); err != nil || a.Partner != "" {
		t.Errorf("jansen is said to belong to %q: %v", a.Partner, err)
	}
}

func TestWhoLooksAsTheCustomerChangesNothing(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.account("bakker")
	w.person("marloes", "operator")
	s := w.logIn("marloes", longPassword)
	_, err := s.For("jansen").Me(w.ctx())
	wantKind(t, err, mail.Denied, "first send POST")
	run(t, s.Visit(w.ctx(), "jansen", "he phoned"))
	me, err := s.For("jansen").Me(w.ctx())
	if err != nil || me.Account != "jansen" || me.Scope != "read" {
		t.Fatalf("%+v, %v", me, err)
	}
	_, err = s.For("bakker").Me(w.ctx())
	wantKind(t, err, mail.Denied, "first send POST")
	_, err = s.For("jansen").SetAccountFilter(w.ctx(), "jansen", wire.Filters{"subject": "[x]"})
	wantKind(t, err, mail.Denied, "scope")
}

// What others get, too, is theirs: a reader does not hear of them, and frees his copy alone.
func TestAReaderHasHisCopyAlone(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	both := w.suspect("jansen", "looks odd", "info@jansen.example", "boss@jansen.example")
	boss := w.suspect("jansen", "looks odd", "boss@jansen.example")
	mine := w.suspect("jansen", "looks odd", "info@jansen.example")
	w.enter("session_info", users.ReaderPrincipal("info@jansen.example"))
	info := w.as("session_info")
	list := func(c *client.Client) (out []string) {
		for _, q := range collect(t, c.Quarantine(w.ctx(), wire.Filter{}, client.Page{})) {
			out = append(out, q.QueueID+" "+strings.Join(q.Recipients, "+"))
		}
		return out
	}
	if got := list(info); !slices.Equal(got, []string{both + " info@jansen.example", mine + " info@jansen.example"}) {
		t.Errorf("he sees %q", got)
	}
	_, err := info.Quarantined(w.ctx(), boss)
	_, nothing := info.Quarantined(w.ctx(), mail.NewID(1<<40, 0).String())
	if mail.KindOf(err) != mail.KindOf(nothing) || err == nil {
		t.Errorf("another's message: %v; none: %v", err, nothing)
	}
	act := func(action string, ids ...string) int64 {
		p, err := info.ActOnQuarantine(w.ctx(), wire.Action{Action: action, IDs: ids}, nil)
		w.must(nil, err)
		return int64(p.Done)
	}
	if n := act("remove", both, boss); n != 0 {
		t.Errorf("he removes %d of what others get", n)
	}
	if n := act("release", both, boss); n != 1 {
		t.Errorf("he releases %d", n)
	}
	if got := list(w.admin); !slices.Equal(got, []string{both + " boss@jansen.example", boss + " boss@jansen.example", mine + " info@jansen.example"}) {
		t.Errorf("what is left: %q", got)
	}
	if n := act("remove", mine); n != 1 {
		t.Errorf("he removes %d of his own", n)
	}
}

func TestASecondFactor(t *testing.T) {
	w := newTown(t)
	w.person("marloes", "operator")
	s := w.logIn("marloes", longPassword)
	f, err := s.NewFactor(w.ctx())
	w.must(nil, err)
	_, err = s.PutFactor(w.ctx(), wire.PutFactor{Secret: f.Secret, Code: "wrong"})
	wantKind(t, err, mail.Invalid, "phone's clock")
	spare, err := s.PutFactor(w.ctx(), wire.PutFactor{Secret: f.Secret, Code: "right"})
	w.must(nil, err)
	_, err = s.PutFactor(w.ctx(), wire.PutFactor{Secret: f.Secret, Code: "right"})
	wantKind(t, err, mail.Exists, "already")

	open := w.as("")
	half := func() string {
		in, err := open.LogIn(w.ctx(), wire.LogIn{Name: "marloes", Password: longPassword})
		w.must(nil, err)
		if in.Token != "" || in.Link == "" {
			t.Fatal("no code was asked for")
		}
		return in.Link
	}
	link := half()
	if w.in(w.as(link)) {
		t.Error("a password alone lets him in")
	}
	_, err = open.LogIn(w.ctx(), wire.LogIn{Link: link, Code: "wrong"})
	wantKind(t, err, mail.Denied, "code")
	in, err := open.LogIn(w.ctx(), wire.LogIn{Link: link, Code: "right"})
	w.must(nil, err)
	if !w.in(w.as(in.Token)) {
		t.Error("he is not in")
	}
	_, err = open.LogIn(w.ctx(), wire.LogIn{Link: link, Code: "right"})
	wantKind(t, err, mail.Denied, "link")
	if _, err = open.LogIn(w.ctx(), wire.LogIn{Link: half(), Code: " Spare-ONE "}); err != nil {
		t.Errorf("a spare code as people type it: %v", err)
	}
	_, err = open.LogIn(w.ctx(), wire.LogIn{Link: half(), Code: spare.Codes[0]})
	wantKind(t, err, mail.Denied, "code")

	// A password that was changed in between.
	link = half()
	w.must(w.admin.PutPerson(w.ctx(), "marloes", wire.PutPerson{Password: longPassword + "!"}))
	_, err = open.LogIn(w.ctx(), wire.LogIn{Link: link, Code: "right"})
	wantKind(t, err, mail.Denied, "")
	run(t, w.admin.DropFactor(w.ctx(), "person/marloes", ""))
	s = w.logIn("marloes", longPassword+"!")
	wantKind(t, s.RemoveFactor(w.ctx(), "right"), mail.NotFound, "two-factor authentication is not enabled")
}

func TestWhoeverMustHaveAFactorCanDoNothingElse(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.setDeps(func(d *Deps) { d.NeedFactor = func() bool { return true } })
	w.person("marloes", "operator")
	w.person("acme", "partner")
	s := w.logIn("marloes", longPassword)
	me, err := s.Me(w.ctx())
	if err != nil || !me.Need || me.Role != "operator" {
		t.Fatalf("%+v, %v", me, err)
	}
	_, err = s.Status(w.ctx())
	wantKind(t, err, mail.Denied, "two-factor authentication first")
	wantKind(t, s.Visit(w.ctx(), "jansen", ""), mail.Denied, "two-factor authentication first")
	_, err = s.For("jansen").Account(w.ctx(), "jansen")
	wantKind(t, err, mail.Denied, "two-factor authentication first")
	w.must(s.PutFactor(w.ctx(), wire.PutFactor{Secret: "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP", Code: "right"}))
	w.must(s.Status(w.ctx()))
	if me, err := w.logIn("acme", longPassword).Me(w.ctx()); err != nil || me.Need {
		t.Errorf("a partner: %+v, %v", me, err)
	}
}

func TestAnOldLogInLetsNobodyInForGood(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.person("marloes", "operator")
	s := w.logIn("marloes", longPassword)
	w.must(s.PutPerson(w.ctx(), "anna", wire.PutPerson{Role: "helpdesk"}))
	w.ahead += identity.RecentLoginWindow + time.Second
	_, put := s.PutPerson(w.ctx(), "eve", wire.PutPerson{Role: "operator"})
	_, factor := s.PutFactor(w.ctx(), wire.PutFactor{Code: "right"})
	for _, err := range []error{put, factor, s.RemovePerson(w.ctx(), "anna", ""), s.DropFactor(w.ctx(), "person/anna", ""), s.SetPartner(w.ctx(), "jansen", "")} {
		wantKind(t, err, mail.Denied, wire.LogInAgain)
	}
	run(t, s.HoldQueue(w.ctx(), "account/jansen", wire.QueueHold{Reason: "he asked"}))
	w.must(w.admin.PutPerson(w.ctx(), "pieter", wire.PutPerson{Role: "operator"}))
	w.must(w.logIn("marloes", longPassword).PutPerson(w.ctx(), "anna", wire.PutPerson{Role: "operator"}))
}

// Links to log in go to the contact, and mostly by the customer's own server: whoever could change these would get one.
func TestOnlyTheCustomerHimselfSaysWhereHisLinksGo(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.person("acme", "partner")
	run(t, w.admin.SetPartner(w.ctx(), "jansen", "acme"))
	his, evil := wire.PutContact{Contact: ptr(mail.Address("kees@else.example"))}, wire.PutContact{Contact: ptr(mail.Address("eve@else.example"))}
	wantKind(t, w.logIn("acme", longPassword).For("jansen").SetContact(w.ctx(), "jansen", evil), mail.Denied, "only the customer can")
	s := w.logIn("jansen", "jansenjansen")
	run(t, s.SetContact(w.ctx(), "jansen", his))
	w.ahead += identity.RecentLoginWindow + time.Second
	his.Locale = ptr("nl")
	run(t, s.SetContact(w.ctx(), "jansen", his))
	wantKind(t, s.SetContact(w.ctx(), "jansen", evil), mail.Denied, wire.LogInAgain)
	for _, err := range []error{
		second(s.SetAccountRoute(w.ctx(), "jansen", wire.RouteOrder{Route: "198.51.100.7"})),
		second(s.SetDomainRoute(w.ctx(), "jansen.example", wire.RouteOrder{Route: "198.51.100.7"})),
	} {
		wantKind(t, err, mail.Denied, wire.LogInAgain)
	}
	if a, err := w.admin.Account(w.ctx(), "jansen"); err != nil || a.Contact != "kees@else.example" || a.Locale != "nl" {
		t.Errorf("%+v %v", a.Account, err)
	}
}

// Who cannot log in with his password, for the account is closed, cannot with a letter.
func TestAClosedAccountGetsNoLink(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.must(w.admin.SetAccount(w.ctx(), "jansen", wire.AccountPatch{Contact: ptr(mail.Address("kees@else.example")), Inactive: ptr("has not paid")}))
	run(t, w.as("").SendLink(w.ctx(), wire.Link{To: "jansen"}))
	run(t, w.as("").SendLink(w.ctx(), wire.Link{To: "info@jansen.example"}))
	if len(w.links) != 0 {
		t.Errorf("letters went out: %q", w.links)
	}
}

func TestPeopleLookAfterTheirOwnLogIns(t *testing.T) {
	w := newTown(t)
	w.person("marloes", "operator")
	w.person("pieter", "operator")
	one, two, his := w.logIn("marloes", longPassword), w.logIn("marloes", longPassword), w.logIn("pieter", longPassword)
	me, err := his.Me(w.ctx())
	w.must(nil, err)
	if n := len(collect(t, one.OwnSessions(w.ctx()))); n != 2 {
		t.Errorf("marloes has %d sessions", n)
	}
	wantKind(t, one.EndOwnSessions(w.ctx(), me.Session), mail.NotFound, "the session does not exist")
	run(t, one.EndOwnSessions(w.ctx(), ""))
	if !w.in(one) || w.in(two) || !w.in(his) {
		t.Error("not all others of hers have ended, or more than those")
	}
	wantKind(t, one.ChangePassword(w.ctx(), wire.OwnPassword{Old: "wrong", New: "another long one"}), mail.Invalid, "old")
	wantKind(t, one.ChangePassword(w.ctx(), wire.OwnPassword{Old: longPassword, New: "short"}), mail.Invalid, "shorter")
	run(t, one.ChangePassword(w.ctx(), wire.OwnPassword{Old: longPassword, New: "another long one"}))
	if w.in(one) {
		t.Error("the old session goes on")
	}
	one = w.logIn("marloes", "another long one")
	closed := true
	for _, err := range []error{
		one.RemovePerson(w.ctx(), "marloes", ""),
		second(one.PutPerson(w.ctx(), "marloes", wire.PutPerson{Role: "helpdesk"})),
		second(one.PutPerson(w.ctx(), "Marloes", wire.PutPerson{Closed: &closed})),
	} {
		wantKind(t, err, mail.Conflict, "your own access")
	}
}

func second[T any](_ T, err error) error { return err }

func TestACustomerShowsThatHeKnowsHisPassword(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	s := w.logIn("jansen", "jansenjansen")
	for _, old := range []string{"", "wrong"} {
		_, err := s.SetPassword(w.ctx(), "jansen", "", wire.SetPassword{Password: "another long one", Old: old})
		wantKind(t, err, mail.Invalid, wire.WrongOld)
	}
	w.must(s.SetPassword(w.ctx(), "jansen", "", wire.SetPassword{Password: "another long one", Old: "jansenjansen"}))
	// Who has forgotten it comes by a letter to his contact, and has half an hour.
	contact := mail.Address("piet@else.example")
	w.must(w.admin.SetAccount(w.ctx(), "jansen", wire.AccountPatch{Contact: &contact}))
	byLetter := func() *client.Client {
		w.ahead += time.Hour
		w.links = nil
		run(t, w.as("").SendLink(w.ctx(), wire.Link{To: "jansen"}))
		_, token, _ := strings.Cut(w.links[0], "?t=")
		in, err := w.as("").LogIn(w.ctx(), wire.LogIn{Link: token})
		w.must(nil, err)
		return w.as(in.Token)
	}
	s = byLetter()
	w.must(s.SetPassword(w.ctx(), "jansen", "", wire.SetPassword{}))
	s = byLetter()
	w.ahead += identity.RecentLoginWindow + time.Second
	_, err := s.SetPassword(w.ctx(), "jansen", "", wire.SetPassword{})
	wantKind(t, err, mail.Invalid, wire.WrongOld)
}

func TestNoSecretStandsInTheLog(t *testing.T) {
	w := newTown(t)
	var out strings.Builder
	w.server.log = slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug}))
	w.resetHandlers()
	w.account("jansen")
	w.person("marloes", "operator")
	in, err := w.as("").LogIn(w.ctx(), wire.LogIn{Name: "marloes", Password: longPassword})
	w.must(nil, err)
	_, err = w.as("").LogIn(w.ctx(), wire.LogIn{Name: longPassword, Password: longPassword})
	wantKind(t, err, mail.Denied, "")
	run(t, w.as("").SendLink(w.ctx(), wire.Link{To: "info@jansen.example"}))
	_, link, _ := strings.Cut(w.links[0], "?t=")
	w.must(w.as("").LogIn(w.ctx(), wire.LogIn{Link: link}))
	text := out.String()
	for _, secret := range []string{in.Token, longPassword, link} {
		if strings.Contains(text, secret) {
			t.Errorf("%q stands in %s", secret, text)
		}
	}
	if !strings.Contains(out.String(), "logged in") {
		t.Errorf("nobody was logged in: %s", out.String())
	}
}
