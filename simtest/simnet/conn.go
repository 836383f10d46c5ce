package simnet

import (
	"io"
	"net"
	"net/netip"
	"sync/atomic"
	"time"
)

// conn is one end of a simulated TCP or Unix connection.
type conn struct {
	machine               *Machine
	in, out               *stream
	local, remote         netip.AddrPort // zero for unix sockets
	localAddr, remoteAddr net.Addr
	perPacket             bool        // Read returns at most one packet
	resetOnClose          atomic.Bool // Close sends a reset and discards unsent data
}

var _ net.Conn = (*conn)(nil)

func (c *conn) wrapError(op string, n int, err error) (int, error) {
	if err == nil || err == io.EOF {
		return n, err
	}
	return n, &net.OpError{Op: op, Net: c.localAddr.Network(), Source: c.localAddr, Addr: c.remoteAddr, Err: err}
}

// Read implements net.Conn.
func (c *conn) Read(p []byte) (int, error) {
	n, err := c.in.read(p, c.perPacket)
	return c.wrapError("read", n, err)
}

// Write implements net.Conn. As with TCP, it returns once the data is buffered, whether or not it will arrive.
func (c *conn) Write(p []byte) (int, error) {
	if f := c.machine.net.onWrite.Load(); f != nil && *f != nil {
		(*f)(Direction{c.local.Addr(), c.remote.Addr()})
	}
	n, err := c.out.write(p)
	return c.wrapError("write", n, err)
}

// Unacked returns the number of unacknowledged bytes, for host.Unacked.
func (c *conn) Unacked() int { return c.out.bytesInFlight() }

// SetLinger makes Close reset the connection, for host.Abort.
func (c *conn) SetLinger(int) error {
	c.resetOnClose.Store(true)
	return nil
}

// Close implements net.Conn. As with TCP, it sends a reset if there is unread data.
func (c *conn) Close() error {
	closed := false
	unread := false
	c.in.update(func() {
		closed = c.in.readClosed
		unread = len(c.in.queue) > 0 || c.resetOnClose.Load()
		c.in.readClosed, c.in.readerGone = true, true
		c.in.queue = nil
	})
	if closed {
		return &net.OpError{Op: "close", Net: c.localAddr.Network(), Source: c.localAddr, Addr: c.remoteAddr, Err: net.ErrClosed}
	}
	c.out.update(func() {
		c.out.writeClosed = true
		if c.resetOnClose.Load() {
			c.out.dropUnsent(time.Now())
		}
		if !unread {
			c.out.sendEOF(time.Now())
		}
	})
	if unread {
		c.sendReset()
	}
	c.machine.net.removeConn(c)
	return nil
}

// abort closes the connection with a reset.
func (c *conn) abort() {
	c.in.update(func() { c.in.readClosed, c.in.readerGone, c.in.queue = true, true, nil })
	c.out.update(func() { c.out.writeClosed = true })
	c.sendReset()
	c.machine.net.removeConn(c)
}

// sendReset sends a reset to the peer. A reset that is lost on a blocked link is not retransmitted.
func (c *conn) sendReset() {
	at := time.Now().Add(c.out.link.Latency)
	lost := false
	c.out.update(func() {
		if lost = c.out.blocked; !lost {
			c.out.reset(at)
		}
	})
	if !lost {
		c.in.update(func() { c.in.reset(at) })
	}
}

// fail closes this end because its machine has failed. Unless silent is set, the peer receives a reset.
func (c *conn) fail(silent bool) {
	c.in.update(func() {
		c.in.readClosed, c.in.readerGone, c.in.queue = true, true, nil
		c.in.peerDown = silent
	})
	c.out.update(func() { c.out.writeClosed = true })
	if !silent {
		c.sendReset()
	}
}

// onPeerReboot is called when the reader's machine returns after a power failure. That machine has no record of the
// connection, so the writer receives a reset for any data it sends.
func (s *stream) onPeerReboot(now time.Time) {
	s.update(func() {
		if !s.peerDown {
			return
		}
		s.peerDown = false
		if s.size > 0 { // the next retransmission is answered with a reset
			s.reset(now.Add(s.link.Latency))
		}
	})
}

// CloseWrite shuts down the writing side of the connection.
func (c *conn) CloseWrite() error {
	c.out.update(func() {
		c.out.writeClosed = true
		c.out.sendEOF(time.Now())
	})
	return nil
}

// LocalAddr implements net.Conn.
func (c *conn) LocalAddr() net.Addr { return c.localAddr }

// RemoteAddr implements net.Conn.
func (c *conn) RemoteAddr() net.Addr { return c.remoteAddr }

// SetDeadline implements net.Conn.
func (c *conn) SetDeadline(t time.Time) error {
	c.SetReadDeadline(t)
	return c.SetWriteDeadline(t)
}

// SetReadDeadline implements net.Conn.
func (c *conn) SetReadDeadline(t time.Time) error {
	c.in.update(func() { c.in.readDeadline = t })
	return nil
}

// SetWriteDeadline implements net.Conn.
func (c *conn) SetWriteDeadline(t time.Time) error {
	c.out.update(func() { c.out.writeDeadline = t })
	return nil
}

func (n *Net) removeConn(c *conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.conns, c)
}
