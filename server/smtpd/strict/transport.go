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
	lineBufferSize = 8 << 10  // read buffer of a connection
	dataBufferSize = 64 << 10 // and while a large message comes in
	flushThreshold = 4 << 10  // replies are sent when they are this long, at the latest
	lingerTime     = time.Second
	lingerBytes    = 256 << 10
)

// BufferPool keeps read buffers from one connection for the next. The zero value is
// ready for use.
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

// transport is a connection: octets in, replies out, deadlines. Replies are kept back
// until the client's next octets are needed, so that the answers to pipelined
// commands leave together (RFC 2920 section 3.2). It belongs to one goroutine,
// but for Stop, Yield, Finish and Abort.
type transport struct {
	raw          net.Conn // the socket
	conn         net.Conn // raw, or TLS over it
	pool         *BufferPool
	buf          []byte
	r, w         int // buf[r:w] was read and not used
	out          []byte
	hasDataReply bool // out has what became of a message

	trace       *smtptrace.Session // nil: nobody looks on
	traceOffset int                // out[:tapped] was told to it

	idleTimeout, writeTimeout   time.Duration
	sessionDeadline             time.Time // the end of the session
	readDeadline, writeDeadline time.Time // the deadlines that are set
	stopped                     atomic.Bool
	finishing                   atomic.Bool
	evicted                     atomic.Bool
	revoked                     atomic.Bool
	atrn                        atomic.Pointer[atrnSession] // see Conn.turn; nil: nobody else has the connection
	linger                      bool                        // the client is likely to be still sending
	closed                      bool
}

func (t *transport) init(raw net.Conn, pool *BufferPool, cfg *Config) {
	t.raw, t.conn, t.pool = raw, raw, pool
	t.buf = pool.get(&pool.line, lineBufferSize)
	t.idleTimeout = orDefault(cfg.IdleTimeout, 5*time.Minute)
	t.writeTimeout = orDefault(cfg.WriteTimeout, time.Minute)
	t.sessionDeadline = time.Now().Add(orDefault(cfg.SessionTimeout, 2*time.Hour))
}

// pending is what was read and not used; it is good until the next fill.
func (t *transport) pending() []byte { return t.buf[t.r:t.w] }

func (t *transport) consume(n int) { t.r += n }

// idleDeadline is when the session gives up on a client that says nothing.
func (t *transport) idleDeadline(now time.Time) time.Time {
	if idle := now.Add(t.idleTimeout); idle.Before(t.sessionDeadline) {
		return idle
	}
	return t.sessionDeadline
}

// fill sends the replies and reads more. patient says that Stop is to wait, for
// a message is coming in. Errors: ErrDisconnected, a *Fault for a deadline that has
// passed or a server that stops, or the network's.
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
		// Setting a deadline costs time: one that is a little too early is put
		// off when it is reached.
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
			t.readDeadline = time.Time{} // it was an earlier deadline, or Stop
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

// growBuffer gives the reader of a long message a larger buffer.
func (t *transport) growBuffer() {
	if len(t.buf) < dataBufferSize {
		t.swapBuffer(t.pool.get(&t.pool.data, dataBufferSize))
	}
}

// shrinkBuffer gives it back, if what is pending allows.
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

// flush sends the replies.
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

// SetTrace says who is told of commands and replies, before the first. The content of messages never comes there.
func (t *transport) SetTrace(trace *smtptrace.Session) { t.trace = trace }

// traceReplies comes before the next command is told, too: a reply must not be taken for that one's.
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

// Evict is Stop for a session that makes room for another.
func (t *transport) Evict() {
	t.evicted.Store(true)
	t.Stop()
}

// Finish ends the session with the reply to what the backend is at now: nothing
// more is read for it, be it a command that was sent ahead or a message. It may
// be called from any goroutine.
func (t *transport) Finish() {
	t.finishing.Store(true)
	t.Stop()
}

// Abort closes the connection without a word. It may be called from any
// goroutine.
func (t *transport) Abort() { t.raw.Close() }

// close sends what is left. A client that is still sending may not get the last
// reply unless its octets are read: TCP answers unread octets with a reset.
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
