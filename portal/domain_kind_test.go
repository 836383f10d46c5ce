package portal_test

import (
	"testing"

	"bsmtpd/test/tier"
)

func TestAnOperatorCreatesAMailboxDomainAndItsOwnerSeesTheAddresses(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, nil)
	secret := fx.addCustomer("jansen")
	const base = "/customers/jansen/domains/jansen.example"
	b := fx.newBrowser().logIn("olga", fx.addUser("olga", "operator"))
	b.post(base+"/kind", "kind", "box", "addresses", "a..b").wantPage(base+"/kind", "misplaced dot")
	b.post(base+"/kind", "kind", "box", "addresses", "info, shop").wantPage(base, "This is a mailbox domain", "shop")
	b.post("/customers/jansen/domains/new", "domain", "all.example", "kind", "catch-all").wantPage("/customers/jansen/domains/all.example", "Mail is accepted for every address")
	owner := fx.newBrowser().logIn("jansen", secret)
	for _, page := range []string{"/my/domains/jansen.example", "/my/domains/jansen.example/addresses"} {
		owner.get(page).wantPage(page, "stored in your mailbox", "shop@jansen.example")
	}
}
