package strict

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/smtptrace"
)

const (
	lineBufferSize  = 8 << 10  // default size of the read buffer
	dataBufferSize  = 64 << 10 // its size while receiving a large message
	flushThreshold  = 4 << 10  // buffered replies are flushed at this size
	replyBufferSize = 256      // initial size of the reply buffer, which holds a typical EHLO reply
	lingerTime      = time.Second
	lingerBytes     = 256 << 10
)

// BufferPool reuses read buffers across connections. The zero value is ready for use.
type BufferPool struct{ line, data sync.Pool }

func (p *BufferPool) get(pool *sync.Pool, size int) []byte {
	if b, _ := pool.Get().(*[]byte); b != nil {
		return *b
	}
	return make([]byte, size)
}

func (p *BufferPool) put(b []byte) {
	switch len(b) {
	case lineBufferSize:
		p.line.Put(&b)
	case dataBufferSize:
		p.data.Put(&b)
	}
}

// transport manages a connection's buffers and deadlines. Replies are buffered until more input is needed, so that
// replies to pipelined commands are sent together (RFC 2920 section 3.2). Only one goroutine may use it, except for
// Stop, Evict, Revoke, Finish and Abort.
type transport struct {
	raw          net.Conn // the socket
	conn         net.Conn // raw, or TLS over it
	pool         *BufferPool
	buf          []byte
	r, w         int // buf[r:w] is unconsumed input
	out          []byte
	hasDataReply bool // out contains the final reply to a message

	trace       *smtptrace.Session // nil disables tracing
	traceOffset int                // out[:traceOffset] has been traced

	idleTimeout, writeTimeout   time.Duration
	sessionDeadline             time.Time // when SessionTimeout expires
	readDeadline, writeDeadline time.Time // the deadlines currently set on the connection
	stopped                     atomic.Bool
	finishing                   atomic.Bool
	evicted                     atomic.Bool
	revoked                     atomic.Bool
	atrn                        atomic.Pointer[atrnSession] // non-nil once an ATRNHandler has the connection; see Conn.runATRN
	linger                      bool                        // drain input on close, because the client is probably still sending
	closed                      bool
}

func (t *transport) init(raw net.Conn, pool *BufferPool, cfg *Config) {
	t.raw, t.conn, t.pool = raw, raw, pool
	t.buf = pool.get(&pool.line, lineBufferSize)
	t.out = make([]byte, 0, replyBufferSize)
	t.idleTimeout = orDefault(cfg.IdleTimeout, 5*time.Minute)
	t.writeTimeout = orDefault(cfg.WriteTimeout, time.Minute)
	t.sessionDeadline = time.Now().Add(orDefault(cfg.SessionTimeout, 2*time.Hour))
}

// pending returns the unconsumed input, which is valid until the next fill.
func (t *transport) pending() []byte { return t.buf[t.r:t.w] }

func (t *transport) consume(n int) { t.r += n }

// idleDeadline returns the read deadline for an idle client, capped at the session deadline.
func (t *transport) idleDeadline(now time.Time) time.Time {
	if idle := now.Add(t.idleTimeout); idle.Before(t.sessionDeadline) {
		return idle
	}
	return t.sessionDeadline
}

// fill flushes the replies and reads more input. If inMessage is set, Stop does not interrupt it. It returns
// ErrDisconnected, a *Fault for a timeout or a stopped session, or a network error.
func (t *transport) fill(deadline time.Time, inMessage bool) error {
	if err := t.flush(); err != nil {
		return err
	}
	if t.r == t.w {
		t.r, t.w = 0, 0
	} else if t.r > 0 && t.w == len(t.buf) {
		t.w = copy(t.buf, t.pending())
		t.r = 0
	}
	if t.w == len(t.buf) {
		panic("strict: fill called with a full buffer")
	}
	for {
		// Setting a deadline is expensive, so a slightly early one is kept and extended only when it expires.
		if d := deadline.Sub(t.readDeadline); d < 0 || d > time.Until(deadline)/8 {
			t.conn.SetReadDeadline(deadline)
			t.readDeadline = deadline
		}
		if t.stopped.Load() && (!inMessage || t.finishing.Load()) {
			return t.stopFault()
		}
		n, err := t.conn.Read(t.buf[t.w:])
		t.w += n
		switch {
		case n > 0 || err == nil:
			return nil
		case errors.Is(err, os.ErrDeadlineExceeded):
			if !time.Now().Before(deadline) {
				return newFault(CauseTimeout, 421, mail.Status{4, 4, 2}, "timeout; closing the connection").withHangUp()
			}
			t.readDeadline = time.Time{} // an early deadline expired, or Stop interrupted the read
		case errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed):
			return ErrDisconnected
		default:
			return err
		}
	}
}

func (t *transport) stopFault() *Fault {
	if t.revoked.Load() {
		return newFault(CauseStopping, 421, status470, RevokedText).withHangUp()
	}
	if t.evicted.Load() {
		return newFault(CauseEvicted, 421, status470, "too many connections; closing this idle connection, please reconnect").withHangUp()
	}
	return newFault(CauseStopping, 421, mail.Status{4, 3, 2}, "this server is shutting down; try again soon").withHangUp()
}

// growBuffer switches to the large read buffer.
func (t *transport) growBuffer() {
	if len(t.buf) < dataBufferSize {
		t.swapBuffer(t.pool.get(&t.pool.data, dataBufferSize))
	}
}

// shrinkBuffer switches back to the small read buffer, unless too much input is pending.
func (t *transport) shrinkBuffer() {
	if len(t.buf) > lineBufferSize && t.w-t.r <= lineBufferSize/2 {
		t.swapBuffer(t.pool.get(&t.pool.line, lineBufferSize))
	}
}

func (t *transport) swapBuffer(b []byte) {
	n := copy(b, t.pending())
	t.pool.put(t.buf)
	t.buf, t.r, t.w = b, 0, n
}

// flush sends the buffered replies.
func (t *transport) flush() error {
	if len(t.out) == 0 {
		return nil
	}
	if deadline := time.Now().Add(t.writeTimeout); deadline.Sub(t.writeDeadline) > t.writeTimeout/8 {
		t.conn.SetWriteDeadline(deadline)
		t.writeDeadline = deadline
	}
	t.traceReplies()
	_, err := t.conn.Write(t.out)
	t.out, t.hasDataReply, t.traceOffset = t.out[:0], false, 0
	return err
}

// SetTrace sets the trace that receives commands and replies, but never message data. Call it before the first read
// or write.
func (t *transport) SetTrace(trace *smtptrace.Session) { t.trace = trace }

// traceReplies passes untraced replies to the trace. It also runs before each command is traced, so that a buffered
// reply is not attributed to a later command.
func (t *transport) traceReplies() {
	t.trace.ReplySent(t.out[t.traceOffset:])
	t.traceOffset = len(t.out)
}

// Stop ends the session, with a reply, when it next waits for a command. It may
// be called from any goroutine.
func (t *transport) Stop() {
	t.stopped.Store(true)
	if s := t.atrn.Load(); s != nil {
		s.requestStop()
		return
	}
	t.raw.SetReadDeadline(time.Unix(1, 0))
}

// Evict is like Stop, for a session that is closed to free a connection slot.
func (t *transport) Evict() {
	t.evicted.Store(true)
	t.Stop()
}

// Finish ends the session after the reply to the backend's current operation. No further pipelined commands or
// message data are read. It may be called from any goroutine.
func (t *transport) Finish() {
	t.finishing.Store(true)
	t.Stop()
}

// Abort closes the connection without a reply. It may be called from any goroutine.
func (t *transport) Abort() { t.raw.Close() }

// close flushes the replies and closes the connection. If linger is set, it first drains the input. Closing with
// unread data causes a TCP reset, which can make the client lose the last reply.
func (t *transport) close() {
	if t.closed {
		return
	}
	t.closed = true
	err := t.flush()
	if c, ok := t.conn.(*tls.Conn); ok && err == nil {
		c.CloseWrite()
	}
	if t.linger && err == nil {
		drainInput(t.raw)
	}
	t.raw.Close()
	t.pool.put(t.buf)
	t.buf, t.r, t.w = nil, 0, 0
}

func drainInput(c net.Conn) {
	cw, ok := c.(interface{ CloseWrite() error })
	if !ok || cw.CloseWrite() != nil {
		return
	}
	c.SetReadDeadline(time.Now().Add(lingerTime))
	io.CopyN(io.Discard, c, lingerBytes)
}
