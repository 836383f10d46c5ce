// Package strict stands between the network and go-smtp's server, and lets only
// such octets through as the two of them cannot understand differently.
//
// go-smtp speaks the protocol. What it reads comes from a Conn, one command line
// at a time, so that Conn knows at each octet what go-smtp takes it for:
//
//   - a command: a whole line of UTF-8 without NUL, CR and LF. Any other is answered
//     here and never seen by go-smtp. Addresses go to the backend (path.go).
//   - the content of a message, after go-smtp itself has said 354. That goes to
//     the backend directly (Conn.Body), and go-smtp only gets the end of data. It
//     has been looked through (scanner.go), and has CRLF for each line end
//     (normalizer.go). At the first fault the reading fails, so that no backend can take
//     the message; the rest of it is thrown away up to where RFC 5321 says that it
//     ends, and the client is told why.
//
// BDAT and STARTTLS are spoken here, because go-smtp 0.25.1 cannot be helped with
// them from outside. Its BDAT hands the content to a goroutine that outlives
// RSET and may then answer for a later message (bdat.go turns the chunks into
// the DATA that go-smtp knows); its STARTTLS would hide the plaintext (tls.go).
//
// The server's TLSConfig, timeouts, MaxLineLength and MaxMessageBytes are to be
// zero: all that is Config's.
//
// Smuggling needs octets that are content for one reader and commands for
// another. Here there is one reader of content, and it passes on only what all
// readers agree on.
package strict

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"runtime/debug"
	"sync/atomic"
	"time"

	"bsmtpd/mail"
)

// Config is how strict a Conn is and how long it waits. Conns only read it.
type Config struct {
	Hostname string      // this server, in the replies to EHLO
	TLS      *tls.Config // nil: STARTTLS is not offered

	MaxCommand int   // octets of a command line with its CRLF; 0: 2000
	MaxLine    int   // octets of a line of a message without its CRLF; 0: no limit
	MaxMessage int64 // octets of a message; 0: 64 MiB

	// RejectBareLineEndings refuses single CRs and LFs, and NUL, which are mended otherwise.
	RejectBareLineEndings bool

	Extensions      []string // extensions that EHLO names, beside go-smtp's
	HiddenExtension string   // one of go-smtp's that it does not name; empty: it names all

	RequireTLS bool // EHLO offers REQUIRETLS under TLS (RFC 8689 section 2)

	MaxErrors       int // wrong commands since the last accepted message; 0: no limit
	MaxJunkCommands int // commands since then that bring no mail forward; 0: no limit

	IdleTimeout    time.Duration // silence, or one command line; 0: 5 minutes
	SessionTimeout time.Duration // from New on; 0: 2 hours
	DataGrace      time.Duration // of a message, before MinRate counts; 0: 5 minutes
	MinRate        int64         // octets per second; 0: 500
	WriteTimeout   time.Duration // for the client to take replies; 0: 1 minute

	// ReplyOverrides says which replies of go-smtp are said in other words. Keys are
	// negative reply lines without CRLF, or verbs, which stand for the positive
	// reply to them (not DATA and BDAT). Values are reply lines.
	ReplyOverrides map[string]string
}

// Hooks hears what happens on a Conn. Its methods are called on the goroutine
// that reads and must not call Read, Write or Close.
type Hooks interface {
	// Command may answer a command in go-smtp's place. verb is in capitals, arg
	// without blanks around it and good during the call. It is not asked about
	// what Conn answers itself: STARTTLS, and commands amid BDAT.
	Command(verb string, arg []byte) (Response, bool)
	// Rejected hears of each negative reply once; of those to the chunks of one message only of
	// the first.
	Rejected(*Fault)
	// Handshake hears of each TLS handshake; nil: it was done.
	Handshake(error)
	// Panicked hears of a panic in this package or in a Watcher. The connection
	// ends, and nothing else.
	Panicked(value any, stack []byte)
}

// Response is what a Watcher says in go-smtp's place.
type Response struct {
	mail.Reply
	HangUp bool
	ATRN   ATRNHandler // gets the connection after the reply; nil: the session goes on
}

// NopHooks is a Watcher that wants nothing; embed it to want a little.
type NopHooks struct{}

var _ Hooks = NopHooks{}

func (NopHooks) Command(string, []byte) (Response, bool) { return Response{}, false }
func (NopHooks) Rejected(*Fault)                         {}
func (NopHooks) Handshake(error)                         {}
func (NopHooks) Panicked(any, []byte)                    {}

// mode is what the next octets from the client are, and what go-smtp does.
type mode uint8

const (
	modeGreeting     mode = iota // go-smtp has not greeted yet
	modeCommand                  // a command
	modeAwaitReply               // go-smtp has a command and owes the reply
	modeSASL                     // the client's part of a SASL exchange
	modeData                     // the content of a message, which the backend reads
	modeDataDone                 // it has read all of it, and go-smtp owes the reply
	modeDataFailed               // reading it fails: the client hears of that, not go-smtp's reply
	modeDataRejected             // the backend has not read all of it: go-smtp owes a refusal
	modeDiscard                  // the rest of a message that was refused
	modeClosed                   // the session has ended
)

// Conn is one client, as go-smtp's server gets it from a net.Listener. Read,
// Write and Close are go-smtp's; Stop, Finish and Abort may be called by anyone.
type Conn struct {
	cfg   *Config
	hooks Hooks
	transport
	inUse atomic.Bool // somebody is in Read, Write or Close

	mode           mode
	verb           string // the last command
	path           []byte // of the last MAIL or RCPT
	orcptType      string // of its ORCPT, where go-smtp was told otherwise
	input          []byte // what go-smtp is to read before all else
	inputBuf       []byte // the memory of hand
	partialReply   []byte // a reply that go-smtp has not finished
	readErr        error  // what Read returns in failed and refused, and at first in over
	delayedFault   *Fault // what the client is told after swallow; nil: late
	delayedReply   []byte // a reply of go-smtp's
	chunkRejection []byte // what a refused chunk has heard, for those behind it; empty: none was refused
	extensions     []string
	reread         bool // the next line was read before
	sawCommand     bool // the client has said something
	greeted        bool // EHLO or HELO was accepted, since TLS if there is TLS
	tlsState       *tls.ConnectionState

	msg message

	errorCount int // of MaxErrors
	junkCount  int // of MaxJunkCommands
}

var _ net.Conn = (*Conn)(nil)

// New wraps a connection. The pool may be shared by all Conns of a process.
func New(raw net.Conn, cfg *Config, pool *BufferPool, hooks Hooks) *Conn {
	c := &Conn{cfg: cfg, hooks: hooks}
	c.transport.init(raw, pool, cfg)
	return c
}

func orDefault[T comparable](v, fallback T) T {
	var zero T
	if v == zero {
		return fallback
	}
	return v
}

// Read gives go-smtp at most one command line, or checked content of a message.
func (c *Conn) Read(p []byte) (n int, err error) {
	if !c.tryAcquire() {
		return 0, net.ErrClosed
	}
	defer c.release()
	defer c.recoverPanic(&err, io.EOF)
	for {
		if len(c.input) > 0 {
			n := copy(p, c.input)
			c.input = c.input[n:]
			return n, nil
		}
		if len(c.out) >= flushThreshold && c.mode != modeClosed {
			if err := c.flush(); err != nil {
				c.endWithError(err)
			}
		}
		switch c.mode {
		case modeCommand, modeSASL:
			err = c.nextCommand()
		case modeData:
			c.finishData()
		case modeDiscard:
			err = c.discardMore()
		case modeDataFailed, modeDataRejected, modeClosed:
			if c.readErr != nil {
				return 0, c.readErr
			}
			return 0, io.EOF
		default:
			panic("strict: unexpected go-smtp behavior: read while a reply is pending")
		}
		if err != nil {
			c.endWithError(err)
		}
	}
}

// endWithError ends the session for a fault of the network or of time.
func (c *Conn) endWithError(err error) {
	var f *Fault
	if errors.As(err, &f) {
		c.hangUp(f)
		return
	}
	c.mode, c.readErr = modeClosed, nil
	if c.msg.open {
		c.readErr = err
	}
}

// hangUp says a last reply and ends the session.
func (c *Conn) hangUp(f *Fault) {
	f.HangUp = true
	c.sendFault(f)
	c.linger = f.Cause != CauseTimeout && f.Cause != CauseStopping && f.Cause != CauseEvicted // those wait for silent clients
	c.mode, c.readErr = modeClosed, nil
	if c.msg.open {
		c.readErr = f
	}
}

// Close sends what is left to be said and closes the connection. While another
// goroutine is reading or writing it only does the latter.
func (c *Conn) Close() (err error) {
	if !c.tryAcquire() {
		return c.raw.Close()
	}
	defer c.release()
	defer c.recoverPanic(&err, io.EOF)
	c.mode, c.readErr = modeClosed, nil
	c.transport.close()
	return nil
}

// tryAcquire makes sure that one goroutine uses c, for go-smtp's server may close it
// from outside.
func (c *Conn) tryAcquire() bool { return c.inUse.CompareAndSwap(false, true) }

func (c *Conn) release() { c.inUse.Store(false) }

// recoverPanic ends the connection after a panic, and says then. go-smtp only catches
// those in its own commands; one in Read would end the process.
func (c *Conn) recoverPanic(err *error, panicErr error) {
	v := recover()
	if v == nil {
		return
	}
	c.hooks.Panicked(v, debug.Stack())
	c.out = appendReply(c.out, mail.Reply{Code: 421, Status: mail.Status{4, 3, 0}, Text: "internal server error; try again later"})
	c.mode, c.readErr, c.input = modeClosed, nil, nil
	*err = panicErr
}

// TLS says how the connection is secured; false: it is not.
func (c *Conn) TLS() (tls.ConnectionState, bool) {
	if c.tlsState == nil {
		return tls.ConnectionState{}, false
	}
	return *c.tlsState, true
}

// Verb is the command that came last, in capitals; empty: there was none yet, or what came
// was no command.
func (c *Conn) Verb() string { return c.verb }

// SetExtensions sets what the next answer to EHLO names for this client, beside what Config does. It is for
// Watcher.Command.
func (c *Conn) SetExtensions(extensions ...string) { c.extensions = extensions }

// LocalAddr implements net.Conn.
func (c *Conn) LocalAddr() net.Addr { return c.raw.LocalAddr() }

// RemoteAddr implements net.Conn.
func (c *Conn) RemoteAddr() net.Addr { return c.raw.RemoteAddr() }

// SetDeadline does nothing: Config says how long Conn waits. Leave the timeouts
// of go-smtp's server at 0.
func (c *Conn) SetDeadline(time.Time) error { return nil }

// SetReadDeadline does nothing.
func (c *Conn) SetReadDeadline(time.Time) error { return nil }

// SetWriteDeadline does nothing.
func (c *Conn) SetWriteDeadline(time.Time) error { return nil }
