// Package imap shows customers their folders by IMAP4rev1 (RFC 3501).
//
// The library go-imap reads the commands of a client who has logged in, and writes most answers. It does
// not have the connection. That is the wire's (transport.go), which cuts what comes into commands that are
// bounded and safe to hand on (command.go). The session lets a customer in (login.go), answers some
// commands itself (extensions.go), and gives the library the others, one at a time (adapter.go). Why, is told
// in doc/design/mailbox.md.
//
// What a client knows of the selected folder is a view (view.go).
package imap

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"
	"unicode"

	"github.com/emersion/go-imap/v2"

	"bsmtpd/mail"
	"bsmtpd/server/mailbox"
)

// Bounds of a session.
const (
	loginTimeout     = time.Minute // from the connection on
	maxBadCommands   = 20          // commands in a row that make no sense
	maxLoginFailures = 3           // that fail
)

// Protocol is IMAP, for a mailbox.Listener. Make it with New.
type Protocol struct {
	scanSlots chan struct{} // has a value for each message that is being searched, or passed through for a piece of it
}

var _ mailbox.Protocol = (*Protocol)(nil)

// New makes a node's.
func New() *Protocol { return &Protocol{scanSlots: make(chan struct{}, maxConcurrentScans)} }

// BusyResponse implements mailbox.Protocol.
func (*Protocol) BusyResponse() string {
	return "* BYE [UNAVAILABLE] too many connections; try again in a minute\r\n"
}

// session is one connection. One goroutine at a time has it.
type session struct {
	*transport
	protocol *Protocol
	conn     *mailbox.Conn

	cmd           command // that is being answered
	loginFailures int
	badCommands   int

	mailbox     *mailbox.Mailbox // nil: nobody has logged in
	view        *view            // nil: no folder is selected
	lastFetched *messageReader   // of the last FETCH, for clients that take a message in pieces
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

// nextCommand reads commands until there is one that is the caller's to answer. false: the session is over.
func (s *session) nextCommand() bool {
	for s.closeErr == nil {
		var err error
		if s.cmd, err = s.readCommand(); s.cmd.verb != "FETCH" && s.cmd.verb != "UID FETCH" {
			s.lastFetched = nil
		}
		// If it is refused before the library has left the old folder, what he has sent ahead must not hit that.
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
		case s.cmd.verb == "ID": // RFC 2971. What he says of himself changes nothing
			s.writeLine(`* ID ("name" "bsmtpd")`)
			s.respond(nil)
		default:
			return true
		}
	}
	return false
}

// capabilities are those that work. The library would add some that half do.
func (s *session) capabilities() string {
	caps := "IMAP4rev1 LITERAL- ID IDLE NAMESPACE UNSELECT UIDPLUS MOVE CHILDREN SPECIAL-USE CREATE-SPECIAL-USE " +
		"LIST-EXTENDED LIST-STATUS ESEARCH QUOTA QUOTA=RES-STORAGE"
	if s.mailbox != nil {
		return fmt.Sprintf("%s APPENDLIMIT=%d", caps, s.conn.Service().MaxMessageBytes())
	}
	if s.conn.TLS != nil && !s.secure {
		caps += " STARTTLS"
	}
	if !s.canAuthenticate() {
		return caps + " LOGINDISABLED"
	}
	return caps + " SASL-IR AUTH=" + strings.Join(s.conn.Mechanisms(), " AUTH=")
}

// errResponded is of a command that has got its last line, or is to get none.
var errResponded = errors.New("command already answered")

// respond ends the command.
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

// handleReadError ends a session from which nothing more can be read.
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

// validate ends the session of a customer who would not be let in now.
func (s *session) validate() error {
	err := s.mailbox.Validate()
	if mail.KindOf(err) == mail.Denied {
		msg, _ := mailbox.ClientText(err)
		s.bye(sanitizeText(msg))
	}
	return err
}

// toIMAPError is an error as a client gets it, with a code of RFC 5530. nil stays nil.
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

// no refuses a command that makes sense.
func no(code imap.ResponseCode, format string, args ...any) error {
	return &imap.Error{Type: imap.StatusResponseTypeNo, Code: code, Text: sanitizeText(fmt.Sprintf(format, args...))}
}

// bad refuses one that makes none.
func bad(format string, args ...any) error {
	return &imap.Error{Type: imap.StatusResponseTypeBad, Text: sanitizeText(fmt.Sprintf(format, args...))}
}

// sanitizeText makes words fit for the end of a line.
func sanitizeText(msg string) string {
	return fmt.Sprintf("%.400s", strings.Map(func(r rune) rune {
		if r > unicode.MaxASCII || unicode.IsControl(r) {
			return '?'
		}
		return r
	}, msg))
}
