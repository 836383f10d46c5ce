package portal_test

import (
	"fmt"
	"html"
	"regexp"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

// fetchAccountViews returns the API's responses that could show the firm or its user anna.
func (fx *forwardingFirm) fetchAccountViews(token, account string) map[string]string {
	views := fx.fetchAPI(token, account, []wire.HistoryRow{{ID: "1"}})
	for _, path := range []string{
		"/export/accounts?format=csv", "/export/accounts?format=jsonl&mailboxes=true", "/customers?text=firm", "/find?q=firm",
	} {
		views[path] = fx.get(token, account, path)
	}
	return views
}

// fetchLinkedPages returns a page and those that it links to.
func (fx *forwardingFirm) fetchLinkedPages(name string, paths ...string) map[string]string {
	link := regexp.MustCompile(`href="(/[^"#]*)"`)
	b, out := fx.newBrowser().logIn(name, fx.passwords[name]), map[string]string{}
	for _, path := range paths {
		out[path] = b.get(path).body
		for _, m := range link.FindAllStringSubmatch(out[path], -1) {
			if target := html.UnescapeString(m[1]); out[target] == "" {
				out[target] = b.get(target).body
			}
		}
	}
	return out
}

func TestNoteIsShownOnlyToStaff(t *testing.T) {
	tier.LongUnderRace(t)
	fx := startForwardingFirm(t)
	fx.passwords["helpdesk"] = fx.addUser("helpdesk", "helpdesk")
	for _, login := range []mail.Login{"firm", "anna_firm.example"} {
		for _, note := range []string{`planted-first \" planted-quoted \`, "planted-second\nplanted-line"} {
			fx.must(fx.admin.SetAccount(t.Context(), login, wire.AccountPatch{Name: new("Café Firm"), Note: &note}))
		}
	}

	staff := fx.fetchAccountViews(fx.token("helpdesk"), "")
	for _, path := range []string{"/accounts", "/accounts/firm", "/accounts/firm/trail", "/audit", "/export/accounts?format=csv"} {
		if !strings.Contains(staff[path], "planted-second") {
			t.Errorf("staff do not get the note in %s: %s", path, staff[path])
		}
	}
	fx.newBrowser().logIn("helpdesk", fx.passwords["helpdesk"]).get("/customers/firm").wantPage("/customers/firm", "Café Firm", "planted-line")

	for viewer, views := range map[string]map[string]string{
		"the partner":              fx.fetchAccountViews(fx.token("acme"), ""),
		"the partner as firm":      fx.fetchAccountViews(fx.token("acme"), "firm"),
		"the owner":                fx.fetchAccountViews(fx.token("firm"), ""),
		"the mailbox user":         fx.fetchAccountViews(fx.token("anna@firm.example"), ""),
		"the partner's pages":      fx.fetchLinkedPages("acme", "/", "/as/firm/", "/as/firm/settings"),
		"the owner's pages":        fx.fetchLinkedPages("firm", "/my/", "/my/settings", "/my/mailboxes"),
		"the mailbox user's pages": fx.fetchLinkedPages("anna@firm.example", "/my/"),
	} {
		for path, text := range views {
			if word := plantedWord.FindString(text); word != "" {
				t.Errorf("%s gets %q in %s: %s", viewer, word, path, text)
			}
		}
		if !strings.Contains(fmt.Sprint(views), "firm") {
			t.Errorf("%s does not see the account", viewer)
		}
	}
	for _, name := range []string{"acme", "firm"} {
		if found := fx.get(fx.token(name), "", "/customers?text=planted"); strings.Contains(found, "firm") {
			t.Errorf("%s can search the note: %s", name, found)
		}
	}
}

func TestStaffFormKeepsTheLinesOfANote(t *testing.T) {
	fx := startNode(t, nil)
	fx.addCustomer("k10102")
	const page = "/customers/k10102"
	operator := fx.newBrowser().logIn("anna", fx.addUser("anna", "operator"))
	operator.post(page+"/change", "name", "Café Jansen", "reference", "10102", "note", "5\u00a0EUR\r\n\r\nsecond").
		wantPage(page, "Café Jansen", "Reference 10102", "second")
	if form := operator.get(page + "/change").body; !strings.Contains(form, ">5\u00a0EUR\n\nsecond</textarea>") {
		t.Errorf("the form lacks the note: %s", form)
	}
	operator.get("/customers?q=cafe+jansen").wantPage("/customers", "Café Jansen")
	operator.get("/find?q=cafe+jansen").wantPage(page)
}
