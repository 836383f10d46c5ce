package imap

import (
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapserver"
)

// adapterConn is the connection that go-imap thinks it has, with a client who is logged in from the start.
// It gets one command at a time, so when it reads, it has answered all before.
type adapterConn struct {
	net.Conn    // for its addresses
	s           *session
	pending     string // of the command
	discardLine bool   // the line that it writes next is not for the client
	panicMsg    string // it has caught a panic
	closed      chan struct{}
	closeOnce   func()
}

// serveAuthenticated returns when the session is over.
func (s *session) serveAuthenticated() {
	a := &adapterConn{Conn: s.conn, s: s, discardLine: true, closed: make(chan struct{})} // he has been greeted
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
		panic(a.panicMsg) // the door counts it, and tells the operator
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
		} else {
			s.badCommands, a.pending = 0, s.cmd.encode(s.pendingLiteral != nil)
		}
	}
	n := copy(p, a.pending)
	a.pending = a.pending[n:]
	return n, nil
}

// encode is a command as the library gets it. It would ask for a message before it knows that there is a
// place for it, so it is given an empty one: Append takes the real one from the wire.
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
	return a.s.write(p)
}

// Printf hears of panics, and of errors that are no *imap.Error. As the backend gives none of these, they
// are about a date or a name that cannot be read, and the client would be told of a bug in the server.
func (a *adapterConn) Printf(format string, args ...any) {
	switch {
	case strings.HasPrefix(format, "panic"):
		a.panicMsg = fmt.Sprintf(format, args...)
	case strings.HasPrefix(format, "handling"):
		a.s.respond(bad("%v", args[len(args)-1]))
		a.discardLine = true
	}
}

// Close is the last that the library does.
func (a *adapterConn) Close() error {
	a.closeOnce()
	return nil
}

// Its deadlines are for a whole command or literal, and would cut off a slow line. The wire has its own.
func (*adapterConn) SetDeadline(time.Time) error      { return nil }
func (*adapterConn) SetReadDeadline(time.Time) error  { return nil }
func (*adapterConn) SetWriteDeadline(time.Time) error { return nil }

// singleConnListener is a listener with one connection: the library takes them in no other way.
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

// backend is a session as the library calls it. Its errors are *imap.Error.
type backend struct{ *session }

var _ imapserver.SessionIMAP4rev2 = backend{} // which is: with NAMESPACE and MOVE

func (backend) Close() error { return nil }

// The library never gets these commands.
func (backend) Login(_, _ string) error                              { return bad("unknown command") }
func (backend) Idle(*imapserver.UpdateWriter, <-chan struct{}) error { return bad("unknown command") }
