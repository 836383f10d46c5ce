package pop3

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
	"time"

	"bsmtpd/mail"
	"bsmtpd/server/mailbox"
	"bsmtpd/spool/folders"
)

// revalidateInterval is how long a successful check of the customer's credential is reused.
const revalidateInterval = time.Second

// maxPreviewLines is the line count above which TOP is treated like RETR. fetchmail downloads with "TOP n 99999999".
const maxPreviewLines = 1000

// maildrop is a session's view of the account's mail (RFC 1939). Message number n is lease.Listings[n-1] for the
// whole session.
type maildrop struct {
	lease          *mailbox.Lease
	deleted        []bool
	retrieveFailed map[int]bool // messages that the client requested but did not receive
	count          int          // messages not marked as deleted
	bytes          int64

	lastValidated time.Time

	// The remaining fields are used for logging.
	started   time.Time
	retrieved int
	removed   int
	sending   mail.ID // the message being sent, or 0
}

func (s *session) account() string {
	if s.lease == nil {
		return ""
	}
	return string(s.lease.Login)
}

// acquireLease locks the mail of the logged-in account and initializes the maildrop.
func (s *session) acquireLease(sess *mailbox.Session) error {
	lease, err := sess.AcquireLease(s.ctx)
	if err != nil {
		return err
	}
	s.maildrop = maildrop{lease: lease, deleted: make([]bool, len(lease.Listings)), retrieveFailed: map[int]bool{}, started: time.Now(), lastValidated: time.Now()}
	s.reset()
	s.deadline = time.Now().Add(progressTimeout)
	context.AfterFunc(lease.Context, func() { s.conn.Close() })
	return nil
}

func (m *maildrop) reset() {
	clear(m.deleted)
	m.count, m.bytes = len(m.lease.Listings), 0
	for i := range m.lease.Listings {
		m.bytes += m.lease.Listings[i].Size
	}
}

// handleTransaction executes a command in the TRANSACTION state.
func (s *session) handleTransaction(verb string, args []string) error {
	if time.Since(s.lastValidated) >= revalidateInterval || verb == "QUIT" { // a revoked login must not commit its deletions
		if err := s.lease.Validate(); err != nil {
			s.replyFailure(err)
			return err
		}
		s.lastValidated = time.Now()
	}
	switch verb {
	case "STAT":
		return s.replyOK("%d %d", s.count, s.bytes)
	case "LIST":
		return s.list(args, func(b []byte, l *mailbox.Listing) []byte { return strconv.AppendInt(b, l.Size, 10) })
	case "UIDL":
		return s.list(args, func(b []byte, l *mailbox.Listing) []byte { return append(b, l.UIDL()...) })
	case "RETR":
		return s.withMessage(args, 1, func(i int) error { return s.retrieve(i, math.MaxInt64) })
	case "TOP":
		return s.withMessage(args, 2, func(i int) error {
			lines, err := strconv.ParseUint(args[1], 10, 63)
			if err != nil && !errors.Is(err, strconv.ErrRange) {
				return s.badCommand("TOP requires a message number and a line count")
			}
			return s.retrieve(i, int64(min(lines, math.MaxInt64-1)))
		})
	case "DELE":
		return s.withMessage(args, 1, s.delete)
	case "RSET":
		s.reset()
		return s.replyOK("%d messages (%d octets)", s.count, s.bytes)
	case "NOOP":
		return s.replyOK("still here")
	case "QUIT":
		return s.quit()
	case "USER", "PASS", "AUTH", "APOP", "STLS":
		return s.badCommand("already logged in")
	}
	return s.badCommand("unknown command")
}

// withMessage checks that there are want arguments, and calls fn with the index of the message whose number is the
// first.
func (s *session) withMessage(args []string, want int, fn func(i int) error) error {
	if len(args) != want {
		return s.badCommand("wrong number of arguments; expected %d", want)
	}
	n, err := strconv.ParseUint(args[0], 10, 31)
	switch {
	case err != nil || n < 1 || int(n) > len(s.deleted):
		return s.badCommand("no such message; the message count is %d", len(s.deleted))
	case s.deleted[n-1]:
		return s.replyErr("", "message %d is deleted", n)
	}
	return fn(int(n - 1))
}

// list implements LIST and UIDL, for one message or all. appendField formats the value for a message.
func (s *session) list(args []string, appendField func([]byte, *mailbox.Listing) []byte) error {
	if len(args) > 0 {
		return s.withMessage(args, 1, func(i int) error { return s.replyOK("%d %s", i+1, appendField(nil, &s.lease.Listings[i])) })
	}
	s.replyOK("%d messages (%d octets)", s.count, s.bytes)
	var line []byte
	for i := range s.lease.Listings {
		if s.deleted[i] {
			continue
		}
		line = append(strconv.AppendInt(line[:0], int64(i+1), 10), ' ')
		line = append(appendField(line, &s.lease.Listings[i]), "\r\n"...)
		if _, err := s.w.Write(line); err != nil {
			return err
		}
	}
	return s.endMultiline()
}

// retrieve sends the header of message i and at most the given number of body lines.
func (s *session) retrieve(i int, lines int64) error {
	msg, err := s.lease.Message(s.ctx, s.lease.Listings[i].Copy)
	if err == nil && lines > maxPreviewLines {
		err = msg.Preload()
	}
	var r io.Reader
	if err == nil {
		r, err = msg.Open()
	}
	if err != nil {
		s.retrieveFailed[i] = true
		if werr := s.replyFailure(fmt.Errorf("message %s: %w", s.lease.Listings[i].ID, err)); mail.KindOf(err) != mail.Exists {
			return werr
		}
		return err
	}
	s.sending = msg.ID
	if lines > 0 {
		s.lease.BeginDownload(i)
	}
	s.replyOK("%d octets", msg.Size)
	// After an error the terminating dot is not sent, so the client cannot mistake a partial message for a complete
	// one.
	if err := s.conn.Service().Buffers().WithChunk(func(buf []byte) error { return dotStuff(s.w, r, buf, lines) }); err != nil {
		return err
	}
	s.sending, s.deadline = 0, time.Now().Add(progressTimeout)
	if s.retrieved++; lines == math.MaxInt64 {
		delete(s.retrieveFailed, i)
	}
	return s.endMultiline()
}

// delete marks a message as deleted, unless retrieving it failed. A pipelining client sends DELE before it receives
// that error.
func (s *session) delete(i int) error {
	if s.retrieveFailed[i] {
		return s.replyErr("", "message %d not deleted because it could not be retrieved", i+1)
	}
	s.deleted[i], s.count, s.bytes = true, s.count-1, s.bytes-s.lease.Listings[i].Size
	s.deadline = time.Now().Add(progressTimeout)
	return s.replyOK("message %d marked for deletion", i+1)
}

// quit implements the UPDATE state. After +OK, the deleted messages are neither listed again nor pushed.
func (s *session) quit() error {
	var collected []folders.Copy
	for i, deleted := range s.deleted {
		if deleted {
			collected = append(collected, s.lease.Listings[i].Copy)
		}
	}
	// QUIT may have been pipelined behind RETR commands. Delete nothing if their responses cannot be sent.
	if err := s.w.Flush(); err != nil {
		return err
	}
	if err := s.lease.Release(s.ctx, collected); err != nil && len(collected) > 0 {
		s.replyErr("SYS/TEMP", "some deleted messages were not removed; you may receive them again")
		return fmt.Errorf("cannot remove deleted messages: %w", err)
	}
	s.removed = len(collected)
	s.replyOK("%d messages deleted, %d left", len(collected), s.count)
	return errSessionEnded
}

// finish releases the lease and logs how the session ended.
func (s *session) finish(cause error) {
	if s.lease == nil {
		return
	}
	s.lease.Release(s.ctx, nil) // if this fails, the lease expires
	attrs := []any{"account", s.account(), "offered", len(s.deleted), "read", s.retrieved, "taken", s.removed, "took", time.Since(s.started).Round(time.Millisecond)}
	if cause == errSessionEnded {
		s.conn.Log.Info("POP3 session completed", attrs...)
		return
	}
	if s.sending != 0 { // identifies a message on which the client hangs
		attrs = append(attrs, "at", s.sending.String())
	}
	s.conn.Log.Info("POP3 session aborted; messages marked for deletion are kept", append(attrs, "why", cause)...)
}
