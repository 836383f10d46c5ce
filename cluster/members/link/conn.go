package link

import (
	"bufio"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/members/pki"
)

// conn is the network connection beneath TLS. It records the time of the last read, and can be closed without
// waiting for TLS.
type conn struct {
	net.Conn
	lastRead atomic.Int64  // Unix nanoseconds
	traffic  *atomic.Int64 // counts the bytes read and written; may be nil
	once     sync.Once
	closeErr error

	mu       sync.Mutex // guards isClosed and onClose
	isClosed bool
	onClose  func(*conn)

	writeMu sync.Mutex    // guards batch
	batch   *bufio.Writer // collects writes during batchWrites

	// The fields below are set before the conn is added to the peerTable, and are immutable afterward.
	peer     pki.Peer
	instance string
	proto    string
	outbound bool

	joinRequest []byte // raw request of a protoJoin connection
	joinReadErr error  // why joinRequest is not a valid frame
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
		c.count(n)
	}
	return n, err
}

func (c *conn) count(bytes int) {
	if c.traffic != nil {
		c.traffic.Add(int64(bytes))
	}
}

// TakeTraffic returns the number of bytes that the Link has sent and received since the previous call.
func (l *Link) TakeTraffic() int64 { return l.traffic.Swap(0) }

// Write implements net.Conn.
func (c *conn) Write(p []byte) (int, error) {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	c.count(len(p))
	if c.batch != nil {
		return c.batch.Write(p)
	}
	return c.Conn.Write(p)
}

// Close implements net.Conn. Later calls return the result of the first.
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

// setOnClose arranges for f to be called when the connection is closed, or calls it now if it already is.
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

// underlyingConn returns the conn beneath a TLS connection of this package, or nil.
func underlyingConn(c net.Conn) *conn {
	t, ok := c.(interface{ NetConn() net.Conn })
	if !ok {
		return nil
	}
	w, _ := t.NetConn().(*conn)
	return w
}
