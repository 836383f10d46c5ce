package link

import (
	"bufio"
	"crypto/tls"
	"net"
	"sync"
)

const (
	maxRecordBytes = 16 << 10  // plaintext in one TLS record (RFC 8446 section 5.1)
	batchBytes     = 288 << 10 // an HTTP/2 frame of 256 KiB with the overhead of its TLS records
)

var batchPool = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, batchBytes) }}

// batchingConn is a TLS connection that sends the records of a large write together. Package tls makes a system call
// for each record, which costs more than the encryption. Calls of Write must not overlap.
type batchingConn struct {
	net.Conn // a *tls.Conn, whose other methods must stay hidden from net/http
	raw      *conn
}

func newBatchingConn(tc *tls.Conn) batchingConn { return batchingConn{tc, underlyingConn(tc)} }

// NetConn returns the connection beneath TLS.
func (c batchingConn) NetConn() net.Conn { return c.raw }

// Close implements net.Conn. It sends no TLS alert, which would wait for a batch that the peer does not read.
func (c batchingConn) Close() error { return c.raw.Close() }

// Write implements net.Conn.
func (c batchingConn) Write(p []byte) (int, error) {
	if len(p) <= maxRecordBytes {
		return c.Conn.Write(p)
	}
	if err := c.raw.batchWrites(func() error { _, err := c.Conn.Write(p); return err }); err != nil {
		c.raw.Close() // part of a record may be missing
		return 0, err
	}
	return len(p), nil
}

// batchWrites buffers the writes that occur while fn runs, and then sends them.
func (c *conn) batchWrites(fn func() error) error {
	w := batchPool.Get().(*bufio.Writer)
	w.Reset(c.Conn)
	c.writeMu.Lock()
	c.batch = w
	c.writeMu.Unlock()

	err := fn()

	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	if c.batch = nil; err == nil {
		err = w.Flush()
	}
	w.Reset(nil)
	batchPool.Put(w)
	return err
}
