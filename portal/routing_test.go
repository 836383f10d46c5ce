package portal_test

import (
	"strings"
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

	b.post(account+"/change", "radius", "CORP\\Jan Jansen\r\n\r\nline1").wantPage(account, `corp\jan jansen`, "line1")
	b.post(domain+"/routing", "backup-mx", "yes", "fallback", "me@127.0.0.1:2").wantPage(domain, "We are the backup MX", "has a user name but no password")
	b.post(domain+"/routing", "fallback", "me@127.0.0.1:2", "fallback-password", "hunter2").wantPage(domain, "Saved.")
	for path, field := range map[string]string{domain + "/routing": "fallback", account + "/change": "fallback", account + "/route": "route"} {
		b.post(path, field, "smtps://me:hunter2@127.0.0.1:2", field+"-password", "hunter2").wantPage(path, "cannot contain a password")
		if strings.Contains(b.body, "hunter2") || !strings.Contains(b.body, "smtps://me@127.0.0.1:2") {
			t.Errorf("%s shows the password, or has lost the route: %s", path, b.body)
		}
	}
}

func TestSavingARouteThatEveryDomainOverridesShowsAWarning(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, nil)
	fx.addCustomer("jansen")
	const account = "/customers/jansen"
	b := fx.newBrowser().logIn("olga", fx.addUser("olga", "operator"))
	b.post(account+"/route", "domain", "jansen.example", "route", "127.0.0.1:2", "do", "anyway").wantPage(account, "Route changed to 127.0.0.1:2")
	b.post(account+"/route", "route", "127.0.0.1:3", "do", "anyway").wantPage(account, "jansen.example has its own route")
}
