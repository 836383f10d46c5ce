package portal_test

import (
	"html"
	"net/http"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
	"bsmtpd/test/htmlform"
	"bsmtpd/test/tier"
)

// form returns a function that submits the first form on the current page that has the named field. typed alternates
// between the names and values of the fields that the user changes.
func (b *browser) form(field string) func(typed ...string) *browser {
	b.t.Helper()
	for _, f := range htmlform.Parse(b.body) {
		if f.Method != http.MethodPost || !f.Values.Has(field) {
			continue
		}
		if f.Action == "" {
			f.Action = b.url.Path
		}
		return func(typed ...string) *browser {
			b.t.Helper()
			for i := 0; i < len(typed); i += 2 {
				f.Values.Set(typed[i], typed[i+1])
			}
			return b.do(http.MethodPost, f.Action, f.Values)
		}
	}
	b.t.Fatalf("%s has no form with the field %s", b.url, field)
	return nil
}

// follow opens the link in the page's note.
func (b *browser) follow() *browser {
	b.t.Helper()
	_, link, _ := strings.Cut(b.extract(`role="status">`, `">`), `href="`)
	return b.get(html.UnescapeString(link))
}

func TestFormsKeepWhatOthersHaveChanged(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, nil)
	secret := fx.addCustomer("jansen")
	fx.must(fx.admin.AddUserMailbox(t.Context(), "jansen", wire.AddUserMailbox{Address: "anna@jansen.example"}))
	fx.must(fx.admin.SetAccount(t.Context(), "jansen", wire.AccountPatch{Note: new("two\nlines"), Filtered: new(true)}))
	fx.must(fx.admin.PutLDAP(t.Context(), "jansen.example", wire.PutLDAP{URL: "ldaps://dc.jansen.example", BaseDN: "dc=jansen"}))
	owner := fx.newBrowser().logIn("jansen", secret)
	staff := fx.newBrowser().logIn("olga", fx.addUser("olga", "operator"))
	const domain = "/customers/jansen/domains/jansen.example"
	for _, c := range []struct {
		b             *browser
		path          string
		first, second [2]string // a field and its new value
	}{
		{staff, "/customers/jansen/change", [2]string{"quota", "9GiB"}, [2]string{"name", "Jansen BV"}},
		{staff, "/customers/jansen/change", [2]string{"note", "one line"}, [2]string{"mailboxes", "7"}},
		{staff, "/customers/jansen/change", [2]string{"mailboxes", "8"}, [2]string{"reference", "R-1"}},
		{staff, "/customers/jansen/filter", [2]string{"set-spam", "reject"}, [2]string{"set-digest", "off"}},
		{staff, domain + "/ages", [2]string{"max_age", "5d"}, [2]string{"delay_after", "4h"}},
		{staff, domain + "/routing", [2]string{"subdomains", "yes"}, [2]string{"fallback", "spare.jansen.example"}},
		{owner, "/my/mailboxes/anna@jansen.example", [2]string{"quota", "500MiB"}, [2]string{"aliases", "a@jansen.example"}},
		{owner, "/my/filter", [2]string{"spam", "quarantine"}, [2]string{"digest", "daily"}},
		{owner, "/my/settings", [2]string{"contact", "it@jansen.example"}, [2]string{"after", "2h"}},
		{owner, "/my/settings", [2]string{"after", "4h"}, [2]string{"locale", "nl"}},
		{owner, "/my/domains/jansen.example/ldap", [2]string{"interval_minutes", "30"}, [2]string{"base_dn", "dc=example"}},
	} {
		stale := c.b.get(c.path).form(c.second[0])
		c.b.get(c.path).form(c.first[0])(c.first[:]...)
		stale(c.second[:]...)
		for _, f := range htmlform.Parse(c.b.get(c.path).body) {
			for _, want := range [][2]string{c.first, c.second} {
				if got := f.Values.Get(want[0]); f.Values.Has(want[0]) && got != want[1] {
					t.Errorf("%s: %s is %q, want %q", c.path, want[0], got, want[1])
				}
			}
		}
	}
}

func TestAddingWhatExistsAsksFirstAndCanBeUndone(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, nil)
	owner := fx.newBrowser().logIn("jansen", fx.addCustomer("jansen"))
	staff := fx.newBrowser().logIn("olga", fx.addUser("olga", "operator"))
	fx.addCustomer("bakker")
	forwards := func(login mail.Login) (text string) {
		all, err := web.All(fx.admin.Forwards(t.Context(), login, client.Page{}))
		fx.must(nil, err)
		for _, f := range all {
			text += f.Describe()
		}
		return text
	}
	entries := func() (text string) {
		all, err := web.All(fx.admin.Entries(t.Context(), client.ListFilter{All: true}))
		fx.must(nil, err)
		for _, e := range all {
			text += e.Whom + " " + e.List + " " + e.Reason + " " + e.Until.String() + "\n"
		}
		return text
	}
	for _, c := range []struct {
		b           *browser
		path, field string
		old, new    []string
		state       func() string
	}{
		{staff, "/customers/jansen/forwards", "from", []string{"from", "info@jansen.example", "to", "a@else.example b@else.example", "keep", "true"},
			[]string{"from", "Info@Jansen.example", "to", "c@else.example"}, func() string { return forwards("jansen") }},
		{staff, "/rules", "whom", []string{"whom", "shop.example", "list", "block", "reason", "spam", "hours", "24"},
			[]string{"whom", "Shop.example", "list", "allow", "reason", "wanted"}, entries},
		{owner, "/my/senders", "whom", []string{"whom", "a@store.example", "list", "allow", "reason", "invoices"},
			[]string{"whom", "a@store.example", "list", "block"}, entries},
	} {
		c.b.get(c.path).form(c.field)(c.old...)
		before := c.state()
		if c.b.get(c.path).form(c.field)(c.new...); c.state() != before || !strings.Contains(c.b.body, "Replace") {
			t.Fatalf("%s does not ask first: %s", c.path, c.state())
		}
		if c.b.form(c.field)(); c.state() == before {
			t.Fatalf("%s does not replace %s", c.path, before)
		}
		if c.b.follow().form(c.field)(); c.state() != before {
			t.Errorf("%s: Undo gives %s, want %s", c.path, c.state(), before)
		}
	}
	staff.get("/customers/jansen/forwards").form("from")("from", "info@bakker.example", "to", "c@else.example").
		wantPage("/customers/jansen/forwards/set", "belongs to account bakker")
	if got := forwards("bakker"); got != "" {
		t.Error("the other customer has a forward:", got)
	}
}

func TestNamesOfFormsAreValidLogins(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, nil)
	fx.addCustomer("new")
	staff := fx.newBrowser().logIn("add", fx.addUser("add", "operator"))
	staff.get("/customers/new").wantPage("/customers/new", "new.example")
	staff.get("/people/add").wantPage("/people/add", "this session")
}

func TestALinkSkipsNoSafetyCheck(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, nil)
	staff := fx.newBrowser().logIn("olga", fx.addUser("olga", "operator"))
	staff.get("/rules?replace=com&whom=com&list=block&sure=yes&reason=r").form("reason")().wantPage("/rules/add", "Add anyway")
	staff.form("reason")("sure", "yes").wantPage("/rules", "com is now blocked")
	staff.get("/quarantine?sender=%E2%80%8E").wantPage("/quarantine", "must not be blank")
}
