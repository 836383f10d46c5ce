// Package imap shows customers their folders by IMAP4rev1 (RFC 3501).
//
// The library go-imap reads the commands of a client who has logged in, and writes most answers. It does
// not have the connection. That is the wire's (wire.go), which cuts what comes into commands that are
// bounded and safe to hand on (command.go). The session lets a customer in (login.go), answers some
// commands itself (extras.go), and gives the library the others, one at a time (library.go). Why, is told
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
	loginWithin = time.Minute // from the connection on
	maxMistakes = 20          // commands in a row that make no sense
	maxLogins   = 3           // that fail
)

// Protocol is IMAP, for a mailbox.Door. Make it with New.
type Protocol struct {
	searching chan struct{} // has a value for each message that is being searched, or passed through for a piece of it
}

var _ mailbox.Protocol = (*Protocol)(nil)

// New makes a node's.
func New() *Protocol { return &Protocol{searching: make(chan struct{}, maxSearching)} }

// Busy implements mailbox.Protocol.
func (*Protocol) Busy() string {
	return "* BYE [UNAVAILABLE] too many connections; try again in a minute\r\n"
}

// session is one connection. One goroutine at a time has it.
type session struct {
	*wire
	protocol *Protocol
	conn     *mailbox.Conn

	now      command // that is being answered
	logins   int
	mistakes int

	box  *mailbox.Box // nil: nobody has logged in
	view *view        // nil: no folder is selected
	last *text        // of the last FETCH, for clients that take a message in pieces
}

// Serve implements mailbox.Protocol.
func (p *Protocol) Serve(ctx context.Context, c *mailbox.Conn) {
	s := &session{wire: newWire(ctx, c), protocol: p, conn: c}
	s.until = time.Now().Add(loginWithin)
	if c.TLSFirst && s.shakeHands() != nil {
		return
	}
	defer s.close()
	s.say("* OK [CAPABILITY %s] %s IMAP ready", s.capabilities(), c.Desk().Hostname())
	for s.box == nil && s.next() {
		s.answer(s.beforeLogin())
	}
	if s.box != nil {
		s.until = time.Time{}
		s.serveByLibrary()
	}
}

// next reads commands until there is one that is the caller's to answer. false: the session is over.
func (s *session) next() bool {
	for s.over == nil {
		var err error
		if s.now, err = s.command(); s.now.verb != "FETCH" && s.now.verb != "UID FETCH" {
			s.last = nil
		}
		// If it is refused before the library has left the old folder, what he has sent ahead must not hit that.
		if s.view != nil && (s.now.verb == "SELECT" || s.now.verb == "EXAMINE") {
			s.view.readOnly = true
		}
		switch {
		case errors.As(err, new(*imap.Error)):
			s.answer(err)
		case err != nil:
			s.lost(err)
		case s.now.verb == "LOGOUT" && s.now.args == "":
			s.say("* BYE goodbye")
			s.answer(nil)
			s.over = errOver
		case s.now.verb == "CAPABILITY" && s.now.args == "":
			s.say("* CAPABILITY %s", s.capabilities())
			s.answer(nil)
		case s.now.verb == "ID": // RFC 2971. What he says of himself changes nothing
			s.say(`* ID ("name" "bsmtpd")`)
			s.answer(nil)
		default:
			return true
		}
	}
	return false
}

// capabilities are those that work. The library would add some that half do.
func (s *session) capabilities() string {
	all := "IMAP4rev1 LITERAL- ID IDLE NAMESPACE UNSELECT UIDPLUS MOVE CHILDREN SPECIAL-USE CREATE-SPECIAL-USE " +
		"LIST-EXTENDED LIST-STATUS ESEARCH QUOTA QUOTA=RES-STORAGE"
	if s.box != nil {
		return fmt.Sprintf("%s APPENDLIMIT=%d", all, s.conn.Desk().Largest())
	}
	if s.conn.TLS != nil && !s.secure {
		all += " STARTTLS"
	}
	if !s.private() {
		return all + " LOGINDISABLED"
	}
	return all + " SASL-IR AUTH=" + strings.Join(s.conn.Mechanisms(), " AUTH=")
}

// errAnswered is of a command that has got its last line, or is to get none.
var errAnswered = errors.New("command already answered")

// answer ends the command.
func (s *session) answer(err error) {
	if err == errAnswered {
		return
	}
	r := &imap.Error{Type: imap.StatusResponseTypeOK, Text: s.now.verb + " completed"}
	errors.As(s.refusal(err), &r)
	code := ""
	if r.Code != "" {
		code = "[" + string(r.Code) + "] "
	}
	s.say("%s %s %s%s", s.now.tag, r.Type, code, r.Text)
	if r.Type != imap.StatusResponseTypeBad {
		s.mistakes = 0
	} else if s.mistakes++; s.mistakes >= maxMistakes {
		s.bye("too many invalid IMAP commands")
	}
}

// lost ends a session from which nothing more can be read.
func (s *session) lost(err error) {
	switch cause := context.Cause(s.ctx); {
	case mail.KindOf(cause) == mail.Denied:
		words, _ := mailbox.Words(cause)
		s.bye(plain(words))
	case cause != nil:
		s.bye("[UNAVAILABLE] server shutting down; try again in a minute")
	case errors.Is(err, os.ErrDeadlineExceeded):
		s.bye("disconnected for inactivity")
	case errors.Is(err, errTooLong):
		s.bye("[TOOBIG] " + err.Error())
	default:
		s.cut(err)
	}
}

// valid ends the session of a customer who would not be let in now.
func (s *session) valid() error {
	err := s.box.Valid()
	if mail.KindOf(err) == mail.Denied {
		words, _ := mailbox.Words(err)
		s.bye(plain(words))
	}
	return err
}

// refusal is an error as a client gets it, with a code of RFC 5530. nil stays nil.
func (s *session) refusal(err error) error {
	if err == nil || errors.As(err, new(*imap.Error)) {
		return err
	}
	words, ours := mailbox.Words(err)
	if ours && s.over == nil && s.ctx.Err() == nil {
		s.warn(err)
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
	return no(code, "%s", words)
}

func (s *session) warn(err error) {
	var login mail.Login
	if s.box != nil {
		login = s.box.Login
	}
	s.conn.Log.Warn("IMAP command failed", "account", string(login), "command", s.now.verb, "error", err)
}

// no refuses a command that makes sense.
func no(code imap.ResponseCode, format string, args ...any) error {
	return &imap.Error{Type: imap.StatusResponseTypeNo, Code: code, Text: plain(fmt.Sprintf(format, args...))}
}

// bad refuses one that makes none.
func bad(format string, args ...any) error {
	return &imap.Error{Type: imap.StatusResponseTypeBad, Text: plain(fmt.Sprintf(format, args...))}
}

// plain makes words fit for the end of a line.
func plain(words string) string {
	return fmt.Sprintf("%.400s", strings.Map(func(r rune) rune {
		if r > unicode.MaxASCII || unicode.IsControl(r) {
			return '?'
		}
		return r
	}, words))
}
