package portal_test

import (
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/tier"
)

func TestConfirmationsSayWhatAnActionDoesNotDo(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, nil)
	secret := fx.addCustomer("jansen")
	fx.must(fx.admin.SetAccount(t.Context(), "jansen", wire.AccountPatch{Filtered: new(true)}))
	staff := fx.newBrowser().logIn("olga", fx.addUser("olga", "operator"))
	staff.post("/rules/suspend", "kind", "out", "scope", "jansen.example", "reason", "migration").
		wantPage("/rules", "stops only outbound mail", "bsmtpd delivery suspend account/jansen", "Ways to pause mail")
	staff.post("/rules/add", "list", "allow", "whom", "form@jansen.example", "reason", "web form").wantPage("/rules", "no effect on a web form")
	staff.post("/rules/add", "account", "jansen", "list", "block", "whom", "jansen.example", "reason", "loop").
		wantPage("/rules/add", "Add anyway", "Blocklist and allowlist for jansen")
	helpdesk := fx.newBrowser().logIn("henk", fx.addUser("henk", "helpdesk"))
	helpdesk.get("/quarantine?sender=invoices@shop.example").wantPage("/quarantine", "only the envelope sender matches")
	const removal = "/customers/jansen/remove"
	staff.get(removal).wantPage(removal, "Remove jansen.example…", "history is destroyed")
	staff.post(removal).wantPage(removal, "cannot be removed yet", "Remove jansen.example…")

	owner := fx.newBrowser().logIn("jansen", secret)
	owner.post("/my/senders", "list", "allow", "whom", "jansen.example").wantPage("/my/senders", "Allow the IP address of its server instead")
	owner.post("/my/senders", "list", "block", "whom", "shop.example").post("/my/senders", "list", "block", "whom", "a@shop.example")
	owner.post("/my/senders", "remove", "a@shop.example").wantPage("/my/senders", "Another entry, yours or ours, blocks this sender")
}
