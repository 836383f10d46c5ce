package portal_test

import (
	"context"
	"io"
	"log/slog"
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

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/node"
	"bsmtpd/node/config"
)

// site is where people find the pages of a house.
const site = "http://mail.provider.example"

// house is a whole node with its pages.
type house struct {
	t     *testing.T
	node  *node.Node
	admin *client.Client // as on the admin socket
	at    string         // the HTTP address
	log   journal
}

// journal is what a node has written into its log.
type journal struct {
	mu   sync.Mutex // guards text
	text strings.Builder
}

func (j *journal) Write(b []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.Write(b)
}

func (j *journal) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.String()
}

// build starts a node. set are settings beside those that keep it to this machine.
func build(t *testing.T, set map[string]string) *house {
	t.Helper()
	sys, data := host.System(), t.TempDir()
	flags := map[string]string{"smtpd.listen": "127.0.0.1:0", "api.address": "127.0.0.1:0", "login.radius.listen": "", "node.hostname": "mx1.provider.example",
		"portal.url": site, "portal.name": "Lijnwerk mail", "delivery.resolver": "127.0.0.1:9", "filter.ask.resolver": "127.0.0.1:9", "delivery.smarthost": "127.0.0.1:9"}
	for k, v := range set {
		flags[k] = v
	}
	conf, err := config.Load(config.Options{FS: sys.FS, DataDir: data, Flags: flags})
	if err != nil {
		t.Fatal(err)
	}
	h := &house{t: t}
	n, err := node.New(node.Options{Config: conf, Host: sys, Log: slog.New(slog.NewTextHandler(&h.log, &slog.HandlerOptions{Level: slog.LevelDebug})), Version: "test", Init: true})
	if err != nil {
		t.Fatal(err)
	}
	h.node, h.at = n, n.Listens()["api.address"][1]
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	h.admin = client.Socket(sys.Net, data+"/admin.sock")
	t.Cleanup(func() {
		h.admin.Close()
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	for end := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		s, err := h.admin.Status(t.Context())
		if err == nil && s.Ready {
			return h
		}
		if time.Now().After(end) {
			t.Fatalf("the node does not begin: %v\n%s", err, h.log.String())
		}
	}
}

func (h *house) must(_ any, err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

// customer makes an account with a domain; the password.
func (h *house) customer(login string) string {
	h.t.Helper()
	ctx := h.t.Context()
	h.must(h.admin.AddAccount(ctx, wire.Account{Login: mail.Login(login)}))
	h.must(h.admin.AddDomain(ctx, wire.Domain{Name: mail.Domain(login + ".example"), Login: mail.Login(login)}))
	set, err := h.admin.SetPassword(ctx, mail.Login(login), "", wire.SetPassword{})
	h.must(nil, err)
	return set.Secret
}

// person lets somebody of the provider in, or a partner; the password.
func (h *house) person(name, role string) string {
	h.t.Helper()
	set, err := h.admin.PutPerson(h.t.Context(), name, wire.PutPerson{Role: role, Generate: true})
	h.must(nil, err)
	return set.Secret
}

// browser is somebody's, with cookies of his own and no scripts.
type browser struct {
	t    *testing.T
	web  *http.Client
	jar  *cookiejar.Jar
	at   *url.URL
	code int
	text string   // of the page
	went []string // all addresses that it has been at, and all pages
}

func (h *house) browser() *browser {
	jar, _ := cookiejar.New(nil) // never fails
	tr := &http.Transport{DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		if strings.HasPrefix(address, "mail.provider.example:") {
			address = h.at
		}
		return host.System().Net.Dial(ctx, network, netip.Addr{}, address)
	}}
	h.t.Cleanup(tr.CloseIdleConnections)
	return &browser{t: h.t, web: &http.Client{Transport: tr, Jar: jar}, jar: jar, at: &url.URL{}}
}

func (b *browser) do(method, path string, form url.Values) *browser {
	b.t.Helper()
	r, err := http.NewRequestWithContext(b.t.Context(), method, site+path, strings.NewReader(form.Encode()))
	if err != nil {
		b.t.Fatal(err)
	}
	if method == http.MethodPost {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		r.Header.Set("Referer", b.at.String())
		r.Header.Set("Origin", site)
	}
	a, err := b.web.Do(r)
	if err != nil {
		b.t.Fatal(err)
	}
	defer a.Body.Close()
	text, err := io.ReadAll(a.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	b.at, b.code, b.text = a.Request.URL, a.StatusCode, string(text)
	b.went = append(b.went, b.at.String()+"\n"+b.text)
	return b
}

func (b *browser) open(path string) *browser { b.t.Helper(); return b.do(http.MethodGet, path, nil) }

// send sends a form: names and values.
func (b *browser) send(path string, fields ...string) *browser {
	b.t.Helper()
	form := url.Values{}
	for i := 0; i+1 < len(fields); i += 2 {
		form.Set(fields[i], fields[i+1])
	}
	return b.do(http.MethodPost, path, form)
}

func (b *browser) logIn(name, password string) *browser {
	b.t.Helper()
	return b.send("/login", "login", name, "password", password)
}

var (
	tag   = regexp.MustCompile(`<[^>]*>`)
	space = regexp.MustCompile(`\s+`)
)

// reads fails unless he is at a path and reads these words there.
func (b *browser) reads(path string, words ...string) *browser {
	b.t.Helper()
	text := space.ReplaceAllString(tag.ReplaceAllString(b.text, ""), " ")
	if b.at.Path != path {
		b.t.Fatalf("he is at %s (%d), not at %s: %s", b.at, b.code, path, text)
	}
	for _, w := range words {
		if !strings.Contains(text, w) {
			b.t.Fatalf("%s does not say %q: %s", b.at, w, text)
		}
	}
	return b
}

// find gives what stands between two texts of the page's source.
func (b *browser) find(before, after string) string {
	b.t.Helper()
	_, rest, ok := strings.Cut(b.text, before)
	got, _, end := strings.Cut(rest, after)
	if !ok || !end {
		b.t.Fatalf("%s has no %q: %s", b.at, before, b.text)
	}
	return got
}

// secrets are the values of his cookies.
func (b *browser) secrets() (out []string) {
	u, _ := url.Parse(site)
	for _, c := range b.jar.Cookies(u) {
		if c.Name != "bsmtpd-note" && c.Name != "bsmtpd-lang" {
			out = append(out, c.Value)
		}
	}
	return out
}
