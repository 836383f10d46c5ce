package delivery

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"bsmtpd/host"
)

// memNet is an in-memory network, which lets tests use a fake clock.
type memNet struct {
	mu         sync.Mutex // guards what follows
	listeners  map[string]*memListener
	blackholed map[string]bool // addresses that never answer
	latency    time.Duration   // one way
	up, down   *link           // toward the servers and back; nil for unlimited bandwidth
	dials      []string        // "source > destination"
	lastPort   uint16
	openConns  map[string]int // connections not yet closed by the client, by destination
	peakConns  map[string]int // maximum of openConns, by destination
}

var _ host.Net = (*memNet)(nil)

func newMemNet() *memNet {
	return &memNet{listeners: map[string]*memListener{}, blackholed: map[string]bool{}, openConns: map[string]int{}, peakConns: map[string]int{}, lastPort: 40000}
}

func (n *memNet) Listen(_, address string) (net.Listener, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listeners[address] != nil {
		return nil, fmt.Errorf("%s is in use", address)
	}
	l := &memListener{net: n, addr: address, conns: make(chan net.Conn, 100), closed: make(chan struct{})}
	n.listeners[address] = l
	return l, nil
}

func (n *memNet) ListenPacket(_, _ string) (net.PacketConn, error) {
	return nil, errors.New("no packets here")
}

func (n *memNet) Dial(ctx context.Context, _ string, local netip.Addr, address string) (net.Conn, error) {
	if !local.IsValid() {
		local = netip.MustParseAddr("198.51.100.1")
	}
	n.mu.Lock()
	n.lastPort++
	src := netip.AddrPortFrom(local, n.lastPort)
	n.dials = append(n.dials, local.String()+" > "+address)
	up, down := n.up, n.down
	l, blackholed, latency := n.listeners[address], n.blackholed[address], n.latency
	n.mu.Unlock()
	if blackholed {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if l == nil {
		return nil, connRefusedError(address)
	}
	dest := net.TCPAddrFromAddrPort(netip.MustParseAddrPort(address))
	time.Sleep(2 * latency)
	a, b := newHalfConn(), newHalfConn()
	a.latency, b.latency = latency, latency
	a.link, b.link = down, up
	client := &memConn{r: a, w: b, local: net.TCPAddrFromAddrPort(src), remote: dest}
	server := &memConn{r: b, w: a, local: dest, remote: net.TCPAddrFromAddrPort(src)}
	select {
	case l.conns <- server:
		client.onClose = n.trackConn(address)
		return client, nil
	case <-l.closed:
		return nil, connRefusedError(address)
	}
}

// trackConn counts a connection as open until onClose is called.
func (n *memNet) trackConn(address string) (onClose func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.openConns[address]++
	n.peakConns[address] = max(n.peakConns[address], n.openConns[address])
	return sync.OnceFunc(func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.openConns[address]--
	})
}

// connRefusedError returns the error of a real dial that fails with ECONNREFUSED.
func connRefusedError(address string) error {
	return &net.OpError{Op: "dial", Net: "tcp", Addr: net.TCPAddrFromAddrPort(netip.MustParseAddrPort(address)),
		Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
}

func (n *memNet) blackhole(address string, on bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.blackholed[address] = on
}

func (n *memNet) dialled() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return append([]string(nil), n.dials...)
}

type memListener struct {
	net    *memNet
	addr   string
	conns  chan net.Conn
	once   sync.Once
	closed chan struct{}
}

func (l *memListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *memListener) Close() error {
	l.once.Do(func() {
		close(l.closed)
		l.net.mu.Lock()
		delete(l.net.listeners, l.addr)
		l.net.mu.Unlock()
	})
	return nil
}

func (l *memListener) Addr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(l.addr))
}

// halfConn is one direction of a connection: a bounded buffer.
type halfConn struct {
	mu           sync.Mutex // guards what follows
	buf          bytes.Buffer
	eof          bool // the writer has closed
	readerClosed bool // the reader has closed
	deadline     time.Time
	changed      chan struct{} // closed and replaced at each change
	segments     [][]byte      // a copy of each small write
	latency      time.Duration
	link         *link
	arrivals     []arrival // when the data in buf reaches the reader, in order
}

type arrival struct {
	at time.Time
	n  int
}

const (
	connBufferBytes = 256 << 10
	recvBufferBytes = 64 << 10 // the part of the buffer that is on the receiving side
	segmentBytes    = 1460
)

func newHalfConn() *halfConn { return &halfConn{changed: make(chan struct{})} }

func (h *halfConn) broadcast() {
	close(h.changed)
	h.changed = make(chan struct{})
}

func (h *halfConn) read(p []byte) (int, error) {
	for {
		h.mu.Lock()
		changed, deadline := h.changed, h.deadline
		switch {
		case h.readerClosed:
			h.mu.Unlock()
			return 0, net.ErrClosed
		case h.buf.Len() > 0:
			if wait := time.Until(h.arrivals[0].at); wait > 0 {
				h.mu.Unlock()
				time.Sleep(wait)
				continue
			}
			n, _ := h.buf.Read(p[:min(len(p), h.arrivals[0].n)])
			if h.arrivals[0].n -= n; h.arrivals[0].n == 0 {
				h.arrivals = h.arrivals[1:]
			}
			h.broadcast()
			h.mu.Unlock()
			return n, nil
		case h.eof:
			h.mu.Unlock()
			return 0, io.EOF
		}
		h.mu.Unlock()
		var expired <-chan time.Time
		if !deadline.IsZero() {
			t := time.NewTimer(time.Until(deadline))
			defer t.Stop()
			expired = t.C
		}
		select {
		case <-changed:
		case <-expired:
			return 0, os.ErrDeadlineExceeded
		}
	}
}

func (h *halfConn) write(p []byte) (int, error) {
	total := 0
	h.mu.Lock()
	if len(p) < 16<<10 {
		h.segments = append(h.segments, append([]byte(nil), p...))
	}
	h.mu.Unlock()
	for len(p) > 0 {
		h.mu.Lock()
		changed := h.changed
		switch {
		case h.readerClosed || h.eof:
			h.mu.Unlock()
			return total, io.ErrClosedPipe
		case h.buf.Len() < connBufferBytes:
			n, at := min(len(p), connBufferBytes-h.buf.Len()), time.Now()
			if h.link != nil {
				n = min(n, segmentBytes)
				at = h.link.transmit(n)
			}
			h.buf.Write(p[:n])
			h.arrivals = append(h.arrivals, arrival{at.Add(h.latency), n})
			p, total = p[n:], total+n
			h.broadcast()
			h.mu.Unlock()
			continue
		}
		h.mu.Unlock()
		<-changed
	}
	return total, nil
}

func (h *halfConn) update(f func()) {
	h.mu.Lock()
	f()
	h.broadcast()
	h.mu.Unlock()
}

// dropInFlight discards the data that has not reached the receive buffer. The caller must hold h.mu.
func (h *halfConn) dropInFlight() {
	left := 0
	for i, a := range h.arrivals {
		if time.Until(a.at) > 0 || left+a.n > recvBufferBytes {
			h.arrivals = h.arrivals[:i]
			break
		}
		left += a.n
	}
	h.buf.Truncate(left)
}

type memConn struct {
	r, w          *halfConn
	local, remote net.Addr
	onClose       func()      // may be nil
	resetOnClose  atomic.Bool // see SetLinger
}

// SetLinger makes Close discard unsent data. host.Abort calls it.
func (c *memConn) SetLinger(int) error {
	c.resetOnClose.Store(true)
	return nil
}

func (c *memConn) Read(p []byte) (int, error)  { return c.r.read(p) }
func (c *memConn) Write(p []byte) (int, error) { return c.w.write(p) }
func (c *memConn) Close() error {
	c.w.update(func() {
		if !c.w.eof && c.resetOnClose.Load() {
			c.w.dropInFlight()
		}
		c.w.eof = true
	})
	c.r.update(func() { c.r.readerClosed = true })
	if c.onClose != nil {
		c.onClose()
	}
	return nil
}

// Unacked returns the number of written bytes that the peer has not read. host.Unacked calls it.
func (c *memConn) Unacked() int {
	c.w.mu.Lock()
	defer c.w.mu.Unlock()
	return c.w.buf.Len()
}

func (c *memConn) LocalAddr() net.Addr  { return c.local }
func (c *memConn) RemoteAddr() net.Addr { return c.remote }
func (c *memConn) SetDeadline(t time.Time) error {
	c.r.update(func() { c.r.deadline = t })
	return nil
}
func (c *memConn) SetReadDeadline(t time.Time) error { return c.SetDeadline(t) }
func (c *memConn) SetWriteDeadline(time.Time) error  { return nil }
