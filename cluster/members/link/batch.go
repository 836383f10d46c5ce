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

// batchingConn is a TLS connection that sends the records of a large write together. Package tls makes a system call
// for each record, which costs more than the encryption. Calls of Write must not overlap.
type batchingConn struct {
	net.Conn // a *tls.Conn, whose other methods must stay hidden from net/http
	raw      *conn
	writers  *sync.Pool // of *bufio.Writer
}

func newBatchingConn(tc *tls.Conn, writers *sync.Pool) batchingConn {
	return batchingConn{tc, underlyingConn(tc), writers}
}

// NetConn returns the connection beneath TLS.
func (c batchingConn) NetConn() net.Conn { return c.raw }

// Close implements net.Conn. It sends no TLS alert, which would wait for a batch that the peer does not read.
func (c batchingConn) Close() error { return c.raw.Close() }

// Write implements net.Conn.
func (c batchingConn) Write(p []byte) (int, error) {
	if len(p) <= maxRecordBytes {
		return c.Conn.Write(p)
	}
	w, _ := c.writers.Get().(*bufio.Writer)
	if w == nil {
		w = bufio.NewWriterSize(nil, batchBytes)
	}
	defer c.writers.Put(w)
	if err := c.raw.batchWrites(w, func() error { _, err := c.Conn.Write(p); return err }); err != nil {
		c.raw.Close() // part of a record may be missing
		return 0, err
	}
	return len(p), nil
}

// batchWrites collects in w the writes that occur while fn runs, and then sends them.
func (c *conn) batchWrites(w *bufio.Writer, fn func() error) error {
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
	return err
}
