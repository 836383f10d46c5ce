package strict

import (
	"bytes"
	"strconv"

	"bsmtpd/mail"
)

// firstChunk handles the first BDAT command of a message (RFC 3030). It presents the message to go-smtp as DATA:
//
//	client            Conn              go-smtp       backend
//	BDAT 3      ─►    DATA        ─►
//	                              ◄─    354           (not forwarded)
//	abc         ─►    abc                       ─►    Body
//	            ◄─    250 3 octets
//	BDAT 2 LAST ─►
//	xy          ─►    xy, EOF                   ─►    Body
//	                  "."         ─►            ◄─    queued
//	            ◄─                ◄─    250
//
// go-smtp thus handles one command and one final reply per message, on one goroutine. Its own BDAT passes the
// chunks to a second goroutine. RSET does not wait for that goroutine, which then delivers its result to a later
// message. (In conn.go of go-smtp 0.26.0, handleBdat reads c.dataResult after the backend returns, when the next
// message may have replaced it.)
func (c *Conn) firstChunk(arg []byte) error {
	prev := c.msg
	c.beginMessage(true)
	if len(c.chunkRejection) > 0 {
		c.msg.start, c.msg.received = prev.start, prev.received
	}
	if f := c.parseChunk(arg); f != nil {
		return f
	}
	if len(c.chunkRejection) > 0 {
		c.mode = modeDiscard
		return nil
	}
	if f := c.intercept("BDAT", arg); f != nil {
		c.mode, c.delayedFault = modeDiscard, f
		return nil
	}
	c.forwardCommand("DATA", nil)
	c.verb = "BDAT"
	return nil
}

// saveChunkRejection saves the reply to a rejected chunk. A pipelining client has already sent the remaining
// chunks. They are discarded, get the same reply, and together count as one error (RFC 3030 section 2).
func (c *Conn) saveChunkRejection(reply []byte) {
	c.chunkRejection = c.chunkRejection[:0]
	if c.msg.chunked && !c.msg.lastChunk {
		c.chunkRejection = append(c.chunkRejection, reply...)
	}
}

// parseChunk parses the BDAT argument "size [LAST]". Any fault ends the session: without a valid size, chunk data
// cannot be distinguished from commands, and a huge chunk cannot be skipped.
func (c *Conn) parseChunk(arg []byte) *Fault {
	m := &c.msg
	size, rest, _ := bytes.Cut(arg, []byte{' '})
	last := len(rest) == 4 && bytes.EqualFold(rest, []byte("LAST"))
	// chunk-size is 1*DIGIT (RFC 3030 section 2), so a size that overflows is too large, not a syntax error.
	n, err := strconv.ParseUint(string(size), 10, 62)
	if !isNumber(size) || len(rest) > 0 && !last {
		return newFault(CauseSyntax, 501, status554, "expected BDAT size [LAST]").withHangUp()
	}
	if err != nil || int64(n) > c.maxDiscard()-m.received {
		return tooLarge(c.maxMessage()).withHangUp()
	}
	m.chunkSize, m.chunkLeft, m.lastChunk, m.betweenChunks = int64(n), int64(n), last, false
	return nil
}

// isNumber reports whether b matches 1*DIGIT. strconv cannot check this, because it stops at an overflow and
// ignores the remaining characters.
func isNumber(b []byte) bool {
	for _, ch := range b {
		if ch < '0' || ch > '9' {
			return false
		}
	}
	return len(b) > 0
}

// chunkDone is called after the last octet of a chunk. It ends the message, acknowledges the chunk or, if that is
// done, reads the next command.
func (c *Conn) chunkDone() error {
	m := &c.msg
	switch {
	case m.lastChunk:
		c.lastChunkDone()
	case m.betweenChunks:
		return c.nextChunk()
	default:
		m.betweenChunks = true
		c.out = appendReply(c.out, mail.Reply{Code: 250, Status: status200, Text: strconv.FormatInt(m.chunkSize, 10) + " octets received"})
	}
	return nil
}

// lastChunkDone completes the message after the LAST chunk.
func (c *Conn) lastChunkDone() {
	m := &c.msg
	m.scanner.finish()
	if f := m.scanner.fault; f != nil {
		c.failMessage(f, f)
		return
	}
	m.normalizer.finish()
	m.done = true
}

// nextChunk reads and handles a command between two chunks. go-smtp does not receive it, because it is still
// waiting for the backend's Data to return.
func (c *Conn) nextChunk() error {
	line, n, err := c.readLine(c.bodyDeadline()) // enforce MinRate, or tiny chunks could continue for hours
	if err != nil {
		return c.handleLineError(err)
	}
	verb, arg := cutCommand(line)
	if f := checkNoArgument(verb, arg); f != nil {
		c.consume(n)
		c.rejectCommand(f)
		return nil
	}
	switch verb {
	case "RSET", "EHLO", "HELO", "QUIT":
		// Abort go-smtp's DATA and suppress its reply. The command stays in the buffer and is then read again.
		c.failMessage(ErrReset, nil)
		c.reread = true
		return nil
	}
	c.consume(n)
	if !c.checkJunkLimit(verb) {
		return nil
	}
	switch verb {
	case "BDAT":
		if f := c.parseChunk(arg); f != nil {
			return f
		}
	case "NOOP":
		c.out = appendReply(c.out, mail.Reply{Code: 250, Status: status200, Text: "ok"})
	case "MAIL", "RCPT", "DATA", "STARTTLS", "AUTH":
		c.rejectCommand(badSequence("command not allowed during BDAT"))
	default:
		c.rejectCommand(unknownCommand())
	}
	return nil
}
