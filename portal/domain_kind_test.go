package portal_test

import (
	"testing"

	"bsmtpd/test/tier"
)

func TestAnOperatorMakesABoxAndItsOwnerSeesWhoGetsMail(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	h := build(t, nil)
	secret := h.customer("jansen")
	const at = "/customers/jansen/domains/jansen.example"
	b := h.browser().logIn("olga", h.person("olga", "operator"))
	b.send(at+"/kind", "kind", "box", "addresses", "a..b").reads(at+"/kind", "misplaced dot")
	b.send(at+"/kind", "kind", "box", "addresses", "info, shop").reads(at, "This is a mailbox domain", "shop")
	b.send("/customers/jansen/domains/new", "domain", "all.example", "kind", "catch-all").reads("/customers/jansen/domains/all.example", "Mail is accepted for every address")
	his := h.browser().logIn("jansen", secret)
	for _, page := range []string{"/my/domains/jansen.example", "/my/domains/jansen.example/addresses"} {
		his.open(page).reads(page, "stored in your mailbox", "shop@jansen.example")
	}
}
