package strict

import (
	"bytes"
	"errors"
	"strconv"
	"time"
	"unicode/utf8"

	"bsmtpd/mail"
)

const maxSkip = 64 << 10 // octets of an over-long line that are skipped before hanging up

// nextCommand reads a command line and gives it to go-smtp, or answers it. An
// error ends the session.
func (c *Conn) nextCommand() error {
	if c.finishing.Load() {
		return c.stopFault()
	}
	c.verb, c.path = "", c.path[:0]
	deadline := c.idleDeadline(time.Now())
	if len(c.chunkRejection) > 0 { // chunks that count as nothing could come for hours
		deadline = c.bodyDeadline()
	}
	line, n, err := c.readLine(deadline)
	if err != nil {
		return c.handleLineError(err)
	}
	c.consume(n)
	if c.mode == modeSASL {
		c.forwardCommand("AUTH", nil)
		c.inputBuf = append(append(c.inputBuf[:0], bytes.TrimRight(line, " \t")...), '\r', '\n')
		c.input = c.inputBuf
		return nil
	}
	verb, arg := cutCommand(line)
	c.verb = verb
	if !c.sawCommand {
		c.sawCommand = true
		if verb == "PROXY" || len(line) == 0 && bytes.HasPrefix(c.pending(), proxyV2Signature[2:]) {
			c.hangUp(untrustedProxy())
			return nil
		}
	}
	if verb == "BDAT" {
		return c.firstChunk(arg)
	}
	c.chunkRejection = c.chunkRejection[:0]
	if verb == "STARTTLS" {
		return c.startTLS(arg)
	}
	if !c.checkJunkLimit(verb) {
		return nil
	}
	if f := checkNoArgument(verb, arg); f != nil {
		c.rejectCommand(f)
		return nil
	}
	if f := c.intercept(verb, arg); f != nil {
		if verb == "MAIL" || verb == "RCPT" {
			c.substitutePath(verb, arg) // for Path: who was refused?
		}
		c.sendIntercepted(f)
		if f.atrn != nil {
			c.runATRN(f.atrn)
		}
		return nil
	}
	switch verb {
	case "MAIL", "RCPT":
		if arg, err = c.substitutePath(verb, arg); err != nil {
			return c.handleLineError(err)
		}
		c.forwardCommand(verb, arg)
	case "EHLO", "HELO":
		c.forwardCommand(verb, []byte("client")) // the Watcher has heard the name, which may be none
	case "DATA", "RSET", "NOOP", "VRFY", "QUIT", "AUTH", "HELP", "EXPN":
		c.forwardCommand(verb, arg)
	default:
		c.rejectCommand(unknownCommand())
	}
	return nil
}

// proxyV2Signature begins the PROXY header of version 2.
var proxyV2Signature = []byte("\r\n\r\n\x00\r\nQUIT\n")

// untrustedProxy sends away what comes through a load balancer that nobody has named. Were its header answered as a command,
// each reply would be taken for that to the next one, and mail would go back to its sender.
func untrustedProxy() *Fault {
	return newFault(CauseProxy, 421, mail.Status{4, 3, 5}, "this load balancer is not configured in smtpd.proxies").withHangUp()
}

// cutCommand takes a line apart. Blanks and tabs at its end mean nothing (RFC 5321 section 4.1.1).
func cutCommand(line []byte) (verb string, arg []byte) {
	word, arg, _ := bytes.Cut(bytes.TrimRight(line, " \t"), []byte{' '})
	return parseVerb(word), bytes.TrimLeft(arg, " ")
}

// checkNoArgument refuses words behind a command that has none.
func checkNoArgument(verb string, arg []byte) *Fault {
	if len(arg) > 0 && (verb == "RSET" || verb == "QUIT") {
		return newFault(CauseSyntax, 501, status554, verb+" takes no argument")
	}
	return nil
}

// handleLineError answers what was wrong with a line, after which the session goes on.
func (c *Conn) handleLineError(err error) error {
	var f *Fault
	if errors.As(err, &f) && !f.HangUp {
		c.rejectCommand(f)
		return nil
	}
	return err
}

// checkJunkLimit counts the commands that bring no mail forward, and ends the
// session when there are too many.
func (c *Conn) checkJunkLimit(verb string) bool {
	switch verb {
	case "MAIL", "RCPT", "DATA", "BDAT", "QUIT", "AUTH":
		return true
	}
	c.junkCount++
	if c.cfg.MaxJunkCommands == 0 || c.junkCount <= c.cfg.MaxJunkCommands {
		return true
	}
	c.hangUp(newFault(CauseErrors, 421, status470, "too many commands without a message; closing the connection"))
	return false
}

// intercept is what is said to a command in go-smtp's place; nil: nothing.
func (c *Conn) intercept(verb string, arg []byte) *Fault {
	switch verb {
	case "MAIL", "RCPT", "DATA", "BDAT", "AUTH":
		// After STARTTLS go-smtp does not know that it has to forget the greeting.
		if !c.greeted {
			return badSequence("send EHLO first")
		}
	case "ATRN":
		if len(c.pending()) > 0 { // what follows would be taken for the server's greeting
			return badSequence("improper command pipelining after ATRN")
		}
	}
	if a, ok := c.hooks.Command(verb, arg); ok {
		return &Fault{Reply: a.Reply, Cause: CauseHook, HangUp: a.HangUp, atrn: a.ATRN}
	}
	return nil
}

// sendIntercepted is answer for replies that may be positive.
func (c *Conn) sendIntercepted(f *Fault) {
	if f.Positive() {
		c.out = appendReply(c.out, f.Reply)
		return
	}
	c.rejectCommand(f)
}

// forwardCommand gives go-smtp a command.
func (c *Conn) forwardCommand(verb string, arg []byte) {
	b := append(c.inputBuf[:0], verb...)
	if len(arg) > 0 {
		b = append(b, ' ')
		b = append(b, arg...)
	}
	b = append(b, '\r', '\n')
	c.inputBuf, c.input = b, b
	c.verb, c.mode = verb, modeAwaitReply
}

// parseVerb is a verb in capitals, without an allocation where it is a usual one;
// empty for what cannot be a verb.
func parseVerb(word []byte) string {
	var upper [10]byte
	if len(word) > len(upper) {
		return ""
	}
	for i, ch := range word {
		if 'a' <= ch && ch <= 'z' {
			ch -= 'a' - 'A'
		}
		if ch < 'A' || ch > 'Z' {
			return ""
		}
		upper[i] = ch
	}
	for _, v := range [...]string{"MAIL", "RCPT", "DATA", "BDAT", "EHLO", "RSET", "QUIT", "NOOP", "HELO", "STARTTLS", "VRFY", "HELP", "EXPN", "AUTH"} {
		if string(upper[:len(word)]) == v {
			return v
		}
	}
	return string(upper[:len(word)])
}

func (c *Conn) maxCommand() int {
	return min(orDefault(c.cfg.MaxCommand, 2000), lineBufferSize/2)
}

// readLine reads a command line. It returns it without its CRLF, and the octets
// to use with it; it is good until the next fill. A line that is not acceptable
// is used already and gives a *Fault. The whole of it must have come by a time.
func (c *Conn) readLine(deadline time.Time) (line []byte, n int, err error) {
	scanned := 0
	for {
		p := c.pending()
		if c.tlsState == nil && isTLSHandshake(p) {
			return nil, 0, newFault(CauseHandshake, 554, status551, "this port does not use implicit TLS; use STARTTLS or the SSL/TLS port").withHangUp()
		}
		if i := bytes.IndexByte(p[scanned:], '\n'); i >= 0 {
			n = scanned + i + 1
			line, f := c.checkLine(p[:n])
			c.traceLine(line)
			if f != nil {
				c.consume(n)
				return nil, 0, f
			}
			return line, n, nil
		}
		if len(p) >= c.maxCommand() {
			c.traceLine(nil)
			return nil, 0, c.skipLine(deadline)
		}
		scanned = len(p)
		if err := c.fill(deadline, false); err != nil {
			return nil, 0, err
		}
	}
}

func (c *Conn) traceLine(line []byte) {
	if c.traceReplies(); !c.reread {
		c.trace.CommandReceived(line, c.mode == modeSASL)
	}
	c.reread = false
}

// isTLSHandshake reports whether octets begin a TLS handshake (RFC 8446 section 5.1), and no command.
func isTLSHandshake(p []byte) bool { return len(p) >= 2 && p[0] == 22 && p[1] == 3 }

// checkLine gives a line without its end. That is CRLF (RFC 5321 section 2.3.8); a
// single LF is taken for one where stray ones are mended, for here nobody else reads the
// line, and go-smtp gets it with CRLF.
func (c *Conn) checkLine(p []byte) ([]byte, *Fault) {
	line, crlf := bytes.CutSuffix(p, []byte("\r\n"))
	if !c.cfg.RejectBareLineEndings {
		line = bytes.TrimRight(p[:len(p)-1], "\r")
	} else if !crlf {
		return nil, newFault(CauseLineEnding, 500, status552, "bare LF received; commands must end in CRLF")
	}
	switch {
	case bytes.IndexByte(line, '\r') >= 0 || bytes.IndexByte(line, 0) >= 0:
		return nil, newFault(CauseLineEnding, 500, status552, "command contains a bare CR or NUL")
	case len(p) > c.maxCommand():
		return nil, c.lineTooLong()
	case !utf8.Valid(line):
		return nil, newFault(CauseSyntax, 500, status552, "command is not valid ASCII or UTF-8")
	}
	return line, nil
}

func (c *Conn) lineTooLong() *Fault {
	return newFault(CauseSyntax, 500, status552, "command is longer than "+strconv.Itoa(c.maxCommand())+" octets")
}

// skipLine passes over the rest of a line that is too long.
func (c *Conn) skipLine(deadline time.Time) error {
	for skipped := 0; skipped < maxSkip; {
		p := c.pending()
		if i := bytes.IndexByte(p, '\n'); i >= 0 {
			c.consume(i + 1)
			return c.lineTooLong()
		}
		skipped += len(p)
		c.consume(len(p))
		if err := c.fill(deadline, false); err != nil {
			return err
		}
	}
	return c.lineTooLong().withHangUp()
}

// Unread puts octets in front of what the client sends, a PROXY header's reader
// having read too far. It is used before all else, with at most 4 KiB.
func (c *Conn) Unread(b []byte) {
	if c.w != 0 || len(b) > len(c.buf)/2 {
		panic("strict: Unread called too late or with too much data")
	}
	c.w = copy(c.buf, b)
}

// CheckEarlyTalker waits a while before go-smtp may greet, and refuses a client who speaks
// first: RFC 5321 section 3.1 makes it wait for the greeting; a program that
// only pours out mail does not. The error says why the session has ended; Close
// it then.
func (c *Conn) CheckEarlyTalker(wait time.Duration) error {
	err := error(nil)
	if len(c.pending()) == 0 {
		err = c.fill(time.Now().Add(wait), false)
	}
	var f *Fault
	switch {
	case err == nil && (bytes.HasPrefix(c.pending(), []byte("PROXY ")) || bytes.HasPrefix(c.pending(), proxyV2Signature)):
		f = untrustedProxy()
	case err == nil:
		f = newFault(CauseEarlyTalker, 554, status551, "protocol error: data sent before the greeting").withHangUp()
	case errors.As(err, &f) && f.Cause == CauseTimeout:
		return nil
	case f == nil:
		c.endWithError(err)
		return err
	}
	c.hangUp(f)
	return f
}

// Reject says why a connection is not taken, before go-smtp may greet. Close it
// then.
func (c *Conn) Reject(r mail.Reply) {
	c.hangUp(&Fault{Reply: r, Cause: CauseHook})
	c.linger = false // it has said nothing
}
