package imap

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapserver"
)

// adapterConn is the connection that go-imap serves. It presents a preauthenticated client and supplies one command
// at a time, so when go-imap reads the next command, it has answered all earlier ones.
type adapterConn struct {
	net.Conn    // used only for its addresses
	s           *session
	pending     string // the part of the current command that go-imap has not read
	discardLine bool   // drop the next line that go-imap writes
	panicMsg    string // set if go-imap has recovered a panic
	closed      chan struct{}
	closeOnce   func()
}

// serveAuthenticated runs go-imap for a logged-in client until the session ends.
func (s *session) serveAuthenticated() {
	a := &adapterConn{Conn: s.conn, s: s, discardLine: true, closed: make(chan struct{})} // drop go-imap's greeting
	a.closeOnce = sync.OnceFunc(func() { close(a.closed) })
	server := imapserver.New(&imapserver.Options{
		Caps:   imap.CapSet{imap.CapIMAP4rev1: {}},
		Logger: a,
		NewSession: func(*imapserver.Conn) (imapserver.Session, *imapserver.GreetingData, error) {
			return backend{s}, &imapserver.GreetingData{PreAuth: true}, nil
		},
	})
	server.Serve(&singleConnListener{conn: a})
	if <-a.closed; a.panicMsg != "" {
		s.abort(errSessionEnded)
		panic(a.panicMsg) // mailbox.Listener counts and logs the panic
	}
}

func (a *adapterConn) Read(p []byte) (int, error) {
	s := a.s
	for a.pending == "" {
		if !s.nextCommand() {
			return 0, io.EOF
		}
		if err := s.validate(); err != nil {
			s.respond(err)
		} else if handler := s.extensionHandler(); handler != nil {
			s.respond(handler())
		} else if c, order, err := s.cmd.asSearch(); err != nil {
			s.respond(err)
		} else {
			s.badCommands, s.ordering, a.pending = 0, order, c.encode(s.pendingLiteral != nil)
		}
	}
	n := copy(p, a.pending)
	a.pending = a.pending[n:]
	return n, nil
}

// encode formats the command for go-imap. The message of an APPEND is replaced by an empty literal, because go-imap
// would request it before checking that it can be stored. Append reads the real message from the transport.
func (c *command) encode(hasMessage bool) string {
	if hasMessage {
		return c.tag + " " + c.verb + c.args + "{0+}\r\n\r\n"
	}
	return c.tag + " " + c.verb + c.args + "\r\n"
}

func (a *adapterConn) Write(p []byte) (int, error) {
	if a.discardLine {
		a.discardLine = p[len(p)-1] != '\n'
		return len(p), nil
	}
	if bytes.HasSuffix(p, []byte(invalidUTF7+"\r\n")) && bytes.HasPrefix(p, []byte(a.s.cmd.tag+" BAD ")) {
		a.s.respondToInvalidName()
		return len(p), nil
	}
	return a.s.Write(p)
}

// invalidUTF7 ends go-imap's error text for a wrongly encoded folder name. The error itself is not exported.
const invalidUTF7 = "utf7: invalid UTF-7"

// respondToInvalidName answers a command whose folder name or pattern is not in modified UTF-7 (RFC 3501 section 5.1.3).
// go-imap reports a syntax error, but the grammar allows such a name. It only matches no folder.
func (s *session) respondToInvalidName() {
	if s.cmd.verb == "LIST" || s.cmd.verb == "LSUB" {
		s.respond(nil)
	} else {
		s.respond(no(imap.ResponseCodeCannot, `the folder name is not valid modified UTF-7; write "&" as "&-"`))
	}
}

// Printf implements go-imap's logger, which receives panics and errors other than *imap.Error. The backend returns
// only *imap.Error, so such an error means an unparsable date or name. Printf responds with BAD, where go-imap
// would report a server bug.
func (a *adapterConn) Printf(format string, args ...any) {
	switch {
	case strings.HasPrefix(format, "panic"):
		a.panicMsg = fmt.Sprintf(format, args...)
	case strings.HasPrefix(format, "handling"):
		if text := fmt.Sprint(args[len(args)-1]); strings.HasSuffix(text, invalidUTF7) {
			a.s.respondToInvalidName()
		} else {
			a.s.respond(bad("%s", text))
		}
		a.discardLine = true
	}
}

// Close signals that go-imap has finished with the session.
func (a *adapterConn) Close() error {
	a.closeOnce()
	return nil
}

// SetDeadline and its two variants do nothing. go-imap's deadlines cover a whole command or literal, and would
// disconnect slow clients. The transport sets its own.
func (*adapterConn) SetDeadline(time.Time) error      { return nil }
func (*adapterConn) SetReadDeadline(time.Time) error  { return nil }
func (*adapterConn) SetWriteDeadline(time.Time) error { return nil }

// singleConnListener is a net.Listener that returns one connection. go-imap accepts connections only from a
// listener.
type singleConnListener struct {
	conn     net.Conn
	accepted bool
}

func (l *singleConnListener) Accept() (net.Conn, error) {
	if l.accepted {
		return nil, net.ErrClosed
	}
	l.accepted = true
	return l.conn, nil
}

func (l *singleConnListener) Close() error   { return nil }
func (l *singleConnListener) Addr() net.Addr { return l.conn.LocalAddr() }

// backend adapts a session to go-imap's session interface. Its methods return errors of type *imap.Error.
type backend struct{ *session }

var _ imapserver.SessionIMAP4rev2 = backend{} // adds NAMESPACE and MOVE

func (backend) Close() error { return nil }

// Login and Idle are never called, because the session handles these commands itself.
func (backend) Login(_, _ string) error                              { return bad("unknown command") }
func (backend) Idle(*imapserver.UpdateWriter, <-chan struct{}) error { return bad("unknown command") }
