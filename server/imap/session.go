// Package imap serves customers' folders over IMAP4rev1 (RFC 3501). [Protocol] handles the connections of a
// mailbox.Listener.
//
// The go-imap library parses the commands of authenticated clients and writes most responses other than FETCH
// (fetch_response.go), but has no direct access to the connection. The transport (transport.go) owns it, and splits
// the input into commands that are limited in size and safe to pass on (command.go).
//
// The session authenticates the client (login.go), handles some commands itself (extensions.go), and passes the
// others to go-imap one at a time (adapter.go). See doc/design/mailbox.md for the reasons.
//
// A view (view.go) tracks the state of the selected folder as reported to the client.
package imap

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/emersion/go-imap/v2"

	"bsmtpd/mail"
	"bsmtpd/server/mailbox"
)

// Limits of a session.
const (
	loginTimeout     = time.Minute // measured from the start of the connection
	maxBadCommands   = 20          // consecutive invalid commands
	maxLoginFailures = 3
)

// Protocol implements mailbox.Protocol for IMAP. Create it with New.
type Protocol struct {
	scanSlots     chan struct{} // semaphore for messages being scanned by SEARCH or FETCH
	headers       headerCache
	orderingBytes atomic.Int64 // see maxOrderingBytes
}

var _ mailbox.Protocol = (*Protocol)(nil)

// New returns the Protocol that all IMAP connections of a node share.
func New() *Protocol {
	return &Protocol{scanSlots: make(chan struct{}, maxConcurrentScans), headers: newHeaderCache(headerCacheBytes)}
}

// BusyResponse implements mailbox.Protocol.
func (*Protocol) BusyResponse() string {
	return "* BYE [UNAVAILABLE] too many connections; try again in a minute\r\n"
}

// session is the state of one IMAP connection. Only one goroutine uses it at a time.
type session struct {
	*transport
	protocol *Protocol
	conn     *mailbox.Conn

	cmd           command // the current command
	loginFailures int
	badCommands   int

	mailbox     *mailbox.Mailbox // nil before login
	view        *view            // nil if no folder is selected
	lastFetched *messageReader   // kept between FETCH commands, for clients that fetch a message in pieces

	lookahead     lookahead // of the current FETCH or SEARCH
	ordering      ordering  // of the current SORT or THREAD; otherwise nil
	holdsScanSlot bool
}

// Serve implements mailbox.Protocol.
func (p *Protocol) Serve(ctx context.Context, c *mailbox.Conn) {
	s := &session{transport: newTransport(ctx, c), protocol: p, conn: c}
	s.loginDeadline = time.Now().Add(loginTimeout)
	if c.ImplicitTLS && s.handshake() != nil {
		return
	}
	defer s.close()
	s.writeLine("* OK [CAPABILITY %s] %s IMAP ready", s.capabilities(), c.Service().Hostname())
	for s.mailbox == nil && s.nextCommand() {
		s.respond(s.handlePreAuth())
	}
	if s.mailbox != nil {
		s.loginDeadline = time.Time{}
		s.serveAuthenticated()
	}
}

// nextCommand reads the next command for the caller into s.cmd. It answers LOGOUT, CAPABILITY, ID and malformed
// commands itself. It returns false when the session has ended.
func (s *session) nextCommand() bool {
	for s.closeErr == nil {
		var err error
		if s.cmd, err = s.readCommand(); s.cmd.verb != "FETCH" && s.cmd.verb != "UID FETCH" {
			s.lastFetched = nil
		}
		// If the command is rejected before go-imap deselects the old folder, pipelined commands must not modify
		// that folder.
		if s.view != nil && (s.cmd.verb == "SELECT" || s.cmd.verb == "EXAMINE") {
			s.view.readOnly = true
		}
		switch {
		case errors.As(err, new(*imap.Error)):
			s.respond(err)
		case err != nil:
			s.handleReadError(err)
		case s.cmd.verb == "LOGOUT" && s.cmd.args == "":
			s.writeLine("* BYE goodbye")
			s.respond(nil)
			s.closeErr = errSessionEnded
		case s.cmd.verb == "CAPABILITY" && s.cmd.args == "":
			s.writeLine("* CAPABILITY %s", s.capabilities())
			s.respond(nil)
		case s.cmd.verb == "ID": // RFC 2971; the client's parameters are ignored
			s.writeLine(`* ID ("name" "bsmtpd")`)
			s.respond(nil)
		default:
			return true
		}
	}
	return false
}

// capabilities returns the CAPABILITY list for the session's state. go-imap's own list would include incomplete
// extensions.
func (s *session) capabilities() string {
	caps := "IMAP4rev1 LITERAL- ID IDLE NAMESPACE UNSELECT UIDPLUS MOVE CHILDREN SPECIAL-USE CREATE-SPECIAL-USE " +
		"LIST-EXTENDED LIST-STATUS ESEARCH QUOTA QUOTA=RES-STORAGE"
	if s.mailbox != nil {
		return fmt.Sprintf("%s SORT SORT=DISPLAY ESORT THREAD=ORDEREDSUBJECT THREAD=REFERENCES THREAD=REFS APPENDLIMIT=%d", caps, s.conn.Service().MaxMessageBytes())
	}
	if s.conn.TLS != nil && !s.secure {
		caps += " STARTTLS"
	}
	if !s.canAuthenticate() {
		return caps + " LOGINDISABLED"
	}
	return caps + " SASL-IR AUTH=" + strings.Join(s.conn.Mechanisms(), " AUTH=")
}

// errResponded means that the command's tagged response has been sent already or must be omitted.
var errResponded = errors.New("command already answered")

// respond sends the tagged response for the current command, which is OK if err is nil.
func (s *session) respond(err error) {
	if err == errResponded {
		return
	}
	r := &imap.Error{Type: imap.StatusResponseTypeOK, Text: s.cmd.verb + " completed"}
	errors.As(s.toIMAPError(err), &r)
	code := ""
	if r.Code != "" {
		code = "[" + string(r.Code) + "] "
	}
	s.writeLine("%s %s %s%s", s.cmd.tag, r.Type, code, r.Text)
	if r.Type != imap.StatusResponseTypeBad {
		s.badCommands = 0
	} else if s.badCommands++; s.badCommands >= maxBadCommands {
		s.bye("too many invalid IMAP commands")
	}
}

// handleReadError ends the session after a read error, with a BYE response if there is a reason to give.
func (s *session) handleReadError(err error) {
	switch cause := context.Cause(s.ctx); {
	case mail.KindOf(cause) == mail.Denied:
		msg, _ := mailbox.ClientText(cause)
		s.bye(sanitizeText(msg))
	case cause != nil:
		s.bye("[UNAVAILABLE] server shutting down; try again in a minute")
	case errors.Is(err, os.ErrDeadlineExceeded):
		s.bye("disconnected for inactivity")
	case errors.Is(err, errTooLong):
		s.bye("[TOOBIG] " + err.Error())
	default:
		s.abort(err)
	}
}

// validate ends the session if the customer is no longer authorized.
func (s *session) validate() error {
	err := s.mailbox.Validate()
	if v := s.view; err == nil && v != nil {
		// After an import has renumbered the folder, the client's UIDs would name other messages.
		if f, ferr := s.mailbox.Folder(v.folder); ferr == nil && f.UIDValidity != v.uidValidity {
			err = mail.Fail(mail.Denied, "the selected folder has a new UIDVALIDITY; log in again")
		}
	}
	if mail.KindOf(err) == mail.Denied {
		msg, _ := mailbox.ClientText(err)
		s.bye(sanitizeText(msg))
	}
	return err
}

// toIMAPError converts err to an *imap.Error with an RFC 5530 response code, and logs internal errors. It returns
// nil if err is nil.
func (s *session) toIMAPError(err error) error {
	if err == nil || errors.As(err, new(*imap.Error)) {
		return err
	}
	msg, internal := mailbox.ClientText(err)
	if internal && s.closeErr == nil && s.ctx.Err() == nil {
		s.logFailure(err)
	}
	code := imap.ResponseCodeUnavailable
	switch mail.KindOf(err) {
	case mail.Invalid, mail.Denied:
		code = imap.ResponseCodeCannot
	case mail.NotFound:
		code = imap.ResponseCodeNonExistent
	case mail.Exists:
		code = imap.ResponseCodeAlreadyExists
	case mail.Conflict:
		code = imap.ResponseCodeInUse
	case mail.OverQuota:
		code = imap.ResponseCodeOverQuota
	case mail.Limit:
		code = imap.ResponseCodeLimit
	case mail.Broken:
		code = imap.ResponseCodeCorruption
	}
	return no(code, "%s", msg)
}

func (s *session) logFailure(err error) {
	var login mail.Login
	if s.mailbox != nil {
		login = s.mailbox.Login
	}
	s.conn.Log.Warn("IMAP command failed", "account", string(login), "command", s.cmd.verb, "error", err)
}

// no returns a NO response, which rejects a well-formed command.
func no(code imap.ResponseCode, format string, args ...any) error {
	return &imap.Error{Type: imap.StatusResponseTypeNo, Code: code, Text: sanitizeText(fmt.Sprintf(format, args...))}
}

// bad returns a BAD response, which rejects an invalid command.
func bad(format string, args ...any) error {
	return &imap.Error{Type: imap.StatusResponseTypeBad, Text: sanitizeText(fmt.Sprintf(format, args...))}
}

// sanitizeText reduces msg to at most 400 printable ASCII characters, for use as response text.
func sanitizeText(msg string) string { return mail.Truncate(mail.PrintableASCII(msg), 400) }
