package simnet

import (
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// maxPackets is the capacity of a UDP socket's receive queue. Further packets are dropped.
const maxPackets = 1024

// packetConn is a simulated UDP socket.
type packetConn struct {
	machine *Machine
	addr    netip.AddrPort

	mu           sync.Mutex // guards the fields below
	changed      chan struct{}
	queue        []packet
	readDeadline time.Time
	closed       bool
}

// packet is a UDP datagram that has not been read yet.
type packet struct {
	from    netip.AddrPort
	data    []byte
	arrival time.Time
}

var _ net.PacketConn = (*packetConn)(nil)

// ListenPacket implements host.Net for udp.
func (m *Machine) ListenPacket(network, address string) (net.PacketConn, error) {
	c := &packetConn{machine: m, changed: make(chan struct{})}
	var err error
	m.net.update(func() {
		if m.off {
			err = syscall.ENETDOWN
			return
		}
		if c.addr, err = m.bind(address, func(a netip.AddrPort) bool { return m.net.sockets[a] != nil }); err == nil {
			m.net.sockets[c.addr] = c
		}
	})
	if err != nil {
		return nil, opError("listen", network, address, err)
	}
	return c, nil
}

func (c *packetConn) update(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
	close(c.changed)
	c.changed = make(chan struct{})
}

func (c *packetConn) stop() { c.update(func() { c.closed = true }) }

// ReadFrom implements net.PacketConn.
func (c *packetConn) ReadFrom(p []byte) (int, net.Addr, error) {
	for {
		n, from, wakeAt, changed, err := c.tryRead(p)
		if err != nil {
			return 0, nil, &net.OpError{Op: "read", Net: "udp", Source: c.LocalAddr(), Err: err}
		}
		if from != nil {
			return n, from, nil
		}
		waitForChange(changed, wakeAt)
	}
}

func (c *packetConn) tryRead(p []byte) (n int, from net.Addr, wakeAt time.Time, changed <-chan struct{}, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	switch {
	case c.closed:
		return 0, nil, wakeAt, nil, net.ErrClosed
	case !c.readDeadline.IsZero() && !now.Before(c.readDeadline):
		return 0, nil, wakeAt, nil, os.ErrDeadlineExceeded
	}
	wakeAt = c.readDeadline
	if len(c.queue) == 0 {
		return 0, nil, wakeAt, c.changed, nil
	}
	first := c.queue[0]
	if first.arrival.After(now) {
		if wakeAt.IsZero() || first.arrival.Before(wakeAt) {
			wakeAt = first.arrival
		}
		return 0, nil, wakeAt, c.changed, nil
	}
	c.queue = c.queue[1:]
	return copy(p, first.data), net.UDPAddrFromAddrPort(first.from), wakeAt, nil, nil
}

// WriteTo implements net.PacketConn. It succeeds whether or not the packet arrives.
func (c *packetConn) WriteTo(p []byte, to net.Addr) (int, error) {
	dest, err := netip.ParseAddrPort(to.String())
	if err != nil {
		return 0, err
	}
	n := c.machine.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if c.machine.off {
		return 0, &net.OpError{Op: "write", Net: "udp", Source: c.LocalAddr(), Addr: to, Err: net.ErrClosed}
	}
	receiver := n.sockets[dest]
	if receiver == nil || n.isBlocked(c.addr.Addr(), dest.Addr()) {
		return len(p), nil
	}
	arrival := time.Now().Add(n.linkBetween(c.addr.Addr(), dest.Addr()).Latency)
	receiver.update(func() {
		if len(receiver.queue) < maxPackets {
			receiver.queue = append(receiver.queue, packet{c.addr, append([]byte(nil), p...), arrival})
		}
	})
	return len(p), nil
}

// Close implements net.PacketConn.
func (c *packetConn) Close() error {
	c.stop()
	n := c.machine.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.sockets[c.addr] == c {
		delete(n.sockets, c.addr)
	}
	return nil
}

// LocalAddr implements net.PacketConn.
func (c *packetConn) LocalAddr() net.Addr { return net.UDPAddrFromAddrPort(c.addr) }

// SetDeadline implements net.PacketConn.
func (c *packetConn) SetDeadline(t time.Time) error { return c.SetReadDeadline(t) }

// SetReadDeadline implements net.PacketConn.
func (c *packetConn) SetReadDeadline(t time.Time) error {
	c.update(func() { c.readDeadline = t })
	return nil
}

// SetWriteDeadline implements net.PacketConn. It does nothing, because writes never block.
func (c *packetConn) SetWriteDeadline(time.Time) error { return nil }
