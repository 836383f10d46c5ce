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
		return c.stopping()
	}
	c.verb, c.path = "", c.path[:0]
	by := c.deadline(time.Now())
	if len(c.again) > 0 { // chunks that count as nothing could come for hours
		by = c.bodyDeadline()
	}
	line, n, err := c.readLine(by)
	if err != nil {
		return c.survive(err)
	}
	c.use(n)
	if c.mode == answering {
		c.order("AUTH", nil)
		c.line = append(append(c.line[:0], bytes.TrimRight(line, " \t")...), '\r', '\n')
		c.hand = c.line
		return nil
	}
	verb, arg := cutCommand(line)
	c.verb = verb
	if !c.spoken {
		c.spoken = true
		if verb == "PROXY" || len(line) == 0 && bytes.HasPrefix(c.pending(), proxyV2[2:]) {
			c.hangUp(stranger())
			return nil
		}
	}
	if verb == "BDAT" {
		return c.firstChunk(arg)
	}
	c.again = c.again[:0]
	if verb == "STARTTLS" {
		return c.startTLS(arg)
	}
	if !c.bringsMail(verb) {
		return nil
	}
	if f := tooMuch(verb, arg); f != nil {
		c.answer(f)
		return nil
	}
	if f := c.before(verb, arg); f != nil {
		if verb == "MAIL" || verb == "RCPT" {
			c.standIn(verb, arg) // for Path: who was refused?
		}
		c.say(f)
		if f.turn != nil {
			c.turn(f.turn)
		}
		return nil
	}
	switch verb {
	case "MAIL", "RCPT":
		if arg, err = c.standIn(verb, arg); err != nil {
			return c.survive(err)
		}
		c.order(verb, arg)
	case "EHLO", "HELO":
		c.order(verb, []byte("client")) // the Watcher has heard the name, which may be none
	case "DATA", "RSET", "NOOP", "VRFY", "QUIT", "AUTH", "HELP", "EXPN":
		c.order(verb, arg)
	default:
		c.answer(unknown())
	}
	return nil
}

// proxyV2 begins the PROXY header of version 2.
var proxyV2 = []byte("\r\n\r\n\x00\r\nQUIT\n")

// stranger sends away what comes through a load balancer that nobody has named. Were its header answered as a command,
// each reply would be taken for that to the next one, and mail would go back to its sender.
func stranger() *Fault {
	return fault(Balancer, 421, mail.Status{4, 3, 5}, "this load balancer is not configured in smtpd.proxies").hangUp()
}

// cutCommand takes a line apart. Blanks and tabs at its end mean nothing (RFC 5321 section 4.1.1).
func cutCommand(line []byte) (verb string, arg []byte) {
	word, arg, _ := bytes.Cut(bytes.TrimRight(line, " \t"), []byte{' '})
	return verbOf(word), bytes.TrimLeft(arg, " ")
}

// tooMuch refuses words behind a command that has none.
func tooMuch(verb string, arg []byte) *Fault {
	if len(arg) > 0 && (verb == "RSET" || verb == "QUIT") {
		return fault(Syntax, 501, status554, verb+" takes no argument")
	}
	return nil
}

// survive answers what was wrong with a line, after which the session goes on.
func (c *Conn) survive(err error) error {
	var f *Fault
	if errors.As(err, &f) && !f.HangUp {
		c.answer(f)
		return nil
	}
	return err
}

// bringsMail counts the commands that bring no mail forward, and ends the
// session when there are too many.
func (c *Conn) bringsMail(verb string) bool {
	switch verb {
	case "MAIL", "RCPT", "DATA", "BDAT", "QUIT", "AUTH":
		return true
	}
	c.junk++
	if c.cfg.MaxJunk == 0 || c.junk <= c.cfg.MaxJunk {
		return true
	}
	c.hangUp(fault(Errors, 421, status421, "too many commands without a message; closing the connection"))
	return false
}

// before is what is said to a command in go-smtp's place; nil: nothing.
func (c *Conn) before(verb string, arg []byte) *Fault {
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
	if a, ok := c.watch.Command(verb, arg); ok {
		return &Fault{Reply: a.Reply, Cause: Watched, HangUp: a.HangUp, turn: a.Turn}
	}
	return nil
}

// say is answer for replies that may be positive.
func (c *Conn) say(f *Fault) {
	if f.Positive() {
		c.out = appendReply(c.out, f.Reply)
		return
	}
	c.answer(f)
}

// order gives go-smtp a command.
func (c *Conn) order(verb string, arg []byte) {
	b := append(c.line[:0], verb...)
	if len(arg) > 0 {
		b = append(b, ' ')
		b = append(b, arg...)
	}
	b = append(b, '\r', '\n')
	c.line, c.hand = b, b
	c.verb, c.mode = verb, asked
}

// verbOf is a verb in capitals, without an allocation where it is a usual one;
// empty for what cannot be a verb.
func verbOf(word []byte) string {
	var up [10]byte
	if len(word) > len(up) {
		return ""
	}
	for i, ch := range word {
		if 'a' <= ch && ch <= 'z' {
			ch -= 'a' - 'A'
		}
		if ch < 'A' || ch > 'Z' {
			return ""
		}
		up[i] = ch
	}
	for _, v := range [...]string{"MAIL", "RCPT", "DATA", "BDAT", "EHLO", "RSET", "QUIT", "NOOP", "HELO", "STARTTLS", "VRFY", "HELP", "EXPN", "AUTH"} {
		if string(up[:len(word)]) == v {
			return v
		}
	}
	return string(up[:len(word)])
}

func (c *Conn) maxCommand() int {
	return min(orDefault(c.cfg.MaxCommand, 2000), lineBuffer/2)
}

// readLine reads a command line. It returns it without its CRLF, and the octets
// to use with it; it is good until the next fill. A line that is not acceptable
// is used already and gives a *Fault. The whole of it must have come by a time.
func (c *Conn) readLine(by time.Time) (line []byte, n int, err error) {
	seen := 0
	for {
		p := c.pending()
		if c.secured == nil && isHello(p) {
			return nil, 0, fault(Handshake, 554, status551, "this port does not use implicit TLS; use STARTTLS or the SSL/TLS port").hangUp()
		}
		if i := bytes.IndexByte(p[seen:], '\n'); i >= 0 {
			n = seen + i + 1
			line, f := c.checkLine(p[:n])
			c.tapLine(line)
			if f != nil {
				c.use(n)
				return nil, 0, f
			}
			return line, n, nil
		}
		if len(p) >= c.maxCommand() {
			c.tapLine(nil)
			return nil, 0, c.skipLine(by)
		}
		seen = len(p)
		if err := c.fill(by, false); err != nil {
			return nil, 0, err
		}
	}
}

func (c *Conn) tapLine(line []byte) {
	if c.tapReplies(); !c.reread {
		c.tap.CommandReceived(line, c.mode == answering)
	}
	c.reread = false
}

// isHello reports whether octets begin a TLS handshake (RFC 8446 section 5.1), and no command.
func isHello(p []byte) bool { return len(p) >= 2 && p[0] == 22 && p[1] == 3 }

// checkLine gives a line without its end. That is CRLF (RFC 5321 section 2.3.8); a
// single LF is taken for one where stray ones are mended, for here nobody else reads the
// line, and go-smtp gets it with CRLF.
func (c *Conn) checkLine(p []byte) ([]byte, *Fault) {
	line, crlf := bytes.CutSuffix(p, []byte("\r\n"))
	if !c.cfg.RefuseStray {
		line = bytes.TrimRight(p[:len(p)-1], "\r")
	} else if !crlf {
		return nil, fault(LineEnding, 500, status552, "bare LF received; commands must end in CRLF")
	}
	switch {
	case bytes.IndexByte(line, '\r') >= 0 || bytes.IndexByte(line, 0) >= 0:
		return nil, fault(LineEnding, 500, status552, "command contains a bare CR or NUL")
	case len(p) > c.maxCommand():
		return nil, c.longLine()
	case !utf8.Valid(line):
		return nil, fault(Syntax, 500, status552, "command is not valid ASCII or UTF-8")
	}
	return line, nil
}

func (c *Conn) longLine() *Fault {
	return fault(Syntax, 500, status552, "command is longer than "+strconv.Itoa(c.maxCommand())+" octets")
}

// skipLine passes over the rest of a line that is too long.
func (c *Conn) skipLine(by time.Time) error {
	for skipped := 0; skipped < maxSkip; {
		p := c.pending()
		if i := bytes.IndexByte(p, '\n'); i >= 0 {
			c.use(i + 1)
			return c.longLine()
		}
		skipped += len(p)
		c.use(len(p))
		if err := c.fill(by, false); err != nil {
			return err
		}
	}
	return c.longLine().hangUp()
}

// Unread puts octets in front of what the client sends, a PROXY header's reader
// having read too far. It is used before all else, with at most 4 KiB.
func (c *Conn) Unread(b []byte) {
	if c.w != 0 || len(b) > len(c.buf)/2 {
		panic("strict: Unread called too late or with too much data")
	}
	c.w = copy(c.buf, b)
}

// Early waits a while before go-smtp may greet, and refuses a client who speaks
// first: RFC 5321 section 3.1 makes it wait for the greeting; a program that
// only pours out mail does not. The error says why the session has ended; Close
// it then.
func (c *Conn) Early(wait time.Duration) error {
	err := error(nil)
	if len(c.pending()) == 0 {
		err = c.fill(time.Now().Add(wait), false)
	}
	var f *Fault
	switch {
	case err == nil && (bytes.HasPrefix(c.pending(), []byte("PROXY ")) || bytes.HasPrefix(c.pending(), proxyV2)):
		f = stranger()
	case err == nil:
		f = fault(Early, 554, status551, "protocol error: data sent before the greeting").hangUp()
	case errors.As(err, &f) && f.Cause == Timeout:
		return nil
	case f == nil:
		c.broken(err)
		return err
	}
	c.hangUp(f)
	return f
}

// Refuse says why a connection is not taken, before go-smtp may greet. Close it
// then.
func (c *Conn) Refuse(r mail.Reply) {
	c.hangUp(&Fault{Reply: r, Cause: Watched})
	c.linger = false // it has said nothing
}
