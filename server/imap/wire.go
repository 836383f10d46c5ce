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
	readLimit  = 35 * time.Minute // RFC 3501 section 5.4 asks for 30
	writeLimit = 10 * time.Minute // a modem takes ten seconds
)

// errOver is of a session that has said all.
var errOver = errors.New("session ended")

// wire is a connection with its buffers and its clocks.
type wire struct {
	ctx    context.Context
	link   net.Conn // the connection, or TLS over it
	r      *bufio.Reader
	w      *mailbox.Outlet
	secure bool
	until  time.Time // it ends then, however busy it is; zero: never

	announced *literal // at the end of the last line, and not read yet
	aside     bool     // another goroutine reads than writes
	over      error    // why nothing more is written
}

func newWire(ctx context.Context, c *mailbox.Conn) *wire {
	w := &wire{ctx: ctx, link: c}
	w.r, w.w = bufio.NewReader(reader{w}), c.Desk().Buffers().Outlet(writer{w})
	return w
}

// reader sends what was answered before it waits: commands may come many at a time.
type reader struct{ *wire }

func (r reader) Read(p []byte) (int, error) {
	if !r.aside {
		if err := r.w.Flush(); err != nil {
			return 0, err
		}
	}
	deadline := r.until
	if deadline.IsZero() {
		deadline = time.Now().Add(readLimit)
	}
	r.link.SetReadDeadline(deadline)
	if err := r.ctx.Err(); err != nil { // it may have ended before that
		return 0, err
	}
	return r.link.Read(p)
}

// writer waits for a slow line as long as that takes something.
type writer struct{ *wire }

func (w writer) Write(p []byte) (int, error) {
	w.link.SetWriteDeadline(time.Now().Add(writeLimit))
	n, err := w.link.Write(p)
	if err != nil {
		w.cut(err)
	}
	return n, err
}

// write adds to the answer.
func (w *wire) write(p []byte) (int, error) {
	if w.over != nil {
		return 0, w.over
	}
	return w.w.Write(p)
}

// say adds a line to the answer. Who says many looks at over.
func (w *wire) say(format string, args ...any) {
	if w.over == nil {
		fmt.Fprintf(w.w, format+"\r\n", args...)
	}
}

// bye says the last line.
func (w *wire) bye(words string) {
	w.say("* BYE %s", words)
	w.cut(errOver)
}

// cut ends the session without another byte, even in the midst of a literal.
func (w *wire) cut(why error) {
	if w.over == nil {
		w.over = why
	}
}

func (w *wire) close() {
	if w.w.Flush() == nil && w.secure {
		w.link.Close() // OpenSSL takes an end without TLS's own for an attack
	}
}
