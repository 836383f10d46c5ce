package link_test

import (
	"context"
	"crypto/tls"
	"errors"
	"hash/fnv"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/goleak"

	"bsmtpd/cluster/members/link"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/simtest/simnet"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	cluster   = "00c0ffee00c0ffee"
	raftProto = "bsmtpd-raft/1"
	joinProto = "bsmtpd-join/1"
)

// nodeLink is the simulated network link of each node; see simnet.Link.
var nodeLink = simnet.Link{Latency: 2 * time.Millisecond, Window: 4 << 20}

// fixture is a set of nodes on a simulated network or on loopback.
type fixture struct {
	t   testing.TB
	net *simnet.Net // nil for loopback
	ca  *pki.Authority

	mu        sync.Mutex // guards the fields below
	addresses map[string]string
	revoked   map[string]bool
	next      byte
}

// node is one process with a Link.
type node struct {
	*link.Link
	f       *fixture
	name    string
	host    host.Host
	machine *simnet.Machine
	addr    netip.Addr
	log     *strings.Builder // captured log output
	metrics *metric.Registry

	mu        sync.Mutex // guards id
	id        *pki.Identity
	clockSkew time.Duration // offset of its wall clock
}

func withFixture(t *testing.T, test func(f *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(newFixture(t, simnet.New())) })
}

func newFixture(t testing.TB, n *simnet.Net) *fixture {
	f := &fixture{t: t, net: n, addresses: map[string]string{}, revoked: map[string]bool{}}
	f.ca = f.newCA(1)
	return f
}

func newRNG(name string) *rand.Rand {
	h := fnv.New64a()
	h.Write([]byte(name))
	return rand.New(rand.NewPCG(h.Sum64(), 1))
}

func (f *fixture) newCA(seed byte) *pki.Authority {
	a, err := pki.NewAuthority(rand.NewChaCha8([32]byte{seed}), cluster, time.Now())
	f.must(err)
	return a
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// newIdentity creates a key and certificate for a node.
func (f *fixture) newIdentity(ca *pki.Authority, name string) *pki.Identity {
	f.t.Helper()
	f.next++
	random := rand.NewChaCha8([32]byte{f.next, 9})
	key, err := pki.NewKey(random)
	f.must(err)
	csr, err := pki.NewCSR(key, cluster, name)
	f.must(err)
	cert, err := ca.Sign(random, csr, name, time.Now())
	f.must(err)
	id, err := pki.NewIdentity(key, cert, ca.Cert)
	f.must(err)
	return id
}

// newMachine adds a host to the network.
func (f *fixture) newMachine() (host.Host, *simnet.Machine, netip.Addr) {
	f.mu.Lock()
	f.next++
	addr := netip.AddrFrom4([4]byte{10, 0, 0, f.next})
	f.mu.Unlock()
	if f.net == nil {
		return host.System(), nil, netip.MustParseAddr("127.0.0.1")
	}
	m := f.net.AddMachine(addr)
	f.net.SetLink(addr, nodeLink)
	return host.Host{Net: m, Rand: func(name string) *rand.Rand { return newRNG(addr.String() + name) }}, m, addr
}

// start starts a node and registers its address.
func (f *fixture) start(name string, change ...func(*node, *link.Options)) *node {
	f.t.Helper()
	n := &node{f: f, name: name, id: f.newIdentity(f.ca, name)}
	n.host, n.machine, n.addr = f.newMachine()
	n.run(change...)
	f.setAddress(name, n.Addr().String())
	return n
}

func (f *fixture) setAddress(name, addr string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.addresses[name] = addr
}

func (n *node) run(change ...func(*node, *link.Options)) {
	n.f.t.Helper()
	n.log, n.metrics = &strings.Builder{}, metric.New()
	o := link.Options{
		Listen:   netip.AddrPortFrom(n.addr, 0).String(),
		Version:  "test",
		Identity: n.identity,
		Authorize: pki.RevokedFunc(func(p pki.Peer) bool {
			n.f.mu.Lock()
			defer n.f.mu.Unlock()
			return n.f.revoked[p.Node] || n.f.revoked[p.Serial]
		}).Authorize,
		Address: func(name string) (string, bool) {
			n.f.mu.Lock()
			defer n.f.mu.Unlock()
			a, ok := n.f.addresses[name]
			return a, ok
		},
		Wall:       func() time.Time { return time.Now().Add(n.clockSkew) },
		RPCHandler: http.HandlerFunc(echo),
		Log:        slog.New(slog.NewTextHandler(&lockedWriter{w: n.log}, nil)),
		Registry:   n.metrics,
	}
	for _, apply := range change {
		apply(n, &o)
	}
	var err error
	n.Link, err = link.Open(n.host, o)
	n.f.must(err)
	n.f.t.Cleanup(func() { n.Close() })
}

type lockedWriter struct {
	mu sync.Mutex
	w  io.Writer
}

func (l *lockedWriter) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(p)
}

func (n *node) identity() *pki.Identity {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.id
}

// echo responds to an RPC with the caller's name and the request body.
func echo(rw http.ResponseWriter, r *http.Request) {
	p, ok := link.PeerOf(r)
	if !ok {
		http.Error(rw, "nobody", http.StatusForbidden)
		return
	}
	rw.Header().Set("Caller", p.Node)
	rw.Header().Set("Serial", p.Serial)
	io.Copy(rw, r.Body)
}

// call sends an echo RPC and returns the response.
func (n *node) call(to, body string) (answer, caller string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, "POST", "https://"+to+"/echo", strings.NewReader(body))
	if err != nil {
		return "", "", err
	}
	resp, err := n.Client().Do(r)
	if err != nil {
		return "", "", err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	return string(b), resp.Header.Get("Caller"), err
}

// openStream opens a Raft stream to a node and returns both ends.
func (n *node) openStream(to *node) (local, remote net.Conn) {
	n.f.t.Helper()
	local, err := n.Raft().Dial(raft.ServerAddress(to.name), 0)
	n.f.must(err)
	remote, err = to.Raft().Accept()
	n.f.must(err)
	return local, remote
}

// checkRoundTrip sends data over a stream in both directions.
func checkRoundTrip(a, b net.Conn) error {
	for _, pair := range [][2]net.Conn{{a, b}, {b, a}} {
		if _, err := pair[0].Write([]byte("hello")); err != nil {
			return err
		}
		buf := make([]byte, 5)
		if _, err := io.ReadFull(pair[1], buf); err != nil || string(buf) != "hello" {
			return errors.Join(errors.New("read "+string(buf)), err)
		}
	}
	return nil
}

// isClosed reports whether a stream is closed within a minute.
func isClosed(c net.Conn) bool {
	c.SetReadDeadline(time.Now().Add(time.Minute))
	_, err := c.Read(make([]byte, 1))
	var timeout net.Error
	return err != nil && !(errors.As(err, &timeout) && timeout.Timeout())
}

// dialTLS connects from a new machine with the given TLS configuration, and returns the handshake error. With TLS
// 1.3, the rejection of a client certificate appears only at the first read.
func (f *fixture) dialTLS(to *node, conf *tls.Config) (*tls.Conn, error) {
	h, _, _ := f.newMachine()
	c, err := h.Net.Dial(context.Background(), "tcp", netip.Addr{}, to.Addr().String())
	f.must(err)
	conf.InsecureSkipVerify = true
	tc := tls.Client(c, conf)
	f.t.Cleanup(func() { c.Close() })
	if err := tc.Handshake(); err != nil {
		return tc, err
	}
	return tc, nil
}

func wantReason(t *testing.T, err error, r pki.Reason, wantText string) {
	t.Helper()
	var refusal *pki.AuthError
	if !errors.As(err, &refusal) || refusal.Reason != r || !strings.Contains(err.Error(), wantText) {
		t.Errorf("got %v, want a refusal %q with %q", err, r, wantText)
	}
}

func randReader(name string) io.Reader { return host.RandReader(newRNG(name)) }

// drainingConn is a connection whose Read discards all data until the connection ends.
type drainingConn struct{ net.Conn }

func (d drainingConn) Read(p []byte) (int, error) {
	_, err := io.Copy(io.Discard, d.Conn)
	if err == nil {
		err = io.EOF
	}
	return 0, err
}
