package portal_test

import (
	"net/http"
	"testing"
)

func TestAPageCountsAsOneRequestOfTheRateLimit(t *testing.T) {
	t.Parallel()
	h := build(t, map[string]string{"api.rate_limit.customer": "1"})
	password := h.customer("jansen")
	b := h.browser().send("/login", "login", "jansen", "password", password, "next", "/my/settings").reads("/my/settings")
	if b.code != http.StatusOK {
		t.Fatalf("the first page got %d: %s", b.code, b.text)
	}
	b.open("/my/settings").reads("/my/settings", "Too many requests", "then reload this page")
	if b.code != http.StatusTooManyRequests {
		t.Errorf("the second page got %d", b.code)
	}
	b.send("/logout").reads("/login")
	b.open("/my/settings").reads("/login")
}
