package smtpclient

import (
	"bufio"
	"context"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/domaincheck"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/mail/tlspolicy"
)

// maxWriteBytes is the size of the largest single write. It is small enough to complete within the command timeout
// on the slowest link.
const maxWriteBytes = 32 << 10

// Extensions are the SMTP extensions that the server advertised in its EHLO reply.
type Extensions struct {
	ESMTP      bool
	Pipelining bool // RFC 2920
	Chunking   bool // RFC 3030
	EightBit   bool // RFC 6152
	UTF8       bool // RFC 6531
	DSN        bool // RFC 3461
	StartTLS   bool // RFC 3207
	RequireTLS bool // RFC 8689
	Size       bool // RFC 1870
	SizeLimit  int64
	Auth       string // the SASL mechanisms, in upper case and separated by spaces (RFC 4954)
}

func parseExtensions(lines []string) Extensions {
	e := Extensions{ESMTP: true}
	for _, line := range lines[1:] {
		keyword, args, _ := strings.Cut(strings.TrimSpace(line), " ")
		switch strings.ToUpper(keyword) {
		case "PIPELINING":
			e.Pipelining = true
		case "CHUNKING":
			e.Chunking = true
		case "8BITMIME":
			e.EightBit = true
		case "SMTPUTF8":
			e.UTF8 = true
		case "DSN":
			e.DSN = true
		case "STARTTLS":
			e.StartTLS = true
		case "REQUIRETLS":
			e.RequireTLS = true
		case "AUTH":
			e.Auth = strings.ToUpper(args)
		case "SIZE":
			e.Size = true
			e.SizeLimit, _ = strconv.ParseInt(strings.TrimSpace(args), 10, 64)
		}
	}
	return e
}

// Conn is a connection to an SMTP server. Command sends a command and reads the reply. To pipeline commands, write
// to W and call ReadResponse from another goroutine.
type Conn struct {
	W          *bufio.Writer // buffered commands; Flush sends them; nil after Close
	Watchdog   *Watchdog
	Trace      *smtptrace.Session // taken from the context passed to Connect; may be nil
	WriteFence func() error       // if set, called before each write; an error prevents the write

	Host       string // the host name that was resolved
	Remote     netip.AddrPort
	Local      netip.Addr // source IP
	Banner     string
	Greeting   string // the reply code and first line of the banner
	LMTP       bool   // the server speaks LMTP (RFC 2033)
	ServerName string // the name in the server's EHLO or HELO reply
	Ext        Extensions
	PIX        bool // a firewall masks the banner; see IsPIX
	Secure     bool
	LastServer bool   // the target has no further server to try
	TLS        string // TLS version and cipher suite, or "none" and the reason

	MaxMessages int           // see Target.MaxMessages; the caller enforces it
	RoundTrip   time.Duration // the shortest time that Command has taken
	ConnectTime time.Duration // of the address lookup and the TCP handshake

	heloName   string // the name sent in EHLO
	SkipPolicy bool   // the domain's TLS policy was not consulted (Target.SkipPolicy)

	Certificates []*x509.Certificate // the chain that the server presented, leaf first
	TLSFailure   *tlspolicy.Failure  // the server's TLS problem, which need not prevent delivery

	legacyTLS    bool // the TLS version or cipher suite is outdated
	disconnected atomic.Bool
	redactor     redactor
	policy       *tlspolicy.HostPolicy
	raw          net.Conn // the underlying connection; closing it ends all I/O
	net          net.Conn // raw, or a TLS connection over it
	r            *bufio.Reader
	buffers      *BufferPool // the source of W and r
	stopAbort    func() bool // cancels the abort on the end of Client.ConnContext
	unregister   func()      // removes the watchdog from Client.Watchdogs
}

// ConnectError reports that a server is unreachable or that no usable SMTP session could be established.
type ConnectError struct {
	Host         string // as in Conn; empty if no connection was established
	Remote       string
	Local        netip.Addr // source IP of the connection; invalid if there was none
	Banner       string
	Greeting     string              // as in Conn
	Certificates []*x509.Certificate // as in Conn, even if the chain was rejected
	Reply        mail.Reply          // the server's reply; if Code is 0, any Text is local
	Loop         bool                // the destination is this server
	AppliesToAll bool                // Reply was generated locally and applies to all mail for the target
	PolicyFailed bool                // the server does not meet the domain's TLS policy
	Err          error

	// Denial is the negative DNS answer on which a permanent Reply depends, or nil.
	Denial *domaincheck.Denial

	Unreachable    bool // none of the target's servers answered
	MaybeOtherHost bool // the server that answered may not be the customer's; see Lines.HasLeft

	dialFailed bool        // no TCP connection was made to Remote
	fallback   fault.Cause // see AddFallback

	retryLegacyTLS bool // retry with TLS settings for old servers
	retryCleartext bool // retry without TLS
}

// Error returns the reply, or the underlying error's text if there is no reply.
func (e *ConnectError) Error() string {
	if e.Reply.Code != 0 {
		return e.Reply.String()
	}
	return e.Err.Error()
}

// Unwrap returns the underlying error.
func (e *ConnectError) Unwrap() error { return e.Err }

// newConn returns a Conn over nc. buffers may be nil.
func newConn(ctx context.Context, nc net.Conn, greetingTimeout time.Duration, buffers *BufferPool) *Conn {
	rw := buffers.get()
	c := &Conn{raw: nc, net: nc, W: rw.Writer, r: rw.Reader, buffers: buffers}
	c.Watchdog = newWatchdog(greetingTimeout, nc)
	c.stopAbort = context.AfterFunc(ctx, func() { host.Abort(nc) })
	if a, ok := nc.RemoteAddr().(*net.TCPAddr); ok {
		c.Remote = a.AddrPort()
	}
	c.Local = localAddr(nc).Unmap()
	c.resetBuffers()
	return c
}

// resetBuffers empties the buffers, so that data read before the TLS handshake is not trusted after it.
func (c *Conn) resetBuffers() {
	c.r.Reset(c.net)
	c.W.Reset(chunkWriter{c})
}

// Close closes the connection, stops its watchdog and releases its buffers. It must not be called concurrently with a
// read or write; use Abort or Disconnect to interrupt one.
func (c *Conn) Close() {
	if c.W != nil {
		c.buffers.put(c.r, c.W)
		c.r, c.W = nil, nil
	}
	if c.unregister != nil {
		c.unregister()
	}
	c.Watchdog.stop()
	c.stopAbort()
	c.raw.Close()
}

// Quit sends QUIT and closes the connection without waiting for the reply.
func (c *Conn) Quit() {
	c.WriteCommand("QUIT")
	c.W.Flush() // an error does not matter: the connection is closed next
	c.Close()
}

// Abort resets the connection, which interrupts pending reads and writes and discards unsent data. Close must still
// be called.
func (c *Conn) Abort() { host.Abort(c.raw) }

// Disconnect is like Abort, but lets the data that was already written reach the server.
func (c *Conn) Disconnect() {
	c.disconnected.Store(true)
	c.raw.Close()
}

// Unbuffered returns a writer that bypasses W and sends each write immediately.
func (c *Conn) Unbuffered() io.Writer { return chunkWriter{c} }

// chunkWriter writes to the connection in chunks and reports progress to the watchdog. It checks WriteFence before
// each chunk, as close to the network as possible. A writer may stall for a long time inside Write, while the
// process is stopped or the server is not reading.
type chunkWriter struct{ c *Conn }

func (w chunkWriter) Write(b []byte) (int, error) {
	total := 0
	for {
		if w.c.WriteFence != nil {
			if err := w.c.WriteFence(); err != nil {
				return total, err
			}
		}
		n, err := w.c.net.Write(b[:min(len(b), maxWriteBytes)])
		total += n
		if err != nil {
			return total, err
		}
		w.c.Watchdog.kick()
		if b = b[n:]; len(b) == 0 {
			return total, nil
		}
	}
}

// ReadResponse reads one reply. Errors have been passed through DescribeError.
func (c *Conn) ReadResponse() (Response, error) { return c.read(false) }

// readBanner reads the greeting.
func (c *Conn) readBanner() (Response, error) { return c.read(true) }

func (c *Conn) read(banner bool) (Response, error) {
	resp, err := readResponse(c.r, banner, &c.redactor, c.Trace)
	if err != nil {
		return resp, c.DescribeError(err)
	}
	c.Watchdog.kick()
	return resp, nil
}

// HasUnexpectedData reports whether more input follows the reply just read, in which case that reply may not belong
// to the expected command. A 421 reply is allowed at any time.
func (c *Conn) HasUnexpectedData() bool {
	n := min(c.r.Buffered(), 3)
	if n == 0 {
		return false
	}
	b, _ := c.r.Peek(n)
	return string(b) != "421"[:n]
}

// DescribeError converts an I/O error on the connection to a human-readable one.
func (c *Conn) DescribeError(err error) error {
	if c.disconnected.Load() { // the usual end of a connection
		return net.ErrClosed
	}
	var protoErr *ProtocolError
	switch {
	case errors.As(err, &protoErr):
		return err
	case c.Watchdog.Fired():
		return timeoutError("the connection timed out: the server stopped responding") // err only says that the connection was closed locally
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.EPIPE):
		return errClosed
	}
	return host.SimplifyError(err)
}

var errClosed = errors.New("the server closed the connection")

// WriteCommand writes a command to W.
func (c *Conn) WriteCommand(command string) {
	c.Trace.CommandSent(command)
	c.W.WriteString(command)
	c.W.WriteString("\r\n")
}

// Command sends one command and reads its reply.
func (c *Conn) Command(command string) (Response, error) {
	if c.r.Buffered() > 0 {
		// This also prevents STARTTLS injection: data sent before the handshake must not be treated as a reply
		// after it.
		return Response{}, &ProtocolError{"the server sent data with no command pending"}
	}
	start := time.Now()
	c.WriteCommand(command)
	if err := c.W.Flush(); err != nil {
		return Response{}, c.DescribeError(err)
	}
	resp, err := c.ReadResponse()
	if took := time.Since(start); c.RoundTrip == 0 || took < c.RoundTrip {
		c.RoundTrip = took
	}
	return resp, err
}
