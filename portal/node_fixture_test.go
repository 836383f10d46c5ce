package portal_test

import (
	"context"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/netip"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/auth/users"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/node"
	"bsmtpd/node/config"
	"bsmtpd/test/tempdir"
)

// portalURL is the public URL of a nodeFixture's portal.
const portalURL = "http://mail.provider.example"

// nodeFixture is a complete running node with its portal.
type nodeFixture struct {
	t     *testing.T
	node  *node.Node
	admin *client.Client // connected to the admin socket
	addr  string         // address of the HTTP listener
	log   logBuffer
}

// logBuffer collects a node's log output.
type logBuffer struct {
	mu   sync.Mutex // guards text
	text strings.Builder
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// startNode starts a node and waits until it is ready. overrides are applied on top of settings that restrict the
// node to loopback addresses.
func startNode(t *testing.T, overrides map[string]string) *nodeFixture {
	t.Helper()
	sys, data := host.System(), tempdir.Short(t)
	flags := map[string]string{"smtpd.listen": "127.0.0.1:0", "api.address": "127.0.0.1:0", "login.radius.listen": "", "node.hostname": "mx1.provider.example",
		"portal.url": portalURL, "portal.name": "Lijnwerk mail", "delivery.resolver": "127.0.0.1:9", "filter.lookups.resolver": "127.0.0.1:9", "delivery.smarthost": "127.0.0.1:9"}
	maps.Copy(flags, overrides)
	conf, err := config.Load(config.Options{FS: sys.FS, DataDir: data, Flags: flags})
	if err != nil {
		t.Fatal(err)
	}
	fx := &nodeFixture{t: t}
	n, err := node.New(node.Options{Config: conf, Host: sys, Log: slog.New(slog.NewTextHandler(&fx.log, &slog.HandlerOptions{Level: slog.LevelDebug})), Version: "test", Init: true})
	if err != nil {
		t.Fatal(err)
	}
	fx.node, fx.addr = n, n.ListenAddrs()["api.address"][1]
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	fx.admin = client.Socket(sys.Net, data+"/admin.sock")
	t.Cleanup(func() {
		fx.admin.Close()
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	for end := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		s, err := fx.admin.Status(t.Context())
		if err == nil && s.Ready {
			return fx
		}
		if time.Now().After(end) {
			t.Fatalf("the node did not start: %v\n%s", err, fx.log.String())
		}
	}
}

func (fx *nodeFixture) must(_ any, err error) {
	fx.t.Helper()
	if err != nil {
		fx.t.Fatal(err)
	}
}

// addCustomer creates an account with the domain LOGIN.example and returns its password.
func (fx *nodeFixture) addCustomer(login string) string {
	fx.t.Helper()
	ctx := fx.t.Context()
	fx.must(fx.admin.AddAccount(ctx, wire.Account{Login: mail.Login(login)}))
	fx.must(fx.admin.AddDomain(ctx, wire.Domain{Name: mail.Domain(login + ".example"), Login: mail.Login(login)}))
	created, err := fx.admin.SetPassword(ctx, mail.Login(login), "", wire.SetPassword{Scram: true}) // faster than Argon2
	fx.must(nil, err)
	return created.Secret
}

// addUser creates a staff user or partner and returns their password. It bypasses the API, which always uses the slow
// Argon2 hash for users.
func (fx *nodeFixture) addUser(name, role string) string {
	fx.t.Helper()
	password := "the-password-of-" + name
	hash, err := pwhash.NewScram(password, []byte("salt"), true)
	fx.must(nil, err)
	put := users.Put{Name: name, Role: users.Role(role), Hash: hash, By: "test"}
	fx.must(nil, command.Do(fx.t.Context(), fx.node.Cluster(), put))
	return password
}

// browser simulates a web browser with its own cookies and no JavaScript.
type browser struct {
	t       *testing.T
	client  *http.Client
	jar     *cookiejar.Jar
	url     *url.URL
	code    int
	body    string   // source of the current page
	history []string // URL and source of every page visited
}

func (fx *nodeFixture) newBrowser() *browser {
	jar, _ := cookiejar.New(nil) // never fails
	tr := &http.Transport{DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		if strings.HasPrefix(address, "mail.provider.example:") {
			address = fx.addr
		}
		return host.System().Net.Dial(ctx, network, netip.Addr{}, address)
	}}
	fx.t.Cleanup(tr.CloseIdleConnections)
	return &browser{t: fx.t, client: &http.Client{Transport: tr, Jar: jar}, jar: jar, url: &url.URL{}}
}

func (b *browser) do(method, path string, form url.Values) *browser {
	b.t.Helper()
	r, err := http.NewRequestWithContext(b.t.Context(), method, portalURL+path, strings.NewReader(form.Encode()))
	if err != nil {
		b.t.Fatal(err)
	}
	if method == http.MethodPost {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	return b.send(r)
}

// send makes a request from the current page, and goes to the resulting page.
func (b *browser) send(r *http.Request) *browser {
	b.t.Helper()
	if r.Method == http.MethodPost {
		r.Header.Set("Referer", b.url.String())
		r.Header.Set("Origin", portalURL)
	}
	resp, err := b.client.Do(r)
	if err != nil {
		b.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	b.url, b.code, b.body = resp.Request.URL, resp.StatusCode, string(text)
	b.history = append(b.history, b.url.String()+"\n"+b.body)
	return b
}

func (b *browser) get(path string) *browser { b.t.Helper(); return b.do(http.MethodGet, path, nil) }

// post submits a form. fields alternates between names and values.
func (b *browser) post(path string, fields ...string) *browser {
	b.t.Helper()
	form := url.Values{}
	for i := 0; i+1 < len(fields); i += 2 {
		form.Set(fields[i], fields[i+1])
	}
	return b.do(http.MethodPost, path, form)
}

func (b *browser) logIn(name, password string) *browser {
	b.t.Helper()
	return b.post("/login", "login", name, "password", password)
}

var (
	tagPattern   = regexp.MustCompile(`<[^>]*>`)
	spacePattern = regexp.MustCompile(`\s+`)
)

// wantPage fails the test unless the browser is at path and the page's text contains all of texts.
func (b *browser) wantPage(path string, texts ...string) *browser {
	b.t.Helper()
	text := spacePattern.ReplaceAllString(tagPattern.ReplaceAllString(b.body, ""), " ")
	if b.url.Path != path {
		b.t.Fatalf("the browser is at %s (%d), want %s: %s", b.url, b.code, path, text)
	}
	for _, w := range texts {
		if !strings.Contains(text, w) {
			b.t.Fatalf("%s does not say %q: %s", b.url, w, text)
		}
	}
	return b
}

// extract returns the part of the page source between before and after.
func (b *browser) extract(before, after string) string {
	b.t.Helper()
	_, rest, ok := strings.Cut(b.body, before)
	got, _, end := strings.Cut(rest, after)
	if !ok || !end {
		b.t.Fatalf("%s has no %q: %s", b.url, before, b.body)
	}
	return got
}

// cookieSecrets returns the values of the browser's cookies, except those that hold no secret.
func (b *browser) cookieSecrets() (out []string) {
	u, _ := url.Parse(portalURL)
	for _, c := range b.jar.Cookies(u) {
		if c.Name != "bsmtpd-note" && c.Name != "bsmtpd-lang" && c.Name != "bsmtpd-done" {
			out = append(out, c.Value)
		}
	}
	return out
}
