package api

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"
	"go.uber.org/goleak"

	"bsmtpd/api/client"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/test/tempdir"
	"bsmtpd/test/tier"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func digest(secret string) string {
	d := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(d[:])
}

// setTokens writes a token file and reloads the server with it.
func (fx *fixture) setTokens(lines ...string) error {
	fx.t.Helper()
	path := filepath.Join(fx.t.TempDir(), "tokens")
	if err := os.WriteFile(path, []byte(strings.Join(lines, "\n")), 0o600); err != nil {
		fx.t.Fatal(err)
	}
	cfg := testConfig()
	cfg.TokenFile = path
	return fx.server.SetConfig(cfg)
}

func TestOverTCPATokenIsNeededAndItsScopeHolds(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	id := fx.enqueue("account/jansen", "a@b.example", "x@jansen.example", 100, 0)
	if err := fx.setTokens("# for the dashboard", "dash read "+digest("r"), "", "radius login "+digest("l"), "portal admin "+digest("a")); err != nil {
		t.Fatal(err)
	}
	const account = `{"login":"pietersen"}`
	for _, c := range []struct {
		token, method, path, body string
		code                      int
	}{
		{"", "GET", "/status", "", 401},
		{"x", "GET", "/status", "", 401},
		{"r", "GET", "/status", "", 200},
		{"l", "GET", "/status", "", 403},
		{"a", "GET", "/status", "", 200},
		{"r", "GET", "/accounts/jansen", "", 200},
		{"r", "GET", "/messages/" + id, "", 200},
		{"r", "GET", "/messages/" + id + "/body", "", 403},
		{"a", "GET", "/messages/" + id + "/body", "", 200},
		{"r", "POST", "/accounts", account, 403},
		{"l", "POST", "/accounts", account, 403},
		{"a", "POST", "/accounts", account, 201},
		{"r", "POST", "/logins", `{"login":"jansen"}`, 403},
		{"l", "POST", "/logins", `{"login":"jansen"}`, 200},
		{"r", "DELETE", "/accounts/jansen", "", 403},
		{"a", "GET", "/nowhere", "", 404},
		{"", "GET", "/nowhere", "", 401},
	} {
		var header []string
		if c.token != "" {
			header = []string{"Authorization", "Bearer " + c.token}
		}
		code, text := fx.rawRequest(fx.tcp.URL, c.method, wire.Prefix+c.path, c.body, header...)
		if code != c.code || code >= 400 && !strings.Contains(text, `"kind":`) {
			t.Errorf("token %q %s %s: %d %s, want %d", c.token, c.method, c.path, code, text, c.code)
		}
	}
	// The audit log names the token, never its secret.
	for r, err := range fx.admin.Audit(fx.ctx(), client.AuditFilter{Object: "account/pietersen"}, client.Page{}) {
		if err != nil || r.By != "token:portal" {
			t.Fatal(r, err)
		}
	}
}

func TestATokenFileMustBeUnderstood(t *testing.T) {
	fx := newFixture(t)
	if err := fx.setTokens("\ufeffportal admin " + digest("x") + " \r\n\r"); err != nil {
		t.Errorf("as Notepad saves it: %v", err)
	}
	for word, line := range map[string]string{
		"found 2 fields":      "portal " + digest("x"),
		"found 5 fields":      "portal read " + digest("x") + " jansen pietersen",
		"the fourth field":    "portal read " + digest("x") + " -secret",
		`scope "root"`:        "portal root " + digest("x"),
		"not a SHA-256":       "portal admin secret",
		"64 hexadecimal digi": "portal admin " + strings.Repeat("z", 64),
		"the third field":     "portal admin " + strings.Repeat("a", 128), // SHA-512
	} {
		err := fx.setTokens("# first", line)
		if err == nil || !strings.Contains(err.Error(), word) || !strings.Contains(err.Error(), "line 2") {
			t.Errorf("%q: %v", line, err)
		}
		if strings.Contains(err.Error(), "secret") {
			t.Errorf("the error repeats what may be a token: %v", err)
		}
	}
}

func TestPagesThatNeedNoToken(t *testing.T) {
	tier.LongUnderRace(t)
	fx := newFixture(t)
	for path, word := range map[string]string{
		"/healthz":             "ok",
		"/readyz":              "ok",
		"/metrics":             "bsmtpd_api_",
		"/api/v1/openapi.json": `"/api/v1/messages/actions"`,
		"/api/v1/openapi.yaml": "openapi: 3",
	} {
		code, text := fx.rawRequest(fx.tcp.URL, "GET", path, "")
		if code != 200 || !strings.Contains(text, word) {
			t.Errorf("%s: %d %.300s", path, code, text)
		}
	}
	fx.notReady = []string{"no leader"}
	if code, text := fx.rawRequest(fx.tcp.URL, "GET", "/readyz", ""); code != 503 || !strings.Contains(text, "no leader") {
		t.Error(code, text)
	}
	if code, _ := fx.rawRequest(fx.tcp.URL, "GET", "/healthz", ""); code != 200 {
		t.Error("a node that is not ready is alive all the same")
	}
}

func TestJSONIsReadAsOtherProgramsWriteIt(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	if err := fx.setTokens("shop admin " + digest("shop")); err != nil {
		t.Fatal(err)
	}
	set := func(kind, body, wantErr string) {
		t.Helper()
		code, text := fx.rawRequest(fx.tcp.URL, "PATCH", "/api/v1/accounts/jansen", body, "Content-Type", kind, "Authorization", "Bearer shop")
		if (code == 200) != (wantErr == "") || !strings.Contains(text, wantErr) {
			t.Errorf("%s: %d %s", body, code, text)
		}
	}
	const js = "application/json"
	set(js, "\ufeff{\"quota\":1048576}", "")
	set(js, `{"quota":52428800.0,"contact":"info@jansen.example"}`, "")
	if a, err := fx.admin.Account(fx.ctx(), "jansen"); err != nil || a.Quota != 50<<20 || a.Contact != "info@jansen.example" {
		t.Errorf("%+v %v", a, err)
	}
	set(js, `{"quota":5e7}`, "")
	set(js, `{"quota":1.5}`, "quota: expected integer")
	set(js, `{"quota":1e300}`, "quota")
	set("application/x-www-form-urlencoded", `{"quota":1}`, "Content-Type: application/json")
}

func TestProfilesAreOnlyOnTheAdminSocket(t *testing.T) {
	fx := newFixture(t)
	if code, _ := fx.rawAdmin("GET", "/debug/pprof/cmdline", ""); code != 200 {
		t.Error(code)
	}
	if err := fx.setTokens("a admin " + digest("a")); err != nil {
		t.Fatal(err)
	}
	if code, _ := fx.rawRequest(fx.tcp.URL, "GET", "/debug/pprof/cmdline", "", "Authorization", "Bearer a"); code != 404 {
		t.Error(code)
	}
}

func TestAPanicEndsOneCall(t *testing.T) {
	fx := newFixture(t)
	mux := http.NewServeMux()
	a := humago.New(mux, huma.Config{OpenAPI: &huma.OpenAPI{}, Formats: huma.DefaultFormats})
	endpoint.NewGroup(a, "x").Handle("GET", "/bug", "bug", "", func(context.Context, *struct{}) (*struct{}, error) { panic("bug") })
	code, text := serveRequest(fx.server.wrapHandler("tcp", mux), "GET", wire.Prefix+"/bug", "")
	if code != 500 || !strings.Contains(text, "internal error") {
		t.Fatal(code, text)
	}
	if code, text := fx.rawAdmin("GET", "/metrics", ""); code != 200 || !strings.Contains(text, "bsmtpd_api_panics_total 1") {
		t.Fatal(text)
	}
}

// startServer runs a server on real sockets with dir as its data directory. It also returns a function that stops
// it.
func startServer(t *testing.T, dir string, change func(*Config)) (*Server, func()) {
	t.Helper()
	fx := newFixture(t)
	cfg := testConfig()
	cfg.Address = "127.0.0.1:0"
	if change != nil {
		change(&cfg)
	}
	deps := fx.server.deps
	deps.DataDir, deps.Host.Net = dir, host.System().Net
	deps.Metrics = metric.New()
	s := New(cfg, deps)
	if err := s.Listen(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	var stopped bool
	stop := func() {
		if stopped {
			return
		}
		stopped = true
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	t.Cleanup(stop)
	return s, stop
}

func TestSocketAndTCPListeners(t *testing.T) {
	dir := tempdir.Short(t)
	s, stop := startServer(t, dir, nil)
	socket := filepath.Join(dir, SocketName)
	for _, name := range []string{SocketName, TokenName} {
		info, err := os.Stat(filepath.Join(dir, name))
		if err != nil || info.Mode().Perm() != 0o600 {
			t.Fatal(name, info.Mode(), err)
		}
	}
	admin := client.Socket(host.System().Net, socket)
	if _, err := admin.AddAccount(t.Context(), wire.Account{Login: "jansen"}); err != nil {
		t.Fatal(err)
	}
	for r, err := range admin.Audit(t.Context(), client.AuditFilter{}, client.Page{}) {
		want := fmt.Sprintf("uid%d@admin.sock", os.Getuid())
		if os.Getuid() == 0 {
			want = "root@admin.sock"
		}
		if err != nil || r.By != want {
			t.Fatal(r, err)
		}
	}

	secret, err := os.ReadFile(filepath.Join(dir, TokenName))
	if err != nil {
		t.Fatal(err)
	}
	tcp, err := client.URL(host.System().Net, s.Addrs()[1].String(), strings.TrimSpace(string(secret)))
	if err != nil {
		t.Fatal(err)
	}
	if st, err := tcp.Status(t.Context()); err != nil || st.Node != "n1" || !st.Ready {
		t.Fatal(st, err)
	}

	// Another node may not take the socket while this one has it.
	second := &Server{deps: s.deps, log: s.log}
	second.cfg.Store(s.config())
	if err := second.Listen(); err == nil || !strings.Contains(err.Error(), "another node is running") {
		t.Fatal(err)
	}
	admin.Close()
	tcp.Close()
	stop()
	_, err = admin.Status(t.Context())
	wantKind(t, err, mail.Unavailable, "cannot reach a node at")
	// A socket left by a crash is replaced, and the token is kept.
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	l.(*net.UnixListener).SetUnlinkOnClose(false)
	l.Close()
	_, stop = startServer(t, dir, nil)
	if again, _ := os.ReadFile(filepath.Join(dir, TokenName)); string(again) != string(secret) {
		t.Fatal("the token has changed")
	}
	stop()
	admin.Close()
}

func TestAPortInUseIsReported(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	fx := newFixture(t)
	s := fx.server
	cfg := testConfig()
	cfg.Address = l.Addr().String()
	s.cfg.Store(&cfg)
	if err := s.Listen(); err == nil || !strings.Contains(err.Error(), "api.address") || !strings.Contains(err.Error(), cfg.Address) {
		t.Fatal(err)
	}
}

func TestALongDataDirectoryGivesAClearError(t *testing.T) {
	fx := newFixture(t)
	fx.setDeps(func(d *Deps) { d.DataDir = filepath.Join(t.TempDir(), strings.Repeat("d", 100)) })
	if err := os.MkdirAll(fx.server.deps.DataDir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := fx.server.Listen(); err == nil || !strings.Contains(err.Error(), "shorter data directory") {
		t.Fatal(err)
	}
}

// Unauthenticated clients occupy every connection, either silently or after a health check. A login hook can still
// connect, even from the same address.
func TestIdleCallersKeepNoHookOut(t *testing.T) {
	const maxConns = 8
	dir := tempdir.Short(t)
	s, _ := startServer(t, dir, func(c *Config) { c.MaxConnections = maxConns })
	addr := s.Addrs()[1].String()
	for i := range 3 * maxConns {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		switch i % 3 {
		case 0: // sends nothing
		case 1:
			io.WriteString(c, "GET /healthz HTTP/1.1\r\nHo")
		case 2:
			io.WriteString(c, "GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n")
			if _, err := c.Read(make([]byte, 12)); err != nil {
				t.Fatal(err)
			}
		}
	}
	if code := getStatus(t, addr, readAdminToken(t, dir)); code != 200 {
		t.Errorf("the hook got %d", code)
	}
}

// readAdminToken returns the token that the server generated in its data directory.
func readAdminToken(t *testing.T, dir string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, TokenName))
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(text))
}

// getStatus requests /status on a new connection, as curl does, and returns the HTTP status code.
func getStatus(t *testing.T, addr, token string) int {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), "GET", "http://"+addr+wire.Prefix+"/status", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+token)
	resp, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	return resp.StatusCode
}

// A running authenticated request is not evicted. New connections get 503 until a slot is free.
func TestConnectionsBeyondTheLimitGet503(t *testing.T) {
	dir := tempdir.Short(t)
	s, _ := startServer(t, dir, func(c *Config) { c.MaxConnections = 1 })
	addr := s.Addrs()[1].String()
	first, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	// Withholding the body keeps the request running. 100 Continue shows that it has started.
	fmt.Fprintf(first, "POST %s/logins HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer %s\r\nContent-Type: application/json\r\nExpect: 100-continue\r\nContent-Length: 100\r\n\r\n", wire.Prefix, readAdminToken(t, dir))
	buf := make([]byte, 12)
	if _, err := first.Read(buf); err != nil || string(buf) != "HTTP/1.1 100" {
		t.Fatal(string(buf), err)
	}
	// Avoid http.Get: the response may arrive before the request is sent, which Go's client can treat as an error.
	second, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer second.Close()
	if got, err := io.ReadAll(second); !strings.HasPrefix(string(got), "HTTP/1.1 503") {
		t.Fatal(string(got), err)
	}
	first.Close()
	deadline := time.Now().Add(time.Minute)
	for {
		resp, err := http.Get("http://" + addr + "/healthz")
		if err == nil {
			resp.Body.Close()
			if resp.StatusCode == 200 {
				break
			}
		}
		if time.Now().After(deadline) {
			t.Fatal("a place that became free is not given again")
		}
		time.Sleep(5 * time.Millisecond)
	}
	http.DefaultClient.CloseIdleConnections()
}

func TestImpossibleSettingsAreNamed(t *testing.T) {
	good := testConfig()
	good.Address = "127.0.0.1:8025"
	if err := good.Check(); err != nil {
		t.Fatal(err)
	}
	for key, change := range map[string]func(*Config){
		"address":            func(c *Config) { c.Address = "8025" },
		"max_connections":    func(c *Config) { c.MaxConnections = 0 },
		"max_import":         func(c *Config) { c.MaxImport = 0 },
		"mx_hosts":           func(c *Config) { c.MXHosts = []string{"a b"} },
		"read_timeout":       func(c *Config) { c.ReadTimeout = 0 },
		"rate_limit.partner": func(c *Config) { c.RateLimit.Partner = -1 },
		"probe_timeout":      func(c *Config) { c.ProbeTimeout = 48 * time.Hour },
	} {
		c := good
		change(&c)
		if err := c.Check(); err == nil || !strings.HasPrefix(err.Error(), key+": ") {
			t.Errorf("%s: %v", key, err)
		}
	}
}

func TestANodeThatCannotCommitIsUnavailable(t *testing.T) {
	fx := newFixture(t)
	fx.commandErr = &mail.Error{Kind: mail.Unavailable, Err: errors.New("no leader")}
	_, err := fx.admin.AddAccount(fx.ctx(), wire.Account{Login: "jansen"})
	wantKind(t, err, mail.Unavailable, "no leader")
	if code, _ := fx.rawAdmin("POST", wire.Prefix+"/accounts", `{"login":"x"}`); code != 503 {
		t.Fatal(code)
	}
}
