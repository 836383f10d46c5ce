package portal_test

import (
	"testing"

	"bsmtpd/test/tier"
)

func TestAnOperatorSetsSubdomainsFallbackAndRelayNetworks(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, nil)
	fx.addCustomer("jansen")
	const account, domain = "/customers/jansen", "/customers/jansen/domains/jansen.example"
	b := fx.newBrowser().logIn("olga", fx.addUser("olga", "operator"))
	b.post(domain+"/routing", "fallback", "a:b").wantPage(domain+"/routing", "is not a number")
	b.post(domain+"/routing", "subdomains", "yes", "fallback", "127.0.0.1:2").wantPage(domain, "Mail for subdomains is accepted", "Fallback route: 127.0.0.1:2")
	b.post(account+"/change", "networks", "0.0.0.0/0").wantPage(account+"/change", "open relay")
	b.post(account+"/change", "networks", "10.0.0.0/8").wantPage(account, "Relay networks", "10.0.0.0/8", "and subdomains")
}
