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

	"bsmtpd/cluster/link"
	"bsmtpd/cluster/pki"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/simtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	cluster   = "00c0ffee00c0ffee"
	raftProto = "bsmtpd-raft/1"
	joinProto = "bsmtpd-join/1"
)

// nodeLine is a line between nodes: see simtest.Line.
var nodeLine = simtest.Line{Latency: 2 * time.Millisecond, Window: 4 << 20}

// world is a cluster's nodes on a network: a made-up one, or loopback.
type world struct {
	t   testing.TB
	net *simtest.Net // nil: loopback
	ca  *pki.Authority

	mu      sync.Mutex // guards what follows
	book    map[string]string
	revoked map[string]bool
	next    byte
}

// node is one process.
type node struct {
	*link.Link
	w       *world
	name    string
	host    host.Host
	machine *simtest.Machine
	addr    netip.Addr
	words   *strings.Builder // its log
	metrics *metric.Registry

	mu  sync.Mutex // guards id
	id  *pki.Identity
	off time.Duration // how wrong its clock is
}

func bubble(t *testing.T, f func(w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(newWorld(t, simtest.NewNet())) })
}

func newWorld(t testing.TB, n *simtest.Net) *world {
	w := &world{t: t, net: n, book: map[string]string{}, revoked: map[string]bool{}}
	w.ca = w.authority(1)
	return w
}

func chance(name string) *rand.Rand {
	h := fnv.New64a()
	h.Write([]byte(name))
	return rand.New(rand.NewPCG(h.Sum64(), 1))
}

func (w *world) authority(seed byte) *pki.Authority {
	a, err := pki.NewAuthority(rand.NewChaCha8([32]byte{seed}), cluster, time.Now())
	w.must(err)
	return a
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// identity makes a node's certificate.
func (w *world) identity(ca *pki.Authority, name string) *pki.Identity {
	w.t.Helper()
	w.next++
	random := rand.NewChaCha8([32]byte{w.next, 9})
	key, err := pki.NewKey(random)
	w.must(err)
	csr, err := pki.NewRequest(key, cluster, name)
	w.must(err)
	cert, err := ca.Sign(random, csr, name, time.Now())
	w.must(err)
	id, err := pki.NewIdentity(key, cert, ca.Cert)
	w.must(err)
	return id
}

// machine connects a computer to the network.
func (w *world) machine() (host.Host, *simtest.Machine, netip.Addr) {
	w.mu.Lock()
	w.next++
	addr := netip.AddrFrom4([4]byte{10, 0, 0, w.next})
	w.mu.Unlock()
	if w.net == nil {
		return host.System(), nil, netip.MustParseAddr("127.0.0.1")
	}
	m := w.net.Machine(addr)
	w.net.SetLine(addr, nodeLine)
	return host.Host{Net: m, Rand: func(name string) *rand.Rand { return chance(addr.String() + name) }}, m, addr
}

// start runs a node of the cluster, and writes it into the address book.
func (w *world) start(name string, change ...func(*node, *link.Options)) *node {
	w.t.Helper()
	n := &node{w: w, name: name, id: w.identity(w.ca, name)}
	n.host, n.machine, n.addr = w.machine()
	n.run(change...)
	w.write(name, n.Addr().String())
	return n
}

func (w *world) write(name, addr string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.book[name] = addr
}

func (n *node) run(change ...func(*node, *link.Options)) {
	n.w.t.Helper()
	n.words, n.metrics = &strings.Builder{}, metric.New()
	o := link.Options{
		Listen:   netip.AddrPortFrom(n.addr, 0).String(),
		Version:  "test",
		Identity: n.identity,
		Judge: pki.RevokedFunc(func(p pki.Peer) bool {
			n.w.mu.Lock()
			defer n.w.mu.Unlock()
			return n.w.revoked[p.Node] || n.w.revoked[p.Serial]
		}).Judge,
		Address: func(name string) (string, bool) {
			n.w.mu.Lock()
			defer n.w.mu.Unlock()
			a, ok := n.w.book[name]
			return a, ok
		},
		Wall:     func() time.Time { return time.Now().Add(n.off) },
		Calls:    http.HandlerFunc(echo),
		Log:      slog.New(slog.NewTextHandler(&locked{w: n.words}, nil)),
		Registry: n.metrics,
	}
	for _, f := range change {
		f(n, &o)
	}
	var err error
	n.Link, err = link.Open(n.host, o)
	n.w.must(err)
	n.w.t.Cleanup(func() { n.Close() })
}

type locked struct {
	mu sync.Mutex
	w  io.Writer
}

func (l *locked) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(p)
}

func (n *node) identity() *pki.Identity {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.id
}

// echo answers a call with the caller's name and what it sent.
func echo(w http.ResponseWriter, r *http.Request) {
	p, ok := link.PeerOf(r)
	if !ok {
		http.Error(w, "nobody", http.StatusForbidden)
		return
	}
	w.Header().Set("Caller", p.Node)
	w.Header().Set("Serial", p.Serial)
	io.Copy(w, r.Body)
}

// call makes a call and gives the answer.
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

// stream opens a stream to a node and gives both of its ends.
func (n *node) stream(to *node) (mine, theirs net.Conn) {
	n.w.t.Helper()
	mine, err := n.Raft().Dial(raft.ServerAddress(to.name), 0)
	n.w.must(err)
	theirs, err = to.Raft().Accept()
	n.w.must(err)
	return mine, theirs
}

// works says something over a stream in both directions.
func works(a, b net.Conn) error {
	for _, way := range [][2]net.Conn{{a, b}, {b, a}} {
		if _, err := way[0].Write([]byte("hello")); err != nil {
			return err
		}
		buf := make([]byte, 5)
		if _, err := io.ReadFull(way[1], buf); err != nil || string(buf) != "hello" {
			return errors.Join(errors.New("read "+string(buf)), err)
		}
	}
	return nil
}

// isClosed waits for the end of a stream.
func isClosed(c net.Conn) bool {
	c.SetReadDeadline(time.Now().Add(time.Minute))
	_, err := c.Read(make([]byte, 1))
	var timeout net.Error
	return err != nil && !(errors.As(err, &timeout) && timeout.Timeout())
}

// raw is TLS from a stranger's machine, with his own settings. The error is the
// handshake's or that of the first read after it: with TLS 1.3 a client learns of its
// refusal only then.
func (w *world) raw(to *node, conf *tls.Config) (*tls.Conn, error) {
	h, _, _ := w.machine()
	c, err := h.Net.Dial(context.Background(), "tcp", netip.Addr{}, to.Addr().String())
	w.must(err)
	conf.InsecureSkipVerify = true
	tc := tls.Client(c, conf)
	w.t.Cleanup(func() { c.Close() })
	if err := tc.Handshake(); err != nil {
		return tc, err
	}
	return tc, nil
}

func wantReason(t *testing.T, err error, r pki.Reason, words string) {
	t.Helper()
	var refusal *pki.Refusal
	if !errors.As(err, &refusal) || refusal.Reason != r || !strings.Contains(err.Error(), words) {
		t.Errorf("got %v, want a refusal %q with %q", err, r, words)
	}
}

func chanceReader(name string) io.Reader { return host.RandReader(chance(name)) }

// drained is a connection whose Read passes over what comes, to its end.
type drained struct{ net.Conn }

func (d drained) Read(p []byte) (int, error) {
	_, err := io.Copy(io.Discard, d.Conn)
	if err == nil {
		err = io.EOF
	}
	return 0, err
}
