package strict

import (
	"errors"
	"io"
	"net"
	"time"
)

const growThreshold = lineBufferSize // message octets after which the read buffer grows

// message is the state of the message that a Conn is receiving.
type message struct {
	open          bool // go-smtp has passed the message to the backend
	scanner       dataScanner
	start         time.Time
	received      int64 // octets received, including invalid and discarded ones
	ready         int   // buffered octets that are validated but not yet returned to the backend
	terminatorLen int   // octets of the end-of-data marker that follow the ready ones
	sawEnd        bool  // the end-of-data marker was seen (DATA only)
	done          bool  // the backend has read everything except the normalizer's pending output
	normalizer    normalizer

	chunked       bool
	lastChunk     bool  // the current chunk is marked LAST
	chunkSize     int64 // size of the current chunk
	chunkLeft     int64 // octets of the current chunk still to be received
	betweenChunks bool  // a chunk was acknowledged, and the next has not started
}

// beginMessage resets c.msg for a new message.
func (c *Conn) beginMessage(chunked bool) {
	c.msg = message{
		scanner: dataScanner{dotStuffed: !chunked, lenient: !c.cfg.RejectBareLineEndings, maxLine: c.cfg.MaxLine, maxSize: c.maxMessage(), atLineStart: true},
		start:   time.Now(), chunked: chunked, normalizer: normalizer{chunked: chunked, state: afterCRLF},
	}
}

func (c *Conn) maxMessage() int64 { return orDefault(c.cfg.MaxMessage, 64<<20) }

// maxDiscard returns how much of a rejected message is read before disconnecting. Most clients read replies only
// after sending the whole message. If disconnected earlier, they miss the rejection and retry.
func (c *Conn) maxDiscard() int64 { return 100 * c.maxMessage() }

// Body returns a reader for the current message, with dot-stuffing removed or BDAT chunks joined. It is valid
// during the backend's Data call. Its errors are *Fault, ErrReset, ErrDisconnected or network errors. After any of
// them, the Conn sends the reply, if any, and ignores the result of Data.
//
// The backend must not use the reader that go-smtp passes to Data, which fails. go-smtp would scan the data again
// octet by octet. That costs more than all other processing, and adds a second parser that could disagree about
// where the message ends.
func (c *Conn) Body() io.Reader { return bodyReader{c} }

// bodyReader is the reader that Conn.Body returns.
type bodyReader struct{ c *Conn }

func (b bodyReader) Read(p []byte) (n int, err error) {
	if !b.c.tryAcquire() {
		return 0, net.ErrClosed
	}
	defer b.c.release()
	defer b.c.recoverPanic(&err, errInternal) // io.EOF would signal a complete message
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
	// Send a pipelining client (RFC 3030 section 4.2) the previous message's reply before this one is stored, which
	// may be slow or fail.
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
	return 0, io.ErrUnexpectedEOF // Body was read outside a message
}

// copyReady copies validated octets to p, normalizing them and removing dot-stuffing (RFC 5321 section 4.5.2).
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

// readMore reads and validates more of the message, after the backend has consumed all ready octets.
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
			m.normalizer.pendingCRs = 0 // the withheld CR belongs to the end-of-data marker
		}
	}
	m.ready = n - m.terminatorLen
	return nil
}

// scan validates p and returns how many of its octets belong to the message or the current chunk.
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

// failMessage makes the message reader return err. If delayed is not nil, it is sent once the rest of the message
// has been discarded. Otherwise no reply is sent.
func (c *Conn) failMessage(err error, delayed *Fault) {
	c.mode, c.readErr, c.delayedFault = modeDataFailed, err, delayed
}

var errInternal = errors.New("strict: connection closed after an internal error")

var errUnread = errors.New("strict: message data must be read from Conn.Body")

// finishData handles go-smtp's attempt to drain the message after the backend has returned. It supplies the
// end-of-data marker if the backend read everything, and an error otherwise.
func (c *Conn) finishData() {
	if c.msg.done {
		c.inputBuf = append(c.inputBuf[:0], ".\r\n"...)
		c.input, c.mode = c.inputBuf, modeDataDone
		return
	}
	c.mode, c.readErr = modeDataRejected, errUnread
}

// fillBody reads more message data into the buffer.
func (c *Conn) fillBody() error {
	if c.msg.received >= growThreshold {
		c.growBuffer()
	}
	return c.fill(c.bodyDeadline(), true)
}

// bodyDeadline returns the deadline for the next read of message data. It enforces both the idle timeout and
// MinRate, which stops a client that trickles data.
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

// discardMore discards more of a rejected message, and sends the delayed reply when it reaches the end or
// maxDiscard.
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

// sendDelayedReply queues the rejection that was held until the end of a message or chunk: the Conn's own if there
// is one, or else go-smtp's.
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
