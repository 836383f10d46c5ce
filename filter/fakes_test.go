package filter_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"time"

	"bsmtpd/host"
)

// fakeDNS is an in-memory host.DNS. Names without records do not exist, and names that contain "panic" cause one.
type fakeDNS struct {
	mu      sync.Mutex
	txt     map[string]string
	a       map[string]netip.Addr
	mx      map[string]string
	ptr     map[netip.Addr]string
	hangs   bool
	hangOn  string // queries for names that contain this string hang
	queries int
}

var _ host.DNS = (*fakeDNS)(nil)

func (d *fakeDNS) update(change func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	change()
}

func lookup[K comparable, T any](ctx context.Context, d *fakeDNS, records map[K]T, name K) (out T, err error) {
	d.mu.Lock()
	d.queries++
	hangs := d.hangs || d.hangOn != "" && strings.Contains(fmt.Sprint(name), d.hangOn)
	if strings.Contains(fmt.Sprint(name), "panic") {
		d.mu.Unlock()
		panic("a bug in the way of " + fmt.Sprint(name))
	}
	out, ok := records[name]
	d.mu.Unlock()
	if hangs {
		<-ctx.Done()
		return out, ctx.Err()
	}
	if !ok {
		return out, host.NotFoundError(fmt.Sprint(name), host.ErrNoName)
	}
	return out, nil
}

func canonicalName(s string) string { return strings.ToLower(strings.TrimSuffix(s, ".")) }

func (d *fakeDNS) TXT(ctx context.Context, name string) ([]string, error) {
	t, err := lookup(ctx, d, d.txt, canonicalName(name))
	if err != nil {
		return nil, err
	}
	return []string{t}, nil
}

func (d *fakeDNS) Addrs(ctx context.Context, name string) ([]netip.Addr, bool, error) {
	a, err := lookup(ctx, d, d.a, canonicalName(name))
	if err != nil {
		return nil, false, err
	}
	return []netip.Addr{a}, false, nil
}

func (d *fakeDNS) PTR(ctx context.Context, a netip.Addr) ([]string, error) {
	name, err := lookup(ctx, d, d.ptr, a)
	if err != nil {
		return nil, err
	}
	return []string{name}, nil
}

func (d *fakeDNS) MX(ctx context.Context, name string) ([]*net.MX, bool, error) {
	mx, err := lookup(ctx, d, d.mx, canonicalName(name))
	if err != nil {
		return nil, false, err
	}
	return []*net.MX{{Host: mx}}, false, nil
}

// fakeNet is an in-memory network with scripted servers and arbitrary client addresses.
type fakeNet struct {
	host.Net
	clients chan net.Conn
	done    chan struct{}
	wg      sync.WaitGroup

	mu      sync.Mutex
	servers map[string]func(net.Conn)
	conns   []net.Conn
}

func newFakeNet() *fakeNet {
	return &fakeNet{clients: make(chan net.Conn), done: make(chan struct{}), servers: map[string]func(net.Conn){}}
}

func (n *fakeNet) Listen(string, string) (net.Listener, error) { return &fakeListener{n: n}, nil }

type fakeListener struct {
	n    *fakeNet
	once sync.Once
}

func (l *fakeListener) Addr() net.Addr { return &net.TCPAddr{} }
func (l *fakeListener) Close() error   { l.once.Do(func() { close(l.n.done) }); return nil }
func (l *fakeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.n.clients:
		return c, nil
	case <-l.n.done:
		return nil, net.ErrClosed
	}
}

type connWithAddr struct {
	net.Conn
	addr netip.Addr
}

func (a connWithAddr) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(a.addr, 40000))
}

func (n *fakeNet) connect(from string) net.Conn {
	clientEnd, serverEnd := net.Pipe()
	n.clients <- connWithAddr{serverEnd, netip.MustParseAddr(from)}
	return clientEnd
}

// handle sets the server for an address. If f is nil, connections are refused.
func (n *fakeNet) handle(address string, f func(net.Conn)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.servers[address] = f
}

func (n *fakeNet) Dial(_ context.Context, _ string, _ netip.Addr, address string) (net.Conn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f := n.servers[address]
	if f == nil {
		return nil, errors.New("connection refused")
	}
	clientEnd, serverEnd := net.Pipe()
	n.conns = append(n.conns, serverEnd)
	n.wg.Go(func() {
		defer serverEnd.Close()
		f(serverEnd)
	})
	return clientEnd, nil
}

func (n *fakeNet) close() {
	n.mu.Lock()
	for _, c := range n.conns {
		c.Close()
	}
	n.mu.Unlock()
	n.wg.Wait()
}

// customerServer is a fake customer SMTP server that accepts only the given users.
type customerServer struct {
	mu          sync.Mutex
	users       map[string]bool
	rcptCount   int
	delay       time.Duration
	rejectReply string
}

func (s *customerServer) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

func (s *customerServer) serve(c net.Conn) {
	fmt.Fprint(c, "220 exch01.jansen.local\r\n")
	for lines := bufio.NewScanner(c); lines.Scan(); {
		verb, rest, _ := strings.Cut(lines.Text(), " ")
		reply := "250 2.0.0 Ok"
		if verb == "RCPT" {
			local, _, _ := strings.Cut(strings.TrimPrefix(rest, "TO:<"), "@")
			s.mu.Lock()
			s.rcptCount++
			if !s.users[local] {
				reply = s.rejectReply
			}
			delay := s.delay
			s.mu.Unlock()
			time.Sleep(delay)
		}
		if _, err := fmt.Fprintf(c, "%s\r\n", reply); err != nil || verb == "QUIT" {
			return
		}
	}
}

// fakeClamd returns a clamd handler that answers each message with the result of verdict.
func fakeClamd(verdict func(msg string) string) func(net.Conn) {
	return func(c net.Conn) {
		r := bufio.NewReader(c)
		if _, err := r.ReadString(0); err != nil {
			return
		}
		var msg strings.Builder
		for {
			var length [4]byte
			if _, err := io.ReadFull(r, length[:]); err != nil {
				return
			}
			n := int64(length[0])<<24 | int64(length[1])<<16 | int64(length[2])<<8 | int64(length[3])
			if n == 0 {
				break
			}
			if _, err := io.CopyN(&msg, r, n); err != nil {
				return
			}
		}
		if v := verdict(msg.String()); v != "" {
			fmt.Fprintf(c, "%s\x00", v)
		}
	}
}
