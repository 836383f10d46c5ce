package portal_test

import (
	"net/smtp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func TestHistoryOfAGroupFollowsItsQuarantinedCopies(t *testing.T) {
	t.Parallel()
	fx, ctx := startNode(t, nil), t.Context()
	owner := fx.newBrowser().logIn("jansen", fx.addFilteredCustomer("jansen"))
	members := []mail.Address{"anna@jansen.example", "bob@jansen.example", "carla@jansen.example"}
	for _, address := range members {
		fx.must(fx.admin.AddUserMailbox(ctx, "jansen", wire.AddUserMailbox{Address: address}))
	}
	fx.must(nil, fx.admin.PutForward(ctx, "bob@jansen.example", wire.PutForward{To: members[2:]}))
	fx.must(nil, fx.admin.PutForward(ctx, "team@jansen.example", wire.PutForward{To: members[:2], Kind: wire.ForwardGroup}))
	wantState := func(id, want string) {
		t.Helper()
		var found []string
		for _, state := range []string{"quarantined", "delivered", "removed"} {
			filter := wire.HistoryFilter{To: "team@jansen.example", State: state, Verdict: []string{"quarantine"}}
			for row, err := range fx.admin.History(ctx, filter, client.Page{}) {
				if fx.must(nil, err); row.ID == id {
					found = append(found, row.State)
				}
			}
		}
		if !slices.Equal(found, []string{want}) {
			t.Errorf("the group's row is found as %q, want %s", found, want)
		}
	}
	act := func(action, user, id string) {
		fx.must(fx.admin.ActOnQuarantine(ctx, wire.Action{Action: action, IDs: []string{"quarantine/" + user + "_jansen.example:" + id}}, nil))
	}
	for lastAction, want := range map[string]string{"release": "delivered", "remove": "removed"} {
		id := fx.sendSpam("spammer@world.example", "spammer@world.example", "team@jansen.example")
		wantState(id, "quarantined")
		owner.get("/my/history/"+id).wantPage("/my/history/"+id, "This message is in quarantine", "ResultQuarantined")
		if strings.Contains(owner.body, "/my/quarantine/"+id) {
			t.Error("the owner is offered a message that is only in the users' quarantines")
		}
		act("remove", "anna", id)
		wantState(id, "quarantined")
		act(lastAction, "carla", id)
		wantState(id, want)
	}
}

func TestOperatorsBounceIsNotAttributedToTheCustomersServer(t *testing.T) {
	t.Parallel()
	fx, ctx := startNode(t, nil), t.Context()
	owner := fx.newBrowser().logIn("jansen", fx.addCustomer("jansen"))
	bounce := func(sender string) string {
		fx.must(nil, smtp.SendMail(fx.node.ListenAddrs()["smtpd.listen"][0], nil, sender, []string{"info@jansen.example"}, []byte("Subject: Hello\r\n\r\nHi\r\n")))
		fx.must(fx.admin.Act(ctx, wire.Action{Action: "bounce", Filter: &wire.Filter{Account: "jansen", Recipient: "info@jansen.example"}}, nil))
		return owner.get("/my/").body
	}
	if page := bounce(""); strings.Contains(page, "has rejected notifications") {
		t.Errorf("a notice counts as rejected: %s", page)
	}
	if page := bounce("peter@supplier.example"); strings.Contains(page, "server rejected") {
		t.Errorf("a message counts as rejected: %s", page)
	}
	owner.wantPage("/my/", "We returned one message to its sender", "contact us within")
	e, err := fx.admin.ExplainAddress(ctx, "jansen", "", "nl", false, false)
	fx.must(nil, err)
	i := slices.IndexFunc(e.Checks, func(c wire.Check) bool { return c.Name == "returned" })
	if c := e.Checks[i]; !strings.Contains(c.Found, "bounced by an operator") || !strings.HasPrefix(c.Says, "Wij hebben één bericht") {
		t.Errorf("got %+v", c)
	}
}

func TestQuarantineNamesTheSpamSettingThatApplied(t *testing.T) {
	t.Parallel()
	fx := startNode(t, nil)
	owner := fx.newBrowser().logIn("jansen", fx.addFilteredCustomer("jansen"))
	for _, c := range []struct{ spam, certain, label, other string }{
		{"accept", "quarantine", "High-confidence spam", "Suspected spam"},
		{"quarantine", "tag", "Suspected spam", "High-confidence spam"},
	} {
		fx.must(fx.admin.SetAccountFilter(t.Context(), "jansen", map[string]string{"spam": c.spam, "certain-spam": c.certain}))
		path := "/my/quarantine/" + fx.sendSpam("spammer@world.example", "spammer@world.example", "info@jansen.example")
		if owner.get(path).wantPage(path, c.label); strings.Contains(owner.body, c.other) || strings.Count(owner.body, c.label) != 1 {
			t.Errorf("%+v: %s", c, owner.body)
		}
	}
}
