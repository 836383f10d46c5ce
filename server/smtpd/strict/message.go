package strict

import (
	"errors"
	"io"
	"net"
	"time"
)

const growThreshold = lineBufferSize // octets of a message after which the read buffer grows

// message is the content of one message on its way through a Conn.
type message struct {
	open          bool // go-smtp has called the backend for it
	scanner       dataScanner
	start         time.Time
	received      int64 // octets of it that came over the wire, faulty ones included
	ready         int   // octets of the wire's buffer that were checked and not given
	terminatorLen int   // octets behind them that nobody gets: the end of data
	sawEnd        bool  // DATA: its end was seen
	done          bool  // the backend has got all of it, but for what text still has
	normalizer    normalizer

	chunked       bool
	lastChunk     bool  // the chunk is the last one
	chunkSize     int64 // octets of the chunk
	chunkLeft     int64 // of them, those that are still to come
	betweenChunks bool  // a chunk was acknowledged, and none has followed
}

// beginMessage makes c ready for a message.
func (c *Conn) beginMessage(chunked bool) {
	c.msg = message{
		scanner: dataScanner{dotStuffed: !chunked, lenient: !c.cfg.RejectBareLineEndings, maxLine: c.cfg.MaxLine, maxSize: c.maxMessage(), atLineStart: true},
		start:   time.Now(), chunked: chunked, normalizer: normalizer{chunked: chunked, state: afterCRLF},
	}
}

func (c *Conn) maxMessage() int64 { return orDefault(c.cfg.MaxMessage, 64<<20) }

// maxDiscard bounds what a client may send of a message that is refused. Most clients only listen
// when they have sent all of it: one that is cut off before does not hear why, and comes again.
func (c *Conn) maxDiscard() int64 { return 100 * c.maxMessage() }

// Body is the message that a backend's Data was called for, as the client meant
// it: without the dots of DATA, the chunks of BDAT joined. It is good during
// Data. Its errors are *Fault, ErrReset, ErrDisconnected or the network's; after any of
// them the client hears what there is to hear from Conn, whatever Data returns.
//
// The reader that go-smtp gives to Data is not to be used: it fails. go-smtp
// would look at the content again, octet by octet, which costs more than all
// else on the way, and would be a second opinion on where it ends.
func (c *Conn) Body() io.Reader { return bodyReader{c} }

type bodyReader struct{ c *Conn }

func (b bodyReader) Read(p []byte) (n int, err error) {
	if !b.c.tryAcquire() {
		return 0, net.ErrClosed
	}
	defer b.c.release()
	defer b.c.recoverPanic(&err, errInternal) // io.EOF would be the end of a whole message
	return b.c.readBody(p)
}

func (c *Conn) readBody(p []byte) (int, error) {
	m := &c.msg
	for c.mode == modeData && (!m.done || m.normalizer.pendingSpaces > 0) {
		if m.ready > 0 || m.normalizer.pendingLF || m.normalizer.pendingSpaces > 0 {
			if n := m.copyReady(p, &c.transport); n > 0 || len(p) == 0 {
				return n, nil
			}
			continue
		}
		if m.terminatorLen > 0 {
			c.consume(m.terminatorLen)
			m.terminatorLen = 0
		}
		if err := c.readMore(); err != nil {
			c.endWithError(err)
		}
	}
	// A client that sends on without waiting (RFC 3030 section 4.2) hears what
	// became of one message before the next, whose storing may take long or fail.
	if m.done && c.hasDataReply && c.mode == modeData {
		if err := c.flush(); err != nil {
			c.endWithError(err)
		}
	}
	switch {
	case c.readErr != nil:
		return 0, c.readErr
	case m.done:
		return 0, io.EOF
	}
	return 0, io.ErrUnexpectedEOF // the message is over, and so is its Body
}

// copyReady copies checked octets, less the dots that RFC 5321 section 4.5.2 has put
// into DATA.
func (m *message) copyReady(p []byte, t *transport) (n int) {
	src := t.buf[t.r : t.r+m.ready]
	used := 0
	if m.scanner.needsNormalizing || m.normalizer.hasPending() {
		n, used = m.normalizer.normalize(p, src, m.scanner.needsNormalizing)
	} else {
		n, used = m.normalizer.copyClean(p, src)
	}
	t.consume(used)
	m.ready -= used
	return n
}

// readMore reads and checks more of a message of which the backend has got all
// that was ready.
func (c *Conn) readMore() error {
	m := &c.msg
	switch {
	case m.sawEnd:
		m.done = true
		return nil
	case m.chunked && m.chunkLeft == 0:
		return c.chunkDone()
	case m.chunked && m.chunkLeft > c.maxMessage()-m.scanner.size:
		f := tooLarge(c.maxMessage())
		c.failMessage(f, f)
		return nil
	}
	p := c.pending()
	if len(p) == 0 {
		return c.fillBody()
	}
	n := c.scan(p)
	if f := m.scanner.fault; f != nil {
		c.consume(n)
		c.failMessage(f, f)
		return nil
	}
	if m.sawEnd {
		m.terminatorLen = min(n, len(".\r\n"))
		if n == 1 {
			m.normalizer.pendingCRs = 0 // the CR that came before belongs to the end of data
		}
	}
	m.ready = n - m.terminatorLen
	return nil
}

// scan checks octets of the message and returns how many of p they are.
func (c *Conn) scan(p []byte) (n int) {
	m := &c.msg
	if m.chunked && int64(len(p)) > m.chunkLeft {
		p = p[:m.chunkLeft]
	}
	n, m.sawEnd = m.scanner.scan(p)
	m.received += int64(n)
	if m.chunked {
		m.chunkLeft -= int64(n)
	}
	return n
}

// failMessage makes the reading of the message fail. The client hears held when
// the rest of it has come; nil: it hears nothing.
func (c *Conn) failMessage(err error, delayed *Fault) {
	c.mode, c.readErr, c.delayedFault = modeDataFailed, err, delayed
}

var errInternal = errors.New("strict: connection closed after an internal error")

var errUnread = errors.New("strict: message data must be read from Conn.Body")

// finishData is called when go-smtp reads the content, which it does when the
// backend has returned: it throws away what the backend has not read.
func (c *Conn) finishData() {
	if c.msg.done {
		c.inputBuf = append(c.inputBuf[:0], ".\r\n"...)
		c.input, c.mode = c.inputBuf, modeDataDone
		return
	}
	c.mode, c.readErr = modeDataRejected, errUnread
}

// fillBody reads more of a message.
func (c *Conn) fillBody() error {
	if c.msg.received >= growThreshold {
		c.growBuffer()
	}
	return c.fill(c.bodyDeadline(), true)
}

// bodyDeadline bounds one read of a message: the client may not be silent for
// long, and must bring the whole at a least rate. A client that sends an octet
// now and then meets the second.
func (c *Conn) bodyDeadline() time.Time {
	now := time.Now()
	deadline := c.idleDeadline(now)
	grace := orDefault(c.cfg.DataGrace, 5*time.Minute)
	rate := time.Duration(orDefault(c.cfg.MinRate, 500))
	if end := c.msg.start.Add(grace + time.Duration(c.msg.received)*time.Second/rate); end.Before(deadline) {
		return end
	}
	return deadline
}

// discardMore throws away what is left of a refused message, and then says why
// it was refused.
func (c *Conn) discardMore() error {
	m := &c.msg
	c.consume(m.ready + m.terminatorLen)
	m.ready, m.terminatorLen = 0, 0
	if m.sawEnd || m.chunked && m.chunkLeft == 0 {
		c.sendDelayedReply(false)
		return nil
	}
	if m.received+m.chunkLeft > c.maxDiscard() {
		c.sendDelayedReply(true)
		return nil
	}
	p := c.pending()
	if len(p) == 0 {
		return c.fillBody()
	}
	c.consume(c.scan(p))
	return nil
}

// sendDelayedReply says what was held back until the end of a message: Conn's words or,
// where it had none, go-smtp's.
func (c *Conn) sendDelayedReply(hangUp bool) {
	c.mode = modeCommand
	c.shrinkBuffer()
	start := len(c.out)
	f := c.delayedFault
	switch {
	case len(c.chunkRejection) > 0:
		c.out = append(c.out, c.chunkRejection...)
	case f == nil:
		c.forwardReply(replyCode(c.delayedReply), c.delayedReply)
	default:
		f.HangUp = f.HangUp || hangUp
		c.rejectCommand(f)
	}
	c.saveChunkRejection(c.out[start:])
	if hangUp && c.mode != modeClosed {
		c.mode, c.linger = modeClosed, true
	}
}
