package portal_test

import (
	"net/http"
	"net/smtp"
	"net/url"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
)

// addFilteredCustomer is like addCustomer, and turns the filter on.
func (fx *nodeFixture) addFilteredCustomer(login string) string {
	password := fx.addCustomer(login)
	fx.must(fx.admin.SetAccount(fx.t.Context(), mail.Login(login), wire.AccountPatch{Filtered: new(true)}))
	fx.must(fx.admin.SetAccountFilter(fx.t.Context(), mail.Login(login), map[string]string{"greylist": "off", "recipients": "off"}))
	return password
}

// sendSpam sends certain spam, and returns its queue ID.
func (fx *nodeFixture) sendSpam(sender, author, to string) string {
	fx.t.Helper()
	fx.must(nil, smtp.SendMail(fx.node.ListenAddrs()["smtpd.listen"][0], nil, sender, []string{to},
		[]byte("From: "+author+"\r\nSubject: Overdue invoice\r\n\r\n"+harness.GTUBE+"\r\n")))
	for row, err := range fx.admin.History(fx.t.Context(), wire.HistoryFilter{To: to}, client.Page{Limit: 1}) {
		fx.must(nil, err)
		return row.ID
	}
	fx.t.Fatal("the message is not in the history")
	return ""
}

func TestSearchFindsWhatItsListShows(t *testing.T) {
	t.Parallel()
	fx, ctx := startNode(t, map[string]string{"history.subjects": "true", "api.rate_limit.customer": "0"}), t.Context()
	browsers := map[string]*browser{"customer": fx.newBrowser().logIn("jansen", fx.addFilteredCustomer("jansen"))}
	for _, role := range []string{"operator", "support", "helpdesk"} {
		browsers[role] = fx.newBrowser().logIn(role, fx.addUser(role, role))
	}
	fx.must(fx.admin.SetAccount(ctx, "jansen", wire.AccountPatch{Name: new("Bakkerij Müller")}))
	fx.must(fx.admin.AddDomain(ctx, wire.Domain{Name: "xn--bcher-kva.example", Login: "jansen"}))
	fx.must(fx.admin.AddUserMailbox(ctx, "jansen", wire.AddUserMailbox{Address: "carla@jansen.example"}))
	fx.must(fx.admin.PutEntry(ctx, wire.ListPut{Whom: "pest@world.example", List: "block", Account: "jansen"}))
	fx.must(fx.admin.PutEntry(ctx, wire.ListPut{Whom: "bore@world.example", List: "block", Domain: "jansen.example"}))
	fx.must(fx.admin.PutEntry(ctx, wire.ListPut{Whom: "everybodys@world.example", List: "block"}))
	fx.must(nil, fx.admin.SetLineType(ctx, "jansen", true))
	act := func(action, to string) string {
		id := fx.sendSpam("other@world.example", "other@world.example", to)
		fx.must(fx.admin.ActOnQuarantine(ctx, wire.Action{Action: action, IDs: []string{id}}, nil))
		return id
	}
	released, removed, usersRemoved := act("release", "a@jansen.example"), act("remove", "b@jansen.example"), act("remove", "carla@jansen.example")
	id := fx.sendSpam("peter@supplier.example", "=?utf-8?q?J=C3=B6rg_Billing?= <invoices@shop.example>", "info@jansen.example")

	const shownAuthor = "Jörg Billing <invoices@shop.example>"
	sender := []string{"peter@supplier.example", "@supplier.example", "peter@", "peter@supplier", "@supplier", "Supplier"}
	author := []string{shownAuthor, "invoices@shop.example", "@shop.example", "invoices@shop", "@shop", "invoices@"}
	name := []string{"jörg billing"}
	others := []string{"eter@supplier.example", "@supplier.ex", "voices@shop.example", "@hop.example", "<>"}
	for _, c := range []struct {
		role, search, row string
		finds, misses     []string
	}{
		{"operator", "/quarantine?sender=", id, slices.Concat(sender, author, name), others},
		{"customer", "/my/quarantine?from=", id, slices.Concat(sender, author, name), others},
		{"support", "/quarantine?sender=", id, sender, slices.Concat(author, name)},
		{"helpdesk", "/quarantine?sender=", id, sender, slices.Concat(author, name)},
		{"operator", "/quarantine?recipient=", id, []string{"info@jansen.example", "info"}, nil},
		{"operator", "/quarantine?subject=", id, []string{"Overdue invoice"}, []string{"paid"}},
		{"operator", "/history?from=", id, slices.Concat(sender, author), others},
		{"operator", "/history?to=", id, []string{"info@jansen.example", "info@jansen", "@jansen"}, nil},
		{"customer", "/my/history?q=", id, slices.Concat(sender, author), others},
		{"support", "/history?from=", id, slices.Concat(sender, author[:2]), author[2:]},
		{"operator", "/find?q=", id, slices.Concat(sender[:5], author), others[:4]},
		{"support", "/find?q=", id, sender[:5], author[2:]},
		{"operator", "/queues?by=message&sender=", "/messages/" + released, []string{"other@world.example"}, []string{"@world"}},
		{"operator", "/customers?q=", "/customers/jansen", []string{"jansen", "Bakkerij Müller", "jansen.example", "bücher.example"}, []string{"visser"}},
		{"operator", "/rules?all=1&whom=", "pest@world.example</", []string{"pest@world.example"}, []string{"bore@world.example"}},
		{"operator", "/audit?object=", released, []string{"jansen", "account/jansen", "quarantine/jansen", "quarantine/jansen " + released}, []string{"jan"}},
		{"operator", "/audit?object=", removed, []string{"Jansen"}, nil},
		{"operator", "/audit?object=", usersRemoved, []string{"jansen", "carla_jansen.example"}, nil},
		{"operator", "/audit?object=", "list/pest@world.example", []string{"jansen", "pest@world.example"}, nil},
		{"operator", "/audit?object=", "list/bore@world.example", []string{"jansen"}, nil},
		{"operator", "/audit?object=", "list/everybodys@world.example", nil, []string{"jansen"}},
		{"operator", "/audit?action=", `more">access line`, []string{"access", "port25", "Port 25", "port25 line", "access line (port 25)"}, []string{"port25 test"}},
		{"operator", "/audit?action=", `more">person enter`, []string{"person enter (login)"}, nil},
	} {
		for _, term := range slices.Concat(c.finds, c.misses) {
			b := browsers[c.role].get(c.search + url.QueryEscape(term))
			found := strings.Contains(b.body, c.row) || strings.Contains(b.url.Path, c.row)
			if found != slices.Contains(c.finds, term) || b.code != http.StatusOK {
				t.Errorf("%s at %s%s: status %d, finds %s: %t", c.role, c.search, term, b.code, c.row, found)
			}
		}
	}

	// An action on all matches covers what the list shows, but a selector compares only the envelope sender.
	browsers["operator"].get("/quarantine/act?do=remove&all=yes&sender=@shop").wantPage("/quarantine/act", "Remove 1 message?")
	for _, selector := range []string{"invoices@shop.example", "@shop.example", "*shop*", "peter@supplier", "@supplier"} {
		result, err := fx.admin.ActOnQuarantine(ctx, wire.Action{Action: "remove", Filter: &wire.Filter{Sender: selector}}, nil)
		if result.Seen != 0 || err != nil {
			t.Errorf("the selector %s matches %d messages: %v", selector, result.Seen, err)
		}
	}
}
