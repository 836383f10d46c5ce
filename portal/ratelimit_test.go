package portal_test

import (
	"net/http"
	"testing"
)

func TestAPageCountsAsOneRequestOfTheRateLimit(t *testing.T) {
	t.Parallel()
	fx := startNode(t, map[string]string{"api.rate_limit.customer": "1"})
	password := fx.addCustomer("jansen")
	b := fx.newBrowser().post("/login", "login", "jansen", "password", password, "next", "/my/settings").wantPage("/my/settings")
	if b.code != http.StatusOK {
		t.Fatalf("the first page got %d: %s", b.code, b.body)
	}
	b.get("/my/settings").wantPage("/my/settings", "Too many requests", "then reload this page")
	if b.code != http.StatusTooManyRequests {
		t.Errorf("the second page got %d", b.code)
	}
	b.post("/logout").wantPage("/login")
	b.get("/my/settings").wantPage("/login")
}
