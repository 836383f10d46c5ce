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
	"syscall"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/mail/tlspolicy"
)

// maxWriteBytes is the largest single write: small enough that on the slowest line
// each one ends within the command timeout.
const maxWriteBytes = 32 << 10

// Extensions are what the server offered in answer to EHLO.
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
		case "SIZE":
			e.Size = true
			e.SizeLimit, _ = strconv.ParseInt(strings.TrimSpace(args), 10, 64)
		}
	}
	return e
}

// Conn is one connection to a mail server. Ask sends a command and reads its answer.
// Who writes ahead of the answers writes to W, and reads with ReadResponse in another
// goroutine.
type Conn struct {
	W          *bufio.Writer // the commands; Flush sends them
	Watchdog   *Watchdog
	Trace      *smtptrace.Session // that of the context under which it was made, or nil
	WriteFence func() error       // an error: not one byte more may leave; nil: any may

	Host       string // the name it was looked up by
	Remote     netip.AddrPort
	Local      netip.Addr // from which it was made
	Banner     string
	ServerName string // by which it greets
	Ext        Extensions
	PIX        bool // a firewall masks what it says (IsPIX)
	Secure     bool
	LastServer bool   // its target has no other server behind it
	TLS        string // its version and cipher suite, or "none" and why

	heloName   string // by which name we greet
	SkipPolicy bool   // nobody has asked how its domain wants mail to travel (Target.Lax)

	Certificates []*x509.Certificate // that the server has shown, its own first
	TLSFailure   *tlspolicy.Failure  // what is wrong with its TLS; mail may travel nevertheless

	policy     *tlspolicy.HostPolicy
	raw        net.Conn // as dialled; closing it ends everything
	net        net.Conn // raw, or TLS on it
	r          *bufio.Reader
	stopAbort  func() bool // ends the tie to the life of the client
	unregister func()      // takes the watch out of the client's
}

// ConnectError is a server that cannot be reached, or would not talk to us.
type ConnectError struct {
	Host         string // as in Conn; empty: no connection stood
	Remote       string
	Local        netip.Addr // source IP of the connection; invalid if there was none
	Banner       string
	Reply        mail.Reply // its words; Code 0: Text is ours
	Loop         bool       // it is this server itself
	AppliesToAll bool       // Reply is ours, and holds for all mail to the target
	PolicyFailed bool       // mail would go there, but not as its domain wants it
	Err          error

	Unreachable bool // no server of the target has answered

	retryLegacyTLS bool // try again with the TLS of old servers
	retryCleartext bool // try again without TLS
}

func (e *ConnectError) Error() string {
	if e.Reply.Code != 0 {
		return e.Reply.String()
	}
	return e.Err.Error()
}

func (e *ConnectError) Unwrap() error { return e.Err }

func newConn(ctx context.Context, nc net.Conn, greetingTimeout time.Duration) *Conn {
	c := &Conn{raw: nc, net: nc}
	c.Watchdog = newWatchdog(greetingTimeout, nc)
	c.stopAbort = context.AfterFunc(ctx, func() { host.Abort(nc) })
	if a, ok := nc.RemoteAddr().(*net.TCPAddr); ok {
		c.Remote = a.AddrPort()
	}
	c.Local = localAddr(nc).Unmap()
	c.resetBuffers()
	return c
}

// resetBuffers makes new buffers, so that nothing read before TLS is believed after.
func (c *Conn) resetBuffers() {
	c.r = bufio.NewReaderSize(c.net, maxReplyLine)
	c.W = bufio.NewWriterSize(chunkWriter{c}, maxWriteBytes)
}

// Close ends the connection and its watch.
func (c *Conn) Close() {
	if c.unregister != nil {
		c.unregister()
	}
	c.Watchdog.stop()
	c.stopAbort()
	c.raw.Close()
}

// Abort breaks the connection, so that whoever reads or writes on it ends. What is under way
// does not arrive any more. Close must still be called.
func (c *Conn) Abort() { host.Abort(c.raw) }

// Unbuffered writes past W: each write leaves at once.
func (c *Conn) Unbuffered() io.Writer { return chunkWriter{c} }

// chunkWriter writes to the connection piece by piece and tells the watch. Who may not
// write any more is stopped here, at the last place before the network: a writer may
// have stood still for long, in this very function, while the process was stopped or
// the other side took nothing.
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

// ReadResponse reads one reply; errors are in words for people.
func (c *Conn) ReadResponse() (Response, error) { return c.read(false) }

// readBanner reads the greeting.
func (c *Conn) readBanner() (Response, error) { return c.read(true) }

func (c *Conn) read(banner bool) (Response, error) {
	resp, err := readResponse(c.r, banner, c.Trace)
	if err != nil {
		return resp, c.DescribeError(err)
	}
	c.Watchdog.kick()
	return resp, nil
}

// HasUnexpectedData reports whether more has come than the reply just read: then that reply
// may not be the answer that it is taken for. A 421 may come at any time.
func (c *Conn) HasUnexpectedData() bool {
	n := min(c.r.Buffered(), 3)
	if n == 0 {
		return false
	}
	b, _ := c.r.Peek(n)
	return string(b) != "421"[:n]
}

// DescribeError says what a failure of the network means here.
func (c *Conn) DescribeError(err error) error {
	var protoErr *ProtocolError
	switch {
	case errors.As(err, &protoErr):
		return err
	case c.Watchdog.Fired():
		return errors.New("the connection timed out: the server stopped responding") // err only says that we closed it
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
		// Also guards STARTTLS: what was put into the stream before the
		// handshake must not be taken for an answer after it.
		return Response{}, &ProtocolError{"the server sent data with no command pending"}
	}
	c.WriteCommand(command)
	if err := c.W.Flush(); err != nil {
		return Response{}, c.DescribeError(err)
	}
	return c.ReadResponse()
}
