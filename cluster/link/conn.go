package link

import (
	"crypto/tls"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/pki"
)

// conn lies between a connection's TLS and the network: it knows when something was
// last heard, and can be closed without waiting for TLS.
type conn struct {
	net.Conn
	lastRead atomic.Int64 // nanoseconds, of the system's clock
	once     sync.Once
	closeErr error

	mu       sync.Mutex // guards what follows
	isClosed bool
	onClose  func(*conn)

	// What follows is set before the conn is in peers, and not changed then.
	peer     pki.Peer
	instance string
	proto    string
	outbound bool

	joinRequest []byte // of one who wants to join
	joinReadErr error  // why it is none
}

func newConn(c net.Conn) *conn {
	w := &conn{Conn: c}
	w.lastRead.Store(time.Now().UnixNano())
	return w
}

// Read implements net.Conn.
func (c *conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.lastRead.Store(time.Now().UnixNano())
	}
	return n, err
}

// Close implements net.Conn. The second and later ones answer as the first.
func (c *conn) Close() error {
	c.once.Do(func() {
		c.closeErr = c.Conn.Close()
		c.mu.Lock()
		c.isClosed = true
		f := c.onClose
		c.mu.Unlock()
		if f != nil {
			f(c)
		}
	})
	return c.closeErr
}

// setOnClose lets f be called once the connection is closed; at once if it is.
func (c *conn) setOnClose(f func(*conn)) {
	c.mu.Lock()
	c.onClose = f
	closed := c.isClosed
	c.mu.Unlock()
	if closed {
		f(c)
	}
}

func (c *conn) idleTime(now time.Time) time.Duration {
	return now.Sub(time.Unix(0, c.lastRead.Load()))
}

// underlyingConn is the conn that a TLS connection of this package lies on.
func underlyingConn(c net.Conn) *conn {
	t, ok := c.(*tls.Conn)
	if !ok {
		return nil
	}
	w, _ := t.NetConn().(*conn)
	return w
}
