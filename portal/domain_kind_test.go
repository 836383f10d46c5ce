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
	b.send(at+"/kind", "kind", "box", "addresses", "info, shop").reads(at, "It is a box", "shop")
	b.send("/customers/jansen/domains/new", "domain", "all.example", "kind", "catch-all").reads("/customers/jansen/domains/all.example", "Every address gets mail")
	his := h.browser().logIn("jansen", secret)
	for _, page := range []string{"/my/domains/jansen.example", "/my/domains/jansen.example/addresses"} {
		his.open(page).reads(page, "kept in your mailbox", "shop@jansen.example")
	}
}
