package portal_test

import (
	"strings"
	"testing"

	"bsmtpd/test/tier"
)

func TestACustomerSetsUpAndStopsADirectorySync(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, nil)
	b := fx.newBrowser().logIn("jansen", fx.addCustomer("jansen"))
	const page, list = "/my/domains/jansen.example/ldap", "/my/domains/jansen.example/addresses"
	save := func(url, password string) *browser {
		t.Helper()
		b.post(page, "url", url, "bind_dn", "<b>sync</b>", "password", password, "base_dn", "dc=example")
		if strings.Contains(b.body, "hunter2") || strings.Contains(b.body, "<b>sync") {
			t.Errorf("the page has the password or unescaped text: %s", b.body)
		}
		return b
	}
	b.get(page).wantPage(page, "Directory sync for jansen.example")
	save("ldaps://127.0.0.1:1636", "hunter2").wantPage(page, "internal address")
	save("ldaps://localhost:1636", "hunter2").wantPage(page, "No sync has succeeded yet", "The server has an internal address")
	save("ldaps://localhost:1637", "").wantPage(page, "enter the bind password")
	b.post(page, "do", "sync").wantPage(page, "The last directory sync failed")
	b.get(list).wantPage(list, "The last directory sync failed", "No addresses have been synced yet")
	b.post(list, "add", "fax").wantPage(list, "fax@jansen.example", "synced from your directory")
	if strings.Contains(b.body, "supports recipient verification") || strings.Contains(b.body, "click Recheck") {
		t.Errorf("the page of a synced list describes callouts: %s", b.body)
	}
	if b.get("/my/"); !strings.Contains(b.body, "could not be updated from your directory") {
		t.Errorf("the home page has no warning: %s", b.body)
	}
	b.post(page, "do", "remove").wantPage(list, "Syncing has stopped")
}
