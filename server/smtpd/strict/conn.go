// Package strict validates SMTP input before it reaches go-smtp's server, and passes on only data that has one
// possible interpretation. [Conn] wraps a client connection, [Config] sets its limits, [Hooks] receives its events,
// and [Fault] describes a rejection.
//
// go-smtp runs the protocol, but reads from a Conn one command line at a time. The Conn can therefore track how
// go-smtp interprets each octet:
//
//   - A command is a complete line of UTF-8 without NUL, CR or LF. The Conn rejects other lines itself. Addresses
//     bypass go-smtp and go to the backend (path.go).
//   - Message data follows go-smtp's 354 reply. It goes directly to the backend ([Conn.Body]), and go-smtp receives
//     only the end-of-data marker. The data is validated (scanner.go), and all its lines end in CRLF
//     (normalizer.go). Reading fails at the first fault, so that no backend can accept the message. The rest is
//     discarded up to the end of data as RFC 5321 defines it, and the client then gets the reason.
//
// This package implements BDAT and STARTTLS itself, because a wrapper cannot make them safe in go-smtp 0.26.0. Its
// BDAT uses a goroutine that outlives RSET and may then answer for a later message, so bdat.go converts chunks to
// DATA. Its STARTTLS would hide the plaintext from the Conn (tls.go).
//
// The go-smtp server's TLSConfig, timeouts, MaxLineLength and MaxMessageBytes must be zero, because Config replaces
// them.
//
// SMTP smuggling needs octets that one parser treats as data and another as commands. Here there is one parser for
// message data, and it outputs only what all parsers interpret alike.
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

// Config holds the limits, timeouts and extensions of a Conn. Conns never modify it, so it can be shared.
type Config struct {
	Hostname string      // this server's name in EHLO replies
	TLS      *tls.Config // nil disables STARTTLS

	MaxCommand int   // command line length including CRLF; 0 means 2000
	MaxLine    int   // message line length excluding CRLF; 0 means no limit
	MaxMessage int64 // message size in octets; 0 means 64 MiB

	// RejectBareLineEndings rejects bare CR, bare LF and NUL instead of normalizing them.
	RejectBareLineEndings bool

	Extensions      []string // EHLO extensions in addition to go-smtp's
	HiddenExtension string   // a go-smtp extension to omit from EHLO, if any

	RequireTLS bool // advertise REQUIRETLS on connections with modern TLS (RFC 8689 section 2)

	MaxErrors       int // invalid commands since the last accepted message; 0 means no limit
	MaxJunkCommands int // commands such as NOOP since the last accepted message; 0 means no limit

	IdleTimeout    time.Duration // for inactivity, and for a whole command line; 0 means 5 minutes
	SessionTimeout time.Duration // measured from New; 0 means 2 hours
	DataGrace      time.Duration // time per message before MinRate applies; 0 means 5 minutes
	MinRate        int64         // octets per second; 0 means 500
	WriteTimeout   time.Duration // for sending replies; 0 means 1 minute

	// ReplyOverrides replaces some of go-smtp's replies. A key is either a negative reply line without CRLF, or a
	// verb other than DATA and BDAT, which matches that verb's positive reply. The value is the replacement line.
	ReplyOverrides map[string]string
}

// Hooks receives the events of a Conn. Its methods run on the reading goroutine and must not call Read, Write or
// Close.
type Hooks interface {
	// Command may answer a command instead of go-smtp, by returning true. verb is in upper case. arg is trimmed,
	// and valid only during the call. Command is not called for STARTTLS or for commands that the Conn answers
	// between BDAT chunks.
	Command(verb string, arg []byte) (Response, bool)
	// Rejected is called once for each negative reply. For the chunks of one message, only the first rejection is
	// reported.
	Rejected(*Fault)
	// Handshake is called with the result of each TLS handshake, which is nil on success. It must then discard any
	// authentication.
	Handshake(error)
	// Panicked is called after a panic in this package or in a hook. The panic ends only this connection.
	Panicked(value any, stack []byte)
}

// Response is the reply that Hooks.Command sends instead of go-smtp.
type Response struct {
	mail.Reply
	HangUp bool
	ATRN   ATRNHandler // if not nil, takes over the connection after the reply
}

// NopHooks implements Hooks with methods that do nothing. Embed it to implement only some of them.
type NopHooks struct{}

var _ Hooks = NopHooks{}

func (NopHooks) Command(string, []byte) (Response, bool) { return Response{}, false }
func (NopHooks) Rejected(*Fault)                         {}
func (NopHooks) Handshake(error)                         {}
func (NopHooks) Panicked(any, []byte)                    {}

// mode is the state of a Conn. It determines how the client's next octets and go-smtp's next reply are interpreted.
type mode uint8

const (
	modeGreeting     mode = iota // waiting for go-smtp's greeting
	modeCommand                  // expecting a command
	modeAwaitReply               // waiting for go-smtp's reply to a command
	modeSASL                     // expecting a SASL response
	modeData                     // the backend is reading message data
	modeDataDone                 // the backend has read the whole message; waiting for go-smtp's reply
	modeDataFailed               // reading the message failed; go-smtp's reply will be suppressed
	modeDataRejected             // the backend stopped reading early; waiting for go-smtp's rejection
	modeDiscard                  // discarding the rest of a rejected message
	modeClosed                   // the session has ended
)

// Conn is the validating net.Conn through which go-smtp serves one client. Read, Write and Close are for go-smtp.
// Stop, Finish and Abort may be called from any goroutine.
type Conn struct {
	cfg   *Config
	hooks Hooks
	transport
	inUse atomic.Bool // a Read, Write or Close is in progress

	mode           mode
	verb           string // the last command
	path           []byte // address of the last MAIL or RCPT
	orcptType      string // the real ORCPT address type, if it was replaced for go-smtp
	input          []byte // data queued for go-smtp's next Read
	inputBuf       []byte // backing buffer of input
	partialReply   []byte // an incomplete reply written by go-smtp
	readErr        error  // what Read returns in modeDataFailed, modeDataRejected and, initially, modeClosed
	delayedFault   *Fault // sent after modeDiscard; if nil, delayedReply is sent
	delayedReply   []byte // go-smtp's reply, held until the end of the message
	chunkRejection []byte // reply to a rejected chunk, repeated for later chunks; empty if none
	extensions     []string
	reread         bool // the next line has already been traced
	sawCommand     bool // the client has sent a command
	greeted        bool // EHLO or HELO was accepted
	tlsState       *tls.ConnectionState
	legacyTLS      bool        // see LegacyTLS
	hideStartTLS   bool        // see HideStartTLS
	softBounce     func() bool // see SetSoftBounce; may be nil

	msg message

	argBuf [64]byte // holds a typical result of substitutePath

	errorCount int // counts toward MaxErrors
	junkCount  int // counts toward MaxJunkCommands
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

// Read returns at most one line for go-smtp: a command, a SASL response or the end-of-data marker.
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

// endWithError ends the session after a network error or a fatal Fault, such as a timeout.
func (c *Conn) endWithError(err error) {
	if f, ok := errors.AsType[*Fault](err); ok {
		c.hangUp(f)
		return
	}
	c.mode, c.readErr = modeClosed, nil
	if c.msg.open {
		c.readErr = err
	}
}

// hangUp queues a final reply and ends the session.
func (c *Conn) hangUp(f *Fault) {
	f.HangUp = true
	c.sendFault(f)
	c.linger = f.Cause != CauseTimeout && f.Cause != CauseStopping && f.Cause != CauseEvicted // in these cases the client is idle
	c.mode, c.readErr = modeClosed, nil
	if c.msg.open {
		c.readErr = f
	}
}

// Close flushes pending replies and closes the connection. If another goroutine is reading or writing, it only
// closes the connection.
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

// tryAcquire claims c for the calling goroutine and reports whether it succeeded. It is needed because go-smtp's
// server may call Close from another goroutine.
func (c *Conn) tryAcquire() bool { return c.inUse.CompareAndSwap(false, true) }

func (c *Conn) release() { c.inUse.Store(false) }

// recoverPanic, when deferred, ends the session with 421 after a panic and sets *err to panicErr. go-smtp recovers
// only in its command handlers, so a panic in Read would crash the process.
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

// TLS returns the TLS connection state, and false if the connection is not encrypted.
func (c *Conn) TLS() (tls.ConnectionState, bool) {
	if c.tlsState == nil {
		return tls.ConnectionState{}, false
	}
	return *c.tlsState, true
}

// Verb returns the last command in upper case. It returns "" before the first command and after an invalid line.
func (c *Conn) Verb() string { return c.verb }

// SetExtensions sets this client's EHLO extensions, in addition to those in Config. It is meant to be called from
// Hooks.Command.
func (c *Conn) SetExtensions(extensions ...string) { c.extensions = extensions }

// LocalAddr implements net.Conn.
func (c *Conn) LocalAddr() net.Addr { return c.raw.LocalAddr() }

// RemoteAddr implements net.Conn.
func (c *Conn) RemoteAddr() net.Addr { return c.raw.RemoteAddr() }

// SetDeadline does nothing, because Config sets the timeouts. Leave those of go-smtp's server at 0.
func (c *Conn) SetDeadline(time.Time) error { return nil }

// SetReadDeadline does nothing.
func (c *Conn) SetReadDeadline(time.Time) error { return nil }

// SetWriteDeadline does nothing.
func (c *Conn) SetWriteDeadline(time.Time) error { return nil }
