package api

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/test/tempdir"
)

// serveWithTokens starts a server with 8 slots, and the token "shop" for account jansen.
func serveWithTokens(t *testing.T) (addr, adminToken string) {
	t.Helper()
	dir := tempdir.Short(t)
	file := filepath.Join(dir, "tokens")
	if err := os.WriteFile(file, []byte("shop admin "+digest("shop")+" jansen\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s, _ := startServer(t, dir, func(c *Config) { c.MaxConnections, c.TokenFile = 8, file })
	s.deps.Node.(*fixture).addAccount("jansen")
	return s.Addrs()[1].String(), readAdminToken(t, dir)
}

// unfinishedRequest is a request whose handler is waiting for the body.
type unfinishedRequest struct {
	net.Conn
	replies *bufio.Reader
}

const unfinishedBody = `{"login":"jansen"}`

func startUnfinished(t *testing.T, addr, path, header string) unfinishedRequest {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	fmt.Fprintf(c, "POST %s%s HTTP/1.1\r\nHost: x\r\n%s\r\nContent-Type: application/json\r\nExpect: 100-continue\r\nContent-Length: %d\r\n\r\n", wire.Prefix, path, header, len(unfinishedBody))
	u := unfinishedRequest{c, bufio.NewReader(c)}
	if resp, err := http.ReadResponse(u.replies, nil); err != nil || resp.StatusCode != http.StatusContinue {
		t.Fatalf("the request was not started: %v %v", resp, err)
	}
	return u
}

// finish sends the body and reports whether the connection was still open.
func (u unfinishedRequest) finish() bool {
	fmt.Fprint(u, unfinishedBody)
	_, err := http.ReadResponse(u.replies, nil)
	return err == nil
}

func TestUnfinishedLoginsDoNotBlockTheHook(t *testing.T) {
	addr, admin := serveWithTokens(t)
	other := startUnfinished(t, addr, "/sessions", "X-Forwarded-For: 198.51.100.1")
	for range 16 {
		startUnfinished(t, addr, "/sessions", "X-Forwarded-For: 203.0.113.1")
	}
	if code := getStatus(t, addr, admin); code != 200 {
		t.Errorf("the hook got %d", code)
	}
	if !other.finish() {
		t.Error("another client of the same proxy was evicted")
	}
}

func TestACustomerProtectsOnlyAShareOfTheSlots(t *testing.T) {
	addr, admin := serveWithTokens(t)
	first := startUnfinished(t, addr, "/logins", "Authorization: Bearer shop")
	for range 16 {
		startUnfinished(t, addr, "/logins", "Authorization: Bearer shop")
	}
	if code := getStatus(t, addr, admin); code != 200 {
		t.Errorf("the hook got %d", code)
	}
	if !first.finish() {
		t.Error("the request within the customer's share was evicted")
	}
}

func TestAllCustomersTogetherLeaveSlotsUnprotected(t *testing.T) {
	var s slotShares
	customer := func(i int) principal { return principal{class: classCustomer, name: fmt.Sprint(i)} }
	for i := range 8 {
		if got := s.acquire(customer(i), 8); got != (i < 6) {
			t.Errorf("customer %d: acquire = %t", i, got)
		}
	}
	if s.release(customer(0)); !s.acquire(customer(7), 8) || len(s.held) != 6 {
		t.Errorf("a released slot was not reused: %v", s.held)
	}
}

func (fx *fixture) configure(change func(*Config)) {
	cfg := *fx.server.config()
	change(&cfg)
	fx.must(nil, fx.server.SetConfig(cfg))
}

func (fx *fixture) sessionToken(name, password string) string {
	fx.t.Helper()
	in, err := fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Name: name, Password: password})
	fx.must(nil, err)
	return in.Token
}

// request sends a request without a body to the TCP handler.
func (fx *fixture) request(method, path, token, account string) *httptest.ResponseRecorder {
	r, rec := httptest.NewRequest(method, path, nil), httptest.NewRecorder()
	r.Header.Set("Authorization", "Bearer "+token)
	r.Header.Set(wire.ForHeader, account)
	fx.server.tcp.ServeHTTP(rec, r)
	return rec
}

func TestRateLimitIsSharedByTokensAndSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fx := newSimulatedFixture(t)
		fx.addAccount("jansen")
		fx.addAccount("smit")
		fx.addUser("netwerk", "partner")
		fx.must(fx.admin.SetPassword(fx.ctx(), "jansen", "", wire.SetPassword{Password: "jansenjansen"}))
		fx.must(nil, fx.setTokens("a read "+digest("a")+" jansen", "b login "+digest("b")+" jansen", "c read "+digest("c")+" smit", "op admin "+digest("op"), "hook login "+digest("hook")))
		fx.configure(func(c *Config) { c.RateLimit = RateLimits{Customer: 1, Partner: 1} })
		session, partner1, partner2 := fx.sessionToken("jansen", "jansenjansen"), fx.sessionToken("netwerk", longPassword), fx.sessionToken("netwerk", longPassword)
		want := func(code int, token, account string) {
			t.Helper()
			rec := fx.request("GET", wire.Prefix+"/me", token, account)
			if limited := rec.Header().Get("Retry-After") != "" && strings.Contains(rec.Body.String(), `"retry_after":`); rec.Code != code || limited != (code == 429) {
				t.Errorf("token %s for %q: %d %v %s, want %d", token, account, rec.Code, rec.Header(), rec.Body, code)
			}
		}
		for range 3 {
			want(200, "op", "jansen")
			want(200, "hook", "")
		}
		want(200, "a", "")
		want(429, "b", "jansen")
		want(429, session, "")
		want(200, "c", "")
		want(200, partner1, "")
		want(429, partner2, "smit")
		if rec := fx.request("DELETE", wire.Prefix+"/me", session, ""); rec.Code != http.StatusNoContent {
			t.Errorf("logout: %d %s", rec.Code, rec.Body)
		}
		if _, text := fx.rawAdmin("GET", "/metrics", ""); !strings.Contains(text, `bsmtpd_api_rate_limited_total{class="customer"} 2`) {
			t.Error("the metric does not count the rejected requests")
		}
		fx.configure(func(c *Config) { c.RateLimit = RateLimits{Operator: 1, LoginHook: 1} })
		for _, code := range []int{200, 429} {
			want(code, "op", "")
			want(code, "hook", "")
		}
	})
}

func TestReadersShareAnAllowanceApartFromTheCustomer(t *testing.T) {
	anna := principalOf(endpoint.Caller{Name: "reader/anna", Scope: endpoint.ScopeQuarantine, Account: "jansen"})
	bob := principalOf(endpoint.Caller{Name: "reader/bob", Scope: endpoint.ScopeQuarantine, Account: "jansen"})
	if anna != bob || anna == principalOf(endpoint.Caller{Scope: endpoint.ScopeAdmin, Account: "jansen"}) {
		t.Errorf("the readers are charged to %v and %v", anna, bob)
	}
}

// recordingAuthenticator records the address of the last password check.
type recordingAuthenticator struct {
	fakeAuthenticator
	from *netip.Addr
}

func (auth recordingAuthenticator) Authenticate(ctx context.Context, name, password string, from netip.Addr) (credentials.Grant, error) {
	*auth.from = from
	return auth.fakeAuthenticator.Authenticate(ctx, name, password, from)
}

func TestAPILoginUsesTheAddressFromATrustedProxy(t *testing.T) {
	fx := newFixture(t)
	var from netip.Addr
	fx.setDeps(func(d *Deps) { d.Auth = recordingAuthenticator{fakeAuthenticator{fx}, &from} })
	fx.setDeps(func(d *Deps) {
		d.Proxies = func() []netip.Prefix { return []netip.Prefix{netip.MustParsePrefix("192.0.2.1/32")} }
	})
	for peer, want := range map[string]string{"127.0.0.1:9": "198.51.100.1", "192.0.2.1:9": "198.51.100.1", "192.0.2.2:9": "192.0.2.2"} {
		r := httptest.NewRequest("POST", wire.Prefix+"/sessions", strings.NewReader(`{"name":"jansen","password":"wrong"}`))
		r.RemoteAddr, from = peer, netip.Addr{}
		r.Header.Set("Content-Type", "application/json")
		r.Header.Set("X-Forwarded-For", "203.0.113.1, 198.51.100.1")
		if fx.server.tcp.ServeHTTP(httptest.NewRecorder(), r); from.String() != want {
			t.Errorf("peer %s: the password was counted for %s, want %s", peer, from, want)
		}
	}
}

func TestMetricsCanRequireAToken(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addUser("netwerk", "partner")
	if err := fx.setTokens("m metrics " + digest("m") + " jansen"); err == nil {
		t.Error("a metrics token with an account was accepted")
	}
	fx.must(nil, fx.setTokens("m metrics "+digest("m"), "r read "+digest("r"), "a admin "+digest("a"), "l login "+digest("l"), "c admin "+digest("c")+" jansen"))
	fx.configure(func(c *Config) { c.MetricsRequireToken = true })
	for token, want := range map[string]int{"": 401, "wrong": 401, "m": 200, "r": 200, "a": 200, "l": 403, "c": 403, fx.sessionToken("netwerk", longPassword): 403} {
		if rec := fx.request("GET", "/metrics", token, ""); rec.Code != want || strings.Contains(rec.Body.String(), "bsmtpd_api_") != (want == 200) {
			t.Errorf("token %q: %d, want %d", token, rec.Code, want)
		}
	}
	if rec := fx.request("GET", wire.Prefix+"/accounts", "m", ""); rec.Code != 403 {
		t.Errorf("the metrics token got %d for the list of accounts", rec.Code)
	}
	if code, _ := fx.rawAdmin("GET", "/metrics", ""); code != 200 {
		t.Errorf("the admin socket got %d", code)
	}
}
