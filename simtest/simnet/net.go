// Package simnet provides an in-memory network with faults, for tests that run in simulated time.
package simnet

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"bsmtpd/host"
)

// Net is a simulated network with TCP, UDP and Unix sockets. Its links can be slow, drop traffic in one or both
// directions, or refuse connections. It starts no goroutines and works in a synctest bubble.
//
// An address that belongs to no machine behaves as if it were unrouted: it never responds.
type Net struct {
	onWrite atomic.Pointer[func(Direction)] // see OnWrite

	mu          sync.Mutex // guards the fields below; never held while blocking
	changed     chan struct{}
	owners      map[netip.Addr]*Machine
	listeners   map[string]*listener // by network and address
	sockets     map[netip.AddrPort]*packetConn
	conns       map[*conn]struct{} // open connection ends
	links       map[netip.Addr]Link
	pairLinks   map[Direction]Link // set by SetLinkBetween, for both directions
	losses      map[Direction]Loss
	blackholed  map[netip.Addr]bool
	refusing    map[netip.Addr]bool
	firewalled  map[netip.AddrPort]bool
	blocked     map[Direction]bool
	partitioned map[Direction]bool
	lastPort    uint16 // most recently allocated ephemeral port
}

// New returns an empty network.
func New() *Net {
	return &Net{
		changed:     make(chan struct{}),
		owners:      map[netip.Addr]*Machine{},
		listeners:   map[string]*listener{},
		sockets:     map[netip.AddrPort]*packetConn{},
		conns:       map[*conn]struct{}{},
		links:       map[netip.Addr]Link{},
		pairLinks:   map[Direction]Link{},
		losses:      map[Direction]Loss{},
		blackholed:  map[netip.Addr]bool{},
		refusing:    map[netip.Addr]bool{},
		firewalled:  map[netip.AddrPort]bool{},
		blocked:     map[Direction]bool{},
		partitioned: map[Direction]bool{},
		lastPort:    32768,
	}
}

// OnWrite sets a function that is called before every write to a connection. nil removes it.
func (n *Net) OnWrite(f func(Direction)) { n.onWrite.Store(&f) }

// Machine is a host on a Net, from power-on until Fail. After a reboot, the host is a new Machine with the same
// addresses.
type Machine struct {
	net   *Net
	addrs []netip.Addr
	off   bool // guarded by net.mu
}

var _ host.Net = (*Machine)(nil)

// AddMachine adds a host to the network. Its first address is the default source address for Dial.
func (n *Net) AddMachine(addrs ...netip.Addr) *Machine {
	m := &Machine{net: n, addrs: addrs}
	n.update(func() {
		for _, a := range addrs {
			if n.owners[a] != nil {
				panic(fmt.Sprintf("simnet: two machines with the address %s", a))
			}
			n.owners[a] = m
		}
		now := time.Now()
		for c := range n.conns { // reset connections to the previous machine at these addresses
			if n.owners[c.remote.Addr()] == m {
				c.out.onPeerReboot(now)
			}
		}
	})
	return m
}

// Addr returns the machine's first address.
func (m *Machine) Addr() netip.Addr { return m.addrs[0] }

// update calls f with n.mu held. It then wakes waiting dialers and blocks or unblocks connections to match the new
// state.
func (n *Net) update(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
	close(n.changed)
	n.changed = make(chan struct{})
	now := time.Now()
	for c := range n.conns {
		if n.isBlocked(c.local.Addr(), c.remote.Addr()) || n.firewalled[c.remote] {
			c.out.block(now)
		} else {
			c.out.unblock(now)
		}
	}
}

// Fail immediately removes the machine from the network. Its listeners close, and nothing it sends afterward
// arrives. If silent is set, its peers get no notice, as in a power failure. Otherwise they receive a reset, as
// when a process dies.
func (m *Machine) Fail(silent bool) {
	m.net.update(func() {
		if m.off {
			return
		}
		m.off = true
		for _, a := range m.addrs {
			delete(m.net.owners, a)
		}
		for key, l := range m.net.listeners {
			if l.machine == m {
				l.stop()
				delete(m.net.listeners, key)
			}
		}
		for key, s := range m.net.sockets {
			if s.machine == m {
				s.stop()
				delete(m.net.sockets, key)
			}
		}
		for c := range m.net.conns {
			if c.machine == m {
				c.fail(silent)
				delete(m.net.conns, c)
			}
		}
	})
}

// OpenConns returns the number of connections that the machine has open.
func (m *Machine) OpenConns() int {
	m.net.mu.Lock()
	defer m.net.mu.Unlock()
	k := 0
	for c := range m.net.conns {
		if c.machine == m {
			k++
		}
	}
	return k
}

func opError(op, network, address string, err error) error {
	return &net.OpError{Op: op, Net: network, Addr: stringAddr{network, address}, Err: err}
}

// stringAddr is a net.Addr for error messages.
type stringAddr struct{ network, text string }

func (a stringAddr) Network() string { return a.network }
func (a stringAddr) String() string  { return a.text }

// bind parses a listen address and checks that it is available on the machine. Port 0 selects a free port, and
// 0.0.0.0 the machine's first address.
func (m *Machine) bind(address string, inUse func(netip.AddrPort) bool) (netip.AddrPort, error) {
	addr, err := netip.ParseAddrPort(address)
	if err != nil {
		return addr, err
	}
	if addr.Addr().IsUnspecified() {
		addr = netip.AddrPortFrom(m.addrs[0], addr.Port())
	}
	if m.net.owners[addr.Addr()] != m {
		return addr, syscall.EADDRNOTAVAIL
	}
	if addr.Port() == 0 {
		for {
			if addr = netip.AddrPortFrom(addr.Addr(), m.net.nextPort()); !inUse(addr) {
				return addr, nil
			}
		}
	}
	if inUse(addr) {
		return addr, syscall.EADDRINUSE
	}
	return addr, nil
}

func (n *Net) nextPort() uint16 {
	if n.lastPort++; n.lastPort < 32768 {
		n.lastPort = 32768
	}
	return n.lastPort
}

// Listen implements host.Net for tcp and unix.
func (m *Machine) Listen(network, address string) (net.Listener, error) {
	l := &listener{machine: m, conns: make(chan *conn, backlog), closed: make(chan struct{})}
	var err error
	m.net.update(func() {
		switch {
		case m.off:
			err = syscall.ENETDOWN
		case network == "unix":
			l.key, l.addr = unixKey(m, address), &net.UnixAddr{Name: address, Net: "unix"}
			if m.net.listeners[l.key] != nil {
				err = syscall.EADDRINUSE
			}
		default:
			var addr netip.AddrPort
			addr, err = m.bind(address, func(a netip.AddrPort) bool { return m.net.listeners[tcpKey(a)] != nil })
			l.key, l.addr = tcpKey(addr), net.TCPAddrFromAddrPort(addr)
		}
		if err == nil {
			m.net.listeners[l.key] = l
		}
	})
	if err != nil {
		return nil, opError("listen", network, address, err)
	}
	return l, nil
}

func tcpKey(a netip.AddrPort) string { return "tcp " + a.String() }

func unixKey(m *Machine, path string) string { return fmt.Sprintf("unix %p %s", m, path) }

// backlog is the number of connections that can wait for Accept. Further dialers retry until a slot is free.
const backlog = 128

// listener is a simulated TCP or Unix listener.
type listener struct {
	machine   *Machine
	key       string
	addr      net.Addr
	conns     chan *conn
	once      sync.Once
	closed    chan struct{}
	perPacket bool // accepted connections read one packet at a time
}

// ReadPerPacket makes each Read return at most one packet, on the connections that a Machine's listener accepts.
func ReadPerPacket(l net.Listener) { l.(*listener).perPacket = true }

func (l *listener) stop() { l.once.Do(func() { close(l.closed) }) }

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case <-l.closed:
		return nil, opError("accept", l.addr.Network(), l.addr.String(), net.ErrClosed)
	default:
	}
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, opError("accept", l.addr.Network(), l.addr.String(), net.ErrClosed)
	}
}

// Close implements net.Listener. It resets the connections that have not been accepted yet.
func (l *listener) Close() error {
	l.stop()
	l.machine.net.update(func() {
		if l.machine.net.listeners[l.key] == l {
			delete(l.machine.net.listeners, l.key)
		}
	})
	for {
		select {
		case c := <-l.conns:
			c.abort()
		default:
			return nil
		}
	}
}

// Addr implements net.Listener.
func (l *listener) Addr() net.Addr { return l.addr }

// Dial implements host.Net.
func (m *Machine) Dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error) {
	c, err := m.dial(ctx, network, local, address)
	if err != nil {
		if errors.Is(err, context.DeadlineExceeded) {
			err = context.DeadlineExceeded
		}
		return nil, opError("dial", network, address, err)
	}
	return c, nil
}

func (m *Machine) dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error) {
	if network == "unix" {
		return m.connect(unixKey(m, address), netip.AddrPort{}, netip.AddrPort{}, &net.UnixAddr{Name: address, Net: "unix"})
	}
	to, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	if !local.IsValid() {
		local = m.addrs[0]
	}
	for {
		state, latency, changed := m.routeState(local, to)
		switch {
		case state == routeBlocked:
			select {
			case <-changed:
				continue
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		case state == routeNoSource:
			return nil, syscall.EADDRNOTAVAIL
		}
		if err := host.Sleep(ctx, 2*latency); err != nil {
			return nil, err
		}
		if current, _, _ := m.routeState(local, to); current == routeBlocked {
			continue
		}
		from := netip.AddrPortFrom(local, m.freePort())
		c, err := m.connect(tcpKey(to), from, to, net.TCPAddrFromAddrPort(to))
		if errors.Is(err, syscall.EAGAIN) {
			if err := host.Sleep(ctx, time.Second); err != nil { // a kernel would retransmit the SYN
				return nil, err
			}
			continue
		}
		return c, err
	}
}

func (m *Machine) freePort() uint16 {
	m.net.mu.Lock()
	defer m.net.mu.Unlock()
	return m.net.nextPort()
}

// States returned by routeState.
const (
	routeOpen     = iota
	routeNoSource // the machine is off or does not own the source address
	routeBlocked  // the destination does not respond
)

func (m *Machine) routeState(from netip.Addr, to netip.AddrPort) (state int, latency time.Duration, changed <-chan struct{}) {
	n := m.net
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case m.off || n.owners[from] != m:
		return routeNoSource, 0, nil
	case n.owners[to.Addr()] == nil || n.isBlocked(from, to.Addr()) || n.isBlocked(to.Addr(), from) || n.firewalled[to]:
		return routeBlocked, 0, n.changed
	}
	return routeOpen, n.linkBetween(from, to.Addr()).Latency, nil
}

// connect creates both ends of a connection and returns the client's. It returns EAGAIN if the listener's backlog
// is full.
func (m *Machine) connect(key string, from, to netip.AddrPort, remote net.Addr) (net.Conn, error) {
	n := m.net
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listeners[key]
	if m.off || l == nil || n.refusing[to.Addr()] {
		return nil, syscall.ECONNREFUSED
	}
	var link Link
	var localAddr net.Addr = &net.UnixAddr{Net: "unix"}
	if to.IsValid() {
		link, localAddr = n.linkBetween(from.Addr(), to.Addr()), net.TCPAddrFromAddrPort(from)
	}
	toServer, toClient := newStream(link), newStream(link)
	clientConn := &conn{machine: m, in: toClient, out: toServer, local: from, remote: to, localAddr: localAddr, remoteAddr: remote}
	serverConn := &conn{machine: l.machine, in: toServer, out: toClient, local: to, remote: from, localAddr: remote, remoteAddr: localAddr, perPacket: l.perPacket}
	n.applyLoss(clientConn)
	n.applyLoss(serverConn)
	select {
	case l.conns <- serverConn:
	default:
		return nil, syscall.EAGAIN
	}
	n.conns[clientConn], n.conns[serverConn] = struct{}{}, struct{}{}
	return clientConn, nil
}
