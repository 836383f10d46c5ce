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

// library is the connection that go-imap thinks it has, with a client who is logged in from the start.
// It gets one command at a time, so when it reads, it has answered all before.
type library struct {
	net.Conn // for its addresses
	s        *session
	unread   string // of the command
	mute     bool   // the line that it writes next is not for the client
	bug      string // it has caught a panic
	ended    chan struct{}
	end      func()
}

// serveByLibrary returns when the session is over.
func (s *session) serveByLibrary() {
	l := &library{Conn: s.conn, s: s, mute: true, ended: make(chan struct{})} // he has been greeted
	l.end = sync.OnceFunc(func() { close(l.ended) })
	server := imapserver.New(&imapserver.Options{
		Caps:   imap.CapSet{imap.CapIMAP4rev1: {}},
		Logger: l,
		NewSession: func(*imapserver.Conn) (imapserver.Session, *imapserver.GreetingData, error) {
			return backend{s}, &imapserver.GreetingData{PreAuth: true}, nil
		},
	})
	server.Serve(&once{conn: l})
	if <-l.ended; l.bug != "" {
		s.cut(errOver)
		panic(l.bug) // the door counts it, and tells the operator
	}
}

func (l *library) Read(p []byte) (int, error) {
	s := l.s
	for l.unread == "" {
		if !s.next() {
			return 0, io.EOF
		}
		if err := s.valid(); err != nil {
			s.answer(err)
		} else if own := s.extra(); own != nil {
			s.answer(own())
		} else {
			s.mistakes, l.unread = 0, s.now.line(s.announced != nil)
		}
	}
	n := copy(p, l.unread)
	l.unread = l.unread[n:]
	return n, nil
}

// line is a command as the library gets it. It would ask for a message before it knows that there is a
// place for it, so it is given an empty one: Append takes the real one from the wire.
func (c *command) line(message bool) string {
	if message {
		return c.tag + " " + c.verb + c.args + "{0+}\r\n\r\n"
	}
	return c.tag + " " + c.verb + c.args + "\r\n"
}

func (l *library) Write(p []byte) (int, error) {
	if l.mute {
		l.mute = p[len(p)-1] != '\n'
		return len(p), nil
	}
	return l.s.write(p)
}

// Printf hears of panics, and of errors that are no *imap.Error. As the backend gives none of these, they
// are about a date or a name that cannot be read, and the client would be told of a bug in the server.
func (l *library) Printf(format string, args ...any) {
	switch {
	case strings.HasPrefix(format, "panic"):
		l.bug = fmt.Sprintf(format, args...)
	case strings.HasPrefix(format, "handling"):
		l.s.answer(bad("%v", args[len(args)-1]))
		l.mute = true
	}
}

// Close is the last that the library does.
func (l *library) Close() error {
	l.end()
	return nil
}

// Its deadlines are for a whole command or literal, and would cut off a slow line. The wire has its own.
func (*library) SetDeadline(time.Time) error      { return nil }
func (*library) SetReadDeadline(time.Time) error  { return nil }
func (*library) SetWriteDeadline(time.Time) error { return nil }

// once is a listener with one connection: the library takes them in no other way.
type once struct {
	conn  net.Conn
	taken bool
}

func (o *once) Accept() (net.Conn, error) {
	if o.taken {
		return nil, net.ErrClosed
	}
	o.taken = true
	return o.conn, nil
}

func (o *once) Close() error   { return nil }
func (o *once) Addr() net.Addr { return o.conn.LocalAddr() }

// backend is a session as the library calls it. Its errors are *imap.Error.
type backend struct{ *session }

var _ imapserver.SessionIMAP4rev2 = backend{} // which is: with NAMESPACE and MOVE

func (backend) Close() error { return nil }

// The library never gets these commands.
func (backend) Login(_, _ string) error                              { return bad("unknown command") }
func (backend) Idle(*imapserver.UpdateWriter, <-chan struct{}) error { return bad("unknown command") }
