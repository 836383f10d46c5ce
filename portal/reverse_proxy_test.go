package portal_test

import (
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
)

// Many reverse proxies rewrite the Host header. Browsers omit Sec-Fetch-Site over plain HTTP, and older browsers
// never send it. The CSRF check then relies on Origin, and must accept the origin of portal.url.
func TestAReverseProxyMayRewriteTheHost(t *testing.T) {
	t.Parallel()
	fx := startNode(t, map[string]string{"portal.url": "https://Mail.provider.example:443/"})
	password := fx.addCustomer("jansen")
	post := func(path string, form url.Values, headers ...string) (*http.Response, string) {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+fx.addr+path, strings.NewReader(form.Encode()))
		fx.must(nil, err)
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		for i := 0; i < len(headers); i += 2 {
			r.Header.Set(headers[i], headers[i+1])
		}
		resp, err := http.DefaultTransport.RoundTrip(r)
		fx.must(nil, err)
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		fx.must(nil, err)
		return resp, string(text)
	}
	login := url.Values{"login": {"jansen"}, "password": {password}}
	resp, text := post("/login", login, "Origin", "https://mail.provider.example", "X-Forwarded-Proto", "HTTPS, http")
	if resp.StatusCode != http.StatusSeeOther || len(resp.Cookies()) == 0 {
		t.Fatalf("the user cannot log in: %s %s", resp.Status, text)
	}
	for _, c := range resp.Cookies() {
		if !c.Secure {
			t.Errorf("cookie %s is not Secure, although the outermost proxy uses TLS", c.Name)
		}
	}
	// After an expired session, the login returns to the referring page.
	resp, _ = post("/my/settings", nil, "Origin", "https://mail.provider.example", "Referer", "https://mail.provider.example/my/history?text=a")
	if next := resp.Header.Get("Location"); next != "/login?next=%2Fmy%2Fhistory%3Ftext%3Da" {
		t.Errorf("redirected to %s", next)
	}

	resp, text = post("/login", login, "Origin", "https://pages.provider.example")
	if resp.StatusCode != http.StatusForbidden || !strings.Contains(text, "pages.provider.example") || !strings.Contains(text, "portal.url") {
		t.Errorf("a hostname that differs from portal.url: got %s: %s", resp.Status, text)
	}
	if resp, text = post("/login", login, "Origin", "https://evil.example", "Sec-Fetch-Site", "cross-site"); resp.StatusCode != http.StatusForbidden || strings.Contains(text, "portal.url") {
		t.Errorf("a cross-site form: %s: %s", resp.Status, text)
	}
}

// An unknown API path must return 404. A client that follows redirects would mistake the login page, with status
// 200, for the response.
func TestUnknownAPIPathDoesNotRedirectToLogin(t *testing.T) {
	t.Parallel()
	fx := startNode(t, nil)
	for _, path := range []string{"/api", "/api/accounts", "/api/v2/accounts"} {
		resp, err := http.Get("http://" + fx.addr + path)
		fx.must(nil, err)
		text, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		fx.must(nil, err)
		if resp.StatusCode != http.StatusNotFound || resp.Header.Get("Content-Type") != "application/problem+json" || !strings.Contains(string(text), "/api/v1/openapi.json") {
			t.Errorf("%s: %s %s %.200s", path, resp.Status, resp.Header.Get("Content-Type"), text)
		}
	}
}
