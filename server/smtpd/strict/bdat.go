package strict

import (
	"bytes"
	"strconv"

	"bsmtpd/mail"
)

// firstChunk begins a message with BDAT (RFC 3030). go-smtp gets it as a DATA:
//
//	client            Conn              go-smtp       backend
//	BDAT 3      ─►    DATA        ─►
//	                              ◄─    354           (not passed on)
//	abc         ─►    abc                       ─►    Body
//	            ◄─    250 3 octets
//	BDAT 2 LAST ─►
//	xy          ─►    xy, the end               ─►    Body
//	                  "."         ─►            ◄─    queued
//	            ◄─                ◄─    250
//
// Thus it has one command and one reply for one message, on one goroutine. Were
// it given BDAT, it would pass the chunks to a goroutine of its own; RSET does
// not wait for that goroutine, which then sends its result to whichever message
// waits for one (conn.go of go-smtp 0.25.1: handleBdat reads c.dataResult when
// the backend has returned, and the next message has replaced it by then).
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

// saveChunkRejection remembers what was said to a chunk that was refused. A client that does not wait for
// answers has sent the others already: they are thrown away, each hears the same, and all are one
// mistake (RFC 3030 section 2).
func (c *Conn) saveChunkRejection(reply []byte) {
	c.chunkRejection = c.chunkRejection[:0]
	if c.msg.chunked && !c.msg.lastChunk {
		c.chunkRejection = append(c.chunkRejection, reply...)
	}
}

// parseChunk reads "size [LAST]". Where the size cannot be read, the octets of the
// chunk cannot be told from commands; where it is absurd, they cannot be passed
// over. Both end the session.
func (c *Conn) parseChunk(arg []byte) *Fault {
	m := &c.msg
	size, rest, _ := bytes.Cut(arg, []byte{' '})
	last := len(rest) == 4 && bytes.EqualFold(rest, []byte("LAST"))
	// RFC 3030 2: chunk-size ::= 1*DIGIT, so a size beyond all integers is large
	// rather than wrong.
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

// isNumber reports 1*DIGIT. strconv does not: it stops where a number becomes too
// large, and does not see the letters behind.
func isNumber(b []byte) bool {
	for _, ch := range b {
		if ch < '0' || ch > '9' {
			return false
		}
	}
	return len(b) > 0
}

// chunkDone follows the last octet of a chunk.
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

// lastChunkDone ends the message.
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

// nextChunk reads the command between two chunks. go-smtp is in the middle of a
// DATA, waiting for the backend, and does not see it.
func (c *Conn) nextChunk() error {
	line, n, err := c.readLine(c.bodyDeadline()) // or tiny chunks could come for hours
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
		// First go-smtp's DATA ends, in an error whose reply nobody hears. Then
		// the command is read again.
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
