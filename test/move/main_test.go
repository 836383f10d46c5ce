package move

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

func TestMain(m *testing.M) { harness.Main(m.Run) }

const (
	login    = "jansen"
	password = "a password that moves"
)

// fixture is two clusters. The source has the account jansen, whose server is offline, and reaches the destination's
// API through a proxy.
type fixture struct {
	t                   *testing.T
	source, destination *harness.Server
	proxy               *proxy
	route               string    // address of the customer's server
	outbound            *mailSink // smarthost of both clusters, which would receive bounces
}

func newFixture(t *testing.T) *fixture {
	fx := newStoppedFixture(t)
	fx.source.Launch()
	fx.destination.Start()
	fx.source.Start()
	fx.connect()
	return fx
}

// newStoppedFixture returns a fixture whose servers must be started before connect is called.
func newStoppedFixture(t *testing.T) *fixture {
	tier.Integration(t)
	t.Parallel()
	fx := &fixture{t: t, route: harness.FreeAddr(t, "127.0.0.1"), outbound: newMailSink(t, harness.FreeAddr(t, "127.0.0.1"))}
	fx.source, fx.destination = fx.newServer("mx1"), fx.newServer("mx2")
	return fx
}

func (fx *fixture) connect() {
	fx.proxy = newProxy(fx.t, fx.destination.Addr("api.address"))
	fx.addCustomer()
}

func (fx *fixture) addCustomer() {
	fx.source.AddAccount(wire.Account{Login: login, Route: fx.route + "/none", Quota: 1 << 30})
	if err := fx.source.TryInput(password+"\n", "account", "password", login, "--stdin").Err(); err != nil {
		fx.t.Fatal(err)
	}
}

// newServer returns a server that keeps its addresses when it restarts.
func (fx *fixture) newServer(name string) *harness.Server {
	addr := func() []string { return []string{harness.FreeAddr(fx.t, "127.0.0.1")} }
	s := harness.NewServer(fx.t, harness.Isolated().With(harness.Settings{
		"node.name": name, "node.hostname": name + ".provider.example", "node.provider_domains": []string{"provider.example"},
		"smtpd.listen": addr(), "api.address": addr()[0], "mailbox.pop3.listen": addr(), "mailbox.imap.listen": addr(),
		"delivery.smarthost": fx.outbound.addr,
	}))
	s.ExpectFaults = true
	return s
}

func tokenFile(s *harness.Server) string { return filepath.Join(s.Data, "api-token") }

// moveArgs returns the command line that moves the account through the proxy.
func (fx *fixture) moveArgs(extra ...string) []string {
	return append([]string{"account", "move", login, "--to", fx.proxy.URL, "--to-token-file", tokenFile(fx.destination)}, extra...)
}

// waitForMove waits until a server's move satisfies ok, and returns it.
func waitForMove(t *testing.T, s *harness.Server, what string, ok func(wire.Move) bool) (m wire.Move) {
	t.Helper()
	harness.Until(t, what, func() bool {
		var err error
		m, err = s.API.Move(t.Context(), login)
		return err == nil && ok(m)
	})
	return m
}

func expectOutcome(t *testing.T, s *harness.Server, phase string) {
	t.Helper()
	if m := waitForMove(t, s, "the move has ended at "+s.Name(), func(m wire.Move) bool { return !m.IsRunning() }); m.Phase != phase {
		t.Fatalf("%s has %+v, want the phase %s", s.Name(), m, phase)
	}
}

func expectText(t *testing.T, text string, parts ...string) {
	t.Helper()
	text = strings.Join(strings.Fields(text), " ")
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing from: %s", part, text)
		}
	}
}

func expectFailure(t *testing.T, r harness.Result, parts ...string) {
	t.Helper()
	if r.Code == 0 {
		t.Fatalf("the command succeeded: %s", r.Output())
	}
	expectText(t, r.Stderr, parts...)
}

func lastJSON[T any](t *testing.T, output string) (v T) {
	t.Helper()
	lines := strings.Split(strings.TrimSpace(output), "\n")
	if err := json.Unmarshal([]byte(lines[len(lines)-1]), &v); err != nil {
		t.Fatal(err)
	}
	return v
}

// point is a moment in the protocol between the clusters.
type point struct {
	step  string
	reply bool // the destination has replied; otherwise it has not seen the request yet
}

// proxy passes requests to the destination's API, and lets a test intervene at any point.
type proxy struct {
	*httptest.Server

	mu     sync.Mutex // guards the fields below
	target string
	token  string  // of the latest request
	breaks []point // where the connection is dropped
	pause  point
	paused chan func(drop bool)
}

func newProxy(t *testing.T, target string) *proxy {
	p := &proxy{target: target, paused: make(chan func(bool), 1)}
	transport := &http.Transport{DisableKeepAlives: true}
	p.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		step := path.Base(r.URL.Path)
		p.change(func() { p.token = strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ") })
		request, err := io.ReadAll(r.Body)
		abortIf(err != nil || p.reach(t, point{step, false}))
		out := r.Clone(t.Context())
		p.change(func() { out.URL.Host = p.target })
		out.RequestURI, out.URL.Scheme, out.Body = "", "http", io.NopCloser(bytes.NewReader(request))
		resp, err := transport.RoundTrip(out)
		abortIf(err != nil)
		defer resp.Body.Close()
		reply, err := io.ReadAll(resp.Body)
		abortIf(err != nil || p.reach(t, point{step, true}))
		w.WriteHeader(resp.StatusCode)
		w.Write(reply)
	}))
	t.Cleanup(p.Close)
	return p
}

func abortIf(condition bool) {
	if condition {
		panic(http.ErrAbortHandler)
	}
}

// reach blocks while the proxy is paused at a point, and reports whether to drop the connection.
func (p *proxy) reach(t *testing.T, at point) (drop bool) {
	var pause bool
	p.change(func() {
		if drop, pause = slices.Contains(p.breaks, at), p.pause == at; pause {
			p.pause = point{}
		}
	})
	if pause {
		resumed := make(chan bool, 1)
		p.paused <- func(drop bool) { resumed <- drop }
		select {
		case drop = <-resumed:
		case <-t.Context().Done():
		}
	}
	return drop
}

func (p *proxy) change(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

// breakAt makes the proxy drop every connection at the given points, and at no others.
func (p *proxy) breakAt(points ...point) { p.change(func() { p.breaks = points }) }

// moveUntil starts the move, and holds it when it first reaches a point.
func (fx *fixture) moveUntil(at point) (resume func(drop bool)) {
	fx.t.Helper()
	fx.proxy.change(func() { fx.proxy.pause = at })
	fx.source.CLI(fx.moveArgs("--detach")...)
	harness.Until(fx.t, "the move reaches the step "+at.step, func() bool { return len(fx.proxy.paused) > 0 })
	return <-fx.proxy.paused
}
