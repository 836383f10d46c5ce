package imap

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"bsmtpd/server/mailbox"
)

// These are for one piece, not for a command or an answer: a line may be as slow as it likes.
const (
	readTimeout  = 35 * time.Minute // RFC 3501 section 5.4 asks for 30
	writeTimeout = 10 * time.Minute // a modem takes ten seconds
)

// errSessionEnded is of a session that has said all.
var errSessionEnded = errors.New("session ended")

// transport is a connection with its buffers and its clocks.
type transport struct {
	ctx           context.Context
	netConn       net.Conn // the connection, or TLS over it
	r             *bufio.Reader
	w             *mailbox.PooledWriter
	secure        bool
	loginDeadline time.Time // it ends then, however busy it is; zero: never

	pendingLiteral *literal // at the end of the last line, and not read yet
	concurrentRead bool     // another goroutine reads than writes
	closeErr       error    // why nothing more is written
}

func newTransport(ctx context.Context, c *mailbox.Conn) *transport {
	t := &transport{ctx: ctx, netConn: c}
	t.r, t.w = bufio.NewReader(flushingReader{t}), c.Service().Buffers().NewWriter(deadlineWriter{t})
	return t
}

// flushingReader sends what was answered before it waits: commands may come many at a time.
type flushingReader struct{ *transport }

func (r flushingReader) Read(p []byte) (int, error) {
	if !r.concurrentRead {
		if err := r.w.Flush(); err != nil {
			return 0, err
		}
	}
	deadline := r.loginDeadline
	if deadline.IsZero() {
		deadline = time.Now().Add(readTimeout)
	}
	r.netConn.SetReadDeadline(deadline)
	if err := r.ctx.Err(); err != nil { // it may have ended before that
		return 0, err
	}
	return r.netConn.Read(p)
}

// deadlineWriter waits for a slow line as long as that takes something.
type deadlineWriter struct{ *transport }

func (w deadlineWriter) Write(p []byte) (int, error) {
	w.netConn.SetWriteDeadline(time.Now().Add(writeTimeout))
	n, err := w.netConn.Write(p)
	if err != nil {
		w.abort(err)
	}
	return n, err
}

// write adds to the answer.
func (t *transport) write(p []byte) (int, error) {
	if t.closeErr != nil {
		return 0, t.closeErr
	}
	return t.w.Write(p)
}

// writeLine adds a line to the answer. Who says many looks at over.
func (t *transport) writeLine(format string, args ...any) {
	if t.closeErr == nil {
		fmt.Fprintf(t.w, format+"\r\n", args...)
	}
}

// bye says the last line.
func (t *transport) bye(msg string) {
	t.writeLine("* BYE %s", msg)
	t.abort(errSessionEnded)
}

// abort ends the session without another byte, even in the midst of a literal.
func (t *transport) abort(cause error) {
	if t.closeErr == nil {
		t.closeErr = cause
	}
}

func (t *transport) close() {
	if t.w.Flush() == nil && t.secure {
		t.netConn.Close() // OpenSSL takes an end without TLS's own for an attack
	}
}
