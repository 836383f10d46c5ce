package portal_test

import (
	"html"
	"testing"

	"bsmtpd/api/wire"
)

func TestRestoreAndPurgeButtonsSelectMail(t *testing.T) {
	t.Parallel()
	fx := startNode(t, nil)
	fx.addCustomer("jansen")
	for _, action := range []string{"bounce", "remove"} {
		fx.sendMailTo("info@jansen.example")
		fx.must(fx.admin.Act(t.Context(), wire.Action{Action: action, Reason: "test", Filter: &wire.Filter{Queue: "account/jansen"}}, nil))
	}
	b := fx.newBrowser().logIn("olga", fx.addUser("olga", "operator"))
	const restore = "/confirm?do=requeue"
	b.get(restore+html.UnescapeString(b.get("/customers/jansen").extract(restore, `"`))).wantPage("/confirm", "Restore 1 message?")
	b.get("/confirm?do=purge&by=message&all=1&state=trash").wantPage("/confirm", "Purge 2 messages?")
}
