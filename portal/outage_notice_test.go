package portal_test

import (
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/tier"
)

func TestOwnersPartnersAndOperatorsSetTheOutageNotice(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, map[string]string{"spool.outage_notice": "4h"})
	const settings, change = "/my/settings", "/customers/jansen/change"
	wantAfter := func(want string) {
		t.Helper()
		if info, err := fx.admin.Account(t.Context(), "jansen"); err != nil || info.Outage.After != want {
			t.Errorf("the notice is %+v, %v; want it after %q", info.Outage, err, want)
		}
	}
	owner := fx.newBrowser().logIn("jansen", fx.addCustomer("jansen"))
	owner.get(settings).wantPage(settings, "Default: After 4 hours")
	owner.post(settings, "contact", "it@jansen.example", "locale", "en").wantPage(settings, "waits for the same server")
	owner.post(settings, "after", "soon").wantPage(settings, "such as 30m")
	owner.get(settings).form("after")("contact", "it@else", "after", "off").wantPage(settings, "domain is incomplete").
		form("after")("contact", "desk@jansen.example").wantPage(settings, "Outage notice: – → ", "→ desk@jansen.example")
	wantAfter("")

	partner := fx.newBrowser().logIn("acme", fx.addUser("acme", "partner"))
	fx.must(nil, fx.admin.SetPartner(t.Context(), "jansen", "acme"))
	partner.post("/as/jansen/settings", "after", "2h").wantPage("/as/jansen/settings", "waits for the same server")
	fx.must(fx.admin.PutAccount(t.Context(), wire.Account{Login: "jansen"})) // as from a client that predates the notice
	wantAfter("2h")

	operator := fx.newBrowser().logIn("olga", fx.addUser("olga", "operator"))
	operator.post(change, "outage", "2").wantPage(change, "such as 30m")
	operator.post(change, "outage", "90m").wantPage("/customers/jansen", "outage notice after 1h30m", "no contact address")
	owner.get(settings).wantPage(settings, "After 90 minutes")
	operator.post(change, "outage", "")
	wantAfter("4h")
}
