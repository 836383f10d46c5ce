package api

import (
	"context"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/directory"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/simtest/simnet"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/history"
	"bsmtpd/test/fasthash"
	"bsmtpd/test/tempdir"
)

// fixture is an API server with a real state store and a fake node that applies commands immediately.
type fixture struct {
	t      testing.TB
	server *Server
	admin  *client.Client // a client of the admin socket's handler
	tcp    *httptest.Server
	raw    *http.Client // a plain HTTP client on apiNet
	apiNet host.Net     // the network that the API is served on

	messageReads atomic.Int64 // see messageCounter

	mu            sync.Mutex // guards the fields below
	store         *kv.Store
	lastID        uint64
	commandOffset time.Duration // added to the time of commands only
	clockOffset   time.Duration // added to both Now and the time of commands
	commandErr    error         // if set, every command fails with it
	busy          map[mail.ID]bool
	limits        directory.Limits
	notReady      []string
	diskFull      bool
	admitErr      error // returned by Deps.Admit
	sources       []netip.Addr

	links     []string // login links that would have been mailed
	noticeErr error    // returned by CheckLoginLinks

	filter fakeFilter
	votes  fakeVotes
	remote body.Remote // may be nil

	net *fakeNetwork

	forwarded  []history.Forward // forwards of mail released from quarantine
	released   history.Arrival   // of the last such release
	auditErr   error             // the result of auditing a password export
	hasOldNode bool              // simulates a node at an older protocol version
}

var _ Node = (*fixture)(nil)

// resetNode gives the fake node an empty store, and resets the state of the other fakes.
func (fx *fixture) resetNode(t testing.TB) {
	t.Helper()
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 4 << 20, MemTableBytes: 4 << 20})
	if err != nil {
		t.Fatal(err)
	}
	*fx = fixture{
		t: t, server: fx.server, admin: fx.admin, tcp: fx.tcp, raw: fx.raw, apiNet: fx.apiNet, net: fx.net,
		store: store, limits: directory.Limits{Quota: 20 << 20, QuotaFiltered: 1 << 30}, busy: map[mail.ID]bool{},
	}
	*fx.net = fakeNetwork{mx: map[string][]*net.MX{}, addrs: map[string][]netip.Addr{}, banners: map[string]string{}}
}

func newFixture(t testing.TB) *fixture {
	t.Helper()
	return newFixtureOn(t, host.System().Net)
}

// newSimulatedFixture returns a fixture that also works in a synctest bubble. Its servers are on an in-memory
// network without latency.
func newSimulatedFixture(t testing.TB) *fixture {
	t.Helper()
	network, loopback := simnet.New(), netip.MustParseAddr("127.0.0.1")
	network.SetLink(loopback, simnet.Link{})
	return newFixtureOn(t, network.AddMachine(loopback))
}

// serveHTTP starts an HTTP server on a loopback address of network.
func serveHTTP(t testing.TB, network host.Net, h http.Handler) *httptest.Server {
	t.Helper()
	l, err := network.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &httptest.Server{Listener: l, Config: &http.Server{Handler: h}}
	s.Start()
	return s
}

// newFixtureOn returns a fixture whose servers listen on network.
func newFixtureOn(t testing.TB, network host.Net) *fixture {
	t.Helper()
	fx := &fixture{apiNet: network, net: &fakeNetwork{}}
	fx.resetNode(t)
	sys := host.System()
	fx.server = New(testConfig(), Deps{
		Node: fx, Mirror: fakeMirror{fx}, LDAP: fakeLDAP{fx}, Orders: fakeOrders{fx}, Registrar: fakeRegistrar{fx}, Hasher: fastHasher{}, Users: fx, Auth: fakeAuthenticator{fx}, Port25: fakePort25{fx}, Events: fakeEvents{fx}, Filter: &fx.filter, Log: slog.New(slog.DiscardHandler), MailLog: metric.NewMailLog(slog.New(slog.DiscardHandler)), Metrics: metric.New(),
		Votes:    &fx.votes,
		Resolver: rcptChecks{fx}, Verifier: rcptChecks{fx},
		Host:    host.Host{Net: fx.net, DNS: fx.net, FS: sys.FS, Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }},
		DataDir: tempdir.Short(t), Name: "n1", Version: "test", Hostname: "mx1.provider.example",
		PushSourceIPs: func() []netip.Addr { return fx.sources }, NotReady: func() []string { return fx.notReady }, Admit: func() error { return fx.admitErr },
		IsDiskFull:          func() bool { return fx.diskFull },
		AuditPasswordExport: func(context.Context, string) error { return fx.auditErr },
	})
	socket := serveHTTP(t, network, fx.server.admin)
	fx.tcp = serveHTTP(t, network, fx.server.tcp)
	var err error
	if fx.admin, err = client.URL(network, socket.URL, ""); err != nil {
		t.Fatal(err)
	}
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		return fx.apiNet.Dial(ctx, network, netip.Addr{}, address)
	}
	fx.raw = &http.Client{Transport: &http.Transport{DialContext: dial}}
	t.Cleanup(func() {
		fx.raw.CloseIdleConnections()
		fx.admin.Close()
		socket.Close()
		fx.tcp.Close()
		fx.server.resources.overview.Close()
		fx.store.Close()
	})
	return fx
}

// fastHasher hashes passwords with cheap parameters.
type fastHasher struct{}

func (fastHasher) GenerateSecret() string { return nextSecret() }

func (fastHasher) HashPassword(_ context.Context, password string, _, _ bool) (pwhash.Hash, error) {
	return fasthash.New(password)
}

func testConfig() Config {
	return Config{MaxConnections: 64, MaxImport: 8 << 20, ReadTimeout: time.Minute, WriteTimeout: time.Minute, ProbeTimeout: time.Minute,
		Mailboxes: MailboxAllowance{Max: 5, Space: 100 << 20}}
}

func (fx *fixture) ctx() context.Context { return fx.t.Context() }

// addAccount adds an account with a domain "<login>.example" and a fixed address.
func (fx *fixture) addAccount(login string, address ...string) {
	fx.t.Helper()
	if _, err := fx.admin.AddAccount(fx.ctx(), wire.Account{Login: mail.Login(login), Addresses: address}); err != nil {
		fx.t.Fatal(err)
	}
	if _, err := fx.admin.AddDomain(fx.ctx(), wire.Domain{Name: mail.Domain(login + ".example"), Login: mail.Login(login)}); err != nil {
		fx.t.Fatal(err)
	}
}

// enqueue queues a message with the given size and age, and returns its ID.
func (fx *fixture) enqueue(queue, from, to string, size int, age time.Duration) string {
	fx.t.Helper()
	fx.commandOffset = -age
	defer func() { fx.commandOffset = 0 }()
	return fx.enqueueMessage(queue, from, to, "Subject: test\r\n\r\n"+strings.Repeat("x", max(0, size-17)))
}

// enqueueBody queues text as a message from anna@example.net, and returns its ID.
func (fx *fixture) enqueueBody(queue, text string) string {
	fx.t.Helper()
	return fx.enqueueMessage(queue, "anna@example.net", "x@y.example", text)
}

func (fx *fixture) enqueueMessage(queue, from, to, text string) string {
	fx.t.Helper()
	var out spool.EnqueueResult
	if err := fx.apply(func(txn *spool.Txn) (err error) {
		out, err = txn.EnqueueFiltered(asFiltered(spool.Enqueue{Envelope: mail.Envelope{From: mail.Address(from)}, Size: int64(len(text)),
			Targets: []spool.Target{{Queue: spool.QueueName(queue), To: []mail.Recipient{{Address: mail.Address(to)}}}}}), []byte(text))
		return err
	}); err != nil {
		fx.t.Fatal(err)
	}
	if out.ID == 0 {
		fx.t.Fatalf("mail was refused: %+v", out)
	}
	return out.ID.String()
}

// asFiltered wraps m as a filtered message whose quarantined copies expire after a year.
func asFiltered(m spool.Enqueue) spool.EnqueueFiltered {
	a := spool.EnqueueFiltered{Enqueue: m}
	for range m.Targets {
		a.Copies = append(a.Copies, spool.Copy{Expires: mail.At(time.Now().AddDate(1, 0, 0)), QuarantineLimit: 1 << 30})
	}
	return a
}

// failAttempt records a delivery attempt that failed with reason, the given time ago.
func (fx *fixture) failAttempt(queue, reason string, ago time.Duration) {
	fx.t.Helper()
	fx.commandOffset = -ago
	defer func() { fx.commandOffset = 0 }()
	q := spool.QueueName(queue)
	if err := fx.apply(func(txn *spool.Txn) error {
		if _, err := (spool.Claim{Queue: q, Node: "n1", Session: 7, Until: txn.Now.Add(time.Minute), Cause: spool.CauseTimer}).Apply(txn); err != nil {
			return err
		}
		_, err := spool.Finish{Queue: q, Session: 7, Outcome: spool.OutcomeFailed, Began: txn.Now, Reason: reason, Remote: "192.0.2.10:25", Cause: spool.CauseTimer}.Apply(txn)
		return err
	}); err != nil {
		fx.t.Fatal(err)
	}
}

// collect returns all values of seq, and fails the test on an error.
func collect[T any](t testing.TB, seq func(func(T, error) bool)) []T {
	t.Helper()
	var out []T
	for v, err := range seq {
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, v)
	}
	return out
}

func wantKind(t testing.TB, err error, kind mail.Kind, word string) {
	t.Helper()
	if err == nil || mail.KindOf(err) != kind || !strings.Contains(err.Error(), word) {
		t.Fatalf("got %v (%v), want %v with %q", err, mail.KindOf(err), kind, word)
	}
}

// rawRequest sends an HTTP request without the API client, and returns the status and body.
func (fx *fixture) rawRequest(url, method, path, body string, header ...string) (int, string) {
	fx.t.Helper()
	req, err := http.NewRequestWithContext(fx.ctx(), method, url+path, strings.NewReader(body))
	if err != nil {
		fx.t.Fatal(err)
	}
	for i := 0; i+1 < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	resp, err := fx.raw.Do(req)
	if err != nil {
		fx.t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		fx.t.Fatal(err)
	}
	return resp.StatusCode, string(b)
}

// serveRequest calls a handler directly, and returns the status and body.
func serveRequest(h http.Handler, method, path, body string) (int, string) {
	rec := httptest.NewRecorder()
	h.ServeHTTP(rec, httptest.NewRequest(method, path, strings.NewReader(body)))
	return rec.Code, rec.Body.String()
}

// openAPICache holds the result of openAPIJSON.
var openAPICache struct {
	once sync.Once
	text string
}

// openAPIJSON returns the OpenAPI document. It is slow to generate, so all tests share one copy.
func openAPIJSON(t testing.TB) string {
	openAPICache.once.Do(func() {
		_, openAPICache.text = newFixture(t).rawAdmin("GET", wire.Prefix+"/openapi.json", "")
	})
	return openAPICache.text
}

// setDeps changes the server's dependencies and resets the handlers' in-memory state. No request may be running.
func (fx *fixture) setDeps(change func(*Deps)) {
	change(&fx.server.deps)
	fx.resetHandlers()
}

// resetHandlers rebuilds the handlers in place, without their caches and rate limits.
func (fx *fixture) resetHandlers() {
	fx.server.resources.overview.Close()
	fx.server.connectResources()
}
