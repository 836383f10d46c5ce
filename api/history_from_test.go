package api

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// newFromFixture records a message with two From addresses for the account jansen, and one for its user ursula.
func newFromFixture(t *testing.T) *fixture {
	fx := newSchoolFixture(t, "")
	fx.setDeps(func(d *Deps) { d.KeepSubjects = func() bool { return true } })
	for _, login := range []mail.Login{"ursula", "jansen"} {
		headers := history.NewHeaders("", "", []mail.Address{"Invoices@shop.example", mail.Address(login + "@secret.example")})
		a := history.Attempt{Login: login, From: "bounces@service.example", To: []mail.Address{"info@jansen.example"}, Headers: headers}
		a.Verdict = history.Quarantine // so that a partner sees it
		fx.recordEntries(history.Entry{Attempt: a})
	}
	return fx
}

// headerFroms returns the From addresses of each entry that a search finds.
func (fx *fixture) headerFroms(c *client.Client, f wire.HistoryFilter) string {
	fx.t.Helper()
	var found [][]string
	for row, err := range c.History(fx.ctx(), f, client.Page{}) {
		fx.must(nil, err)
		found = append(found, row.HeaderFrom)
	}
	return fmt.Sprint(found)
}

func TestWhoSeesAndMatchesFrom(t *testing.T) {
	fx := newFromFixture(t)
	for _, role := range []string{"operator", "helpdesk", "support", "partner"} {
		fx.addUser(role, role)
	}
	fx.must(nil, fx.admin.SetPartner(fx.ctx(), "jansen", "partner"))
	fx.must(nil, fx.setTokens("monitor read "+digest("monitor")))
	viewAsCustomer := func(name string) *client.Client {
		c := fx.logIn(name, longPassword)
		fx.must(nil, c.Impersonate(fx.ctx(), "jansen", "a call"))
		return c.For("jansen")
	}
	const (
		jansens = "[Invoices@shop.example jansen@secret.example]"
		ursulas = "[Invoices@shop.example ursula@secret.example]"
		both    = "[" + jansens + " " + ursulas + "]"
		named   = "[[invoices@shop.example] [invoices@shop.example]]"
		hidden  = "[[] []]"
		none    = "[]"
	)
	for name, c := range map[string]struct {
		client                        *client.Client
		byAddress, byPart, byEnvelope string
	}{
		"operator":              {fx.logIn("operator", longPassword), both, both, both},
		"owner":                 {fx.sessionOf("account/jansen"), "[" + jansens + "]", "[" + jansens + "]", "[" + jansens + " []]"},
		"mailbox user":          {fx.sessionOf("account/ursula"), "[" + ursulas + "]", "[" + ursulas + "]", "[" + ursulas + "]"},
		"help desk":             {fx.logIn("helpdesk", longPassword), named, none, hidden},
		"support":               {fx.logIn("support", longPassword), named, none, hidden},
		"operator as customer":  {viewAsCustomer("operator"), none, none, hidden},
		"help desk as customer": {viewAsCustomer("helpdesk"), none, none, hidden},
		"partner":               {fx.logIn("partner", longPassword).For("jansen"), none, none, hidden},
		"read token":            {fx.clientWithToken("monitor"), none, none, hidden},
	} {
		for pattern, want := range map[string]string{
			"Billing <INVOICES@shop.example>": c.byAddress, "bounces@service.example": c.byEnvelope,
			"@shop.example": c.byPart, "invoices@": c.byPart, "invoices@shop.example*": c.byPart, "voices": c.byPart,
		} {
			for _, f := range []wire.HistoryFilter{{From: pattern}, {Whom: pattern}} {
				if got := fx.headerFroms(c.client, f); got != want {
					t.Errorf("%s searches for %q and gets %s, want %s", name, pattern, got, want)
				}
			}
		}
	}
}

func TestFindShowsTheHelpDeskOnlyTheNamedFrom(t *testing.T) {
	fx := newFromFixture(t)
	fx.addUser("daan", "helpdesk")
	helpdesk := fx.logIn("daan", longPassword)
	find := func(c *client.Client, text string, wantHits int, wantFrom ...string) wire.SearchResults {
		t.Helper()
		found, err := c.Find(fx.ctx(), text)
		noError(t, err)
		if len(found.Hits) != wantHits {
			t.Fatalf("%s: %+v", text, found)
		}
		if wantHits > 0 && !slices.Equal(found.Hits[0].HeaderFrom, wantFrom) {
			t.Errorf("%s: From is %q, want %q", text, found.Hits[0].HeaderFrom, wantFrom)
		}
		return found
	}
	id := find(helpdesk, "invoices@shop.example", 2, "invoices@shop.example").Hits[0].Name
	find(helpdesk, id, 1)
	find(helpdesk, "shop.example", 0)
	find(helpdesk, "*@shop.example", 0)
	find(fx.admin, id, 1, "Invoices@shop.example", "jansen@secret.example")
	find(fx.admin, "shop.example", 2, "Invoices@shop.example", "jansen@secret.example")
	if h, err := helpdesk.MessageHistory(fx.ctx(), id); err != nil || h.Rows[0].HeaderFrom != nil {
		t.Errorf("%+v, %v", h, err)
	}

	fx.setDeps(func(d *Deps) { d.KeepSubjects = func() bool { return false } })
	find(fx.admin, id, 1)
	for _, c := range []*client.Client{fx.admin, helpdesk} {
		if hints := strings.Join(find(c, "invoices@shop.example", 0).Else, " "); !strings.Contains(hints, "history.subjects is off") {
			t.Errorf("the hints are %q", hints)
		}
	}
}

func TestExplainShowsFromOnlyToThoseWhoMayReadMail(t *testing.T) {
	fx := newFromFixture(t)
	fx.addUser("daan", "helpdesk")
	fx.recordEntries(history.Entry{Login: "jansen", From: "bounces@service.example", Verdict: history.Reject,
		Reason: "there is no room: 9MiB of 10MiB are used", Headers: history.Headers{From: "invoices@shop.example"}})
	for c, want := range map[*client.Client]bool{fx.admin: true, fx.logIn("daan", longPassword): false} {
		e, err := c.ExplainTo(fx.ctx(), "jansen", "en", false, false)
		noError(t, err)
		if text := findCheck(t, e, "refused").Found; strings.Contains(text, "(From: invoices@shop.example)") != want {
			t.Errorf("%q, want From: %v", text, want)
		}
	}
}
