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

// checkEvery is how old it may be that a customer is still welcome.
const checkEvery = time.Second

// drop is the mail of a session: the maildrop of RFC 1939. Message n is offer n-1, as long as it lasts.
type drop struct {
	loan    *mailbox.Lease
	deleted []bool
	missed  map[int]bool // he has asked for them, and not got them
	count   int          // of those that are not
	bytes   int64

	checked time.Time

	// For the log.
	began   time.Time
	read    int
	kept    int
	sending mail.ID // 0: none is on its way
}

func (s *session) account() string {
	if s.loan == nil {
		return ""
	}
	return string(s.loan.Login)
}

// borrow gets the mail of who has logged in.
func (s *session) borrow(v *mailbox.Session) error {
	loan, err := v.AcquireLease(s.ctx)
	if err != nil {
		return err
	}
	s.drop = drop{loan: loan, deleted: make([]bool, len(loan.Listings)), missed: map[int]bool{}, began: time.Now(), checked: time.Now()}
	s.reset()
	s.until = time.Now().Add(holdLimit)
	context.AfterFunc(loan.Context, func() { s.conn.Close() })
	return nil
}

func (d *drop) reset() {
	clear(d.deleted)
	d.count, d.bytes = len(d.loan.Listings), 0
	for i := range d.loan.Listings {
		d.bytes += d.loan.Listings[i].Size
	}
}

// afterLogin is the TRANSACTION state.
func (s *session) afterLogin(verb string, args []string) error {
	if time.Since(s.checked) >= checkEvery || verb == "QUIT" { // a revoked login must not commit its deletions
		if err := s.loan.Validate(); err != nil {
			s.failed(err)
			return err
		}
		s.checked = time.Now()
	}
	switch verb {
	case "STAT":
		return s.ok("%d %d", s.count, s.bytes)
	case "LIST":
		return s.list(args, func(b []byte, o *mailbox.Listing) []byte { return strconv.AppendInt(b, o.Size, 10) })
	case "UIDL":
		return s.list(args, func(b []byte, o *mailbox.Listing) []byte { return append(b, o.UIDL()...) })
	case "RETR":
		return s.with(args, 1, func(i int) error { return s.retrieve(i, math.MaxInt64) })
	case "TOP":
		return s.with(args, 2, func(i int) error {
			lines, err := strconv.ParseUint(args[1], 10, 63)
			if err != nil && !errors.Is(err, strconv.ErrRange) {
				return s.mistake("TOP requires a message number and a line count")
			}
			return s.retrieve(i, int64(min(lines, math.MaxInt64-1)))
		})
	case "DELE":
		return s.with(args, 1, s.delete)
	case "RSET":
		s.reset()
		return s.ok("%d messages (%d octets)", s.count, s.bytes)
	case "NOOP":
		return s.ok("still here")
	case "QUIT":
		return s.quit()
	case "USER", "PASS", "AUTH", "APOP", "STLS":
		return s.mistake("already logged in")
	}
	return s.mistake("unknown command")
}

// with does something with the message that the first of so many arguments names.
func (s *session) with(args []string, want int, do func(i int) error) error {
	if len(args) != want {
		return s.mistake("wrong number of arguments; expected %d", want)
	}
	n, err := strconv.ParseUint(args[0], 10, 31)
	switch {
	case err != nil || n < 1 || int(n) > len(s.deleted):
		return s.mistake("no such message; the message count is %d", len(s.deleted))
	case s.deleted[n-1]:
		return s.no("", "message %d is deleted", n)
	}
	return do(int(n - 1))
}

// list tells one thing of one message, or of all.
func (s *session) list(args []string, of func([]byte, *mailbox.Listing) []byte) error {
	if len(args) > 0 {
		return s.with(args, 1, func(i int) error { return s.ok("%d %s", i+1, of(nil, &s.loan.Listings[i])) })
	}
	s.ok("%d messages (%d octets)", s.count, s.bytes)
	var line []byte
	for i := range s.loan.Listings {
		if s.deleted[i] {
			continue
		}
		line = append(strconv.AppendInt(line[:0], int64(i+1), 10), ' ')
		line = append(of(line, &s.loan.Listings[i]), "\r\n"...)
		if _, err := s.w.Write(line); err != nil {
			return err
		}
	}
	return s.end()
}

// retrieve sends the header of a message, and so many lines of its body.
func (s *session) retrieve(i int, lines int64) error {
	letter, err := s.loan.Message(s.ctx, s.loan.Listings[i].Copy)
	var text io.Reader
	if err == nil {
		text, err = letter.Open()
	}
	if err != nil {
		s.missed[i] = true
		if werr := s.failed(fmt.Errorf("message %s: %w", s.loan.Listings[i].ID, err)); mail.KindOf(err) != mail.Exists {
			return werr
		}
		return err
	}
	s.sending = letter.ID
	s.ok("%d octets", letter.Size)
	// Without the dot that ends it no client takes a part for the whole.
	if err := s.conn.Service().Buffers().WithChunk(func(piece []byte) error { return stuff(s.w, text, piece, lines) }); err != nil {
		return err
	}
	s.sending, s.until = 0, time.Now().Add(holdLimit)
	if s.read++; lines == math.MaxInt64 {
		delete(s.missed, i)
	}
	return s.end()
}

// delete keeps what could not be sent: a client that sends commands ahead says DELE before it hears of that.
func (s *session) delete(i int) error {
	if s.missed[i] {
		return s.no("", "message %d not deleted because it could not be retrieved", i+1)
	}
	s.deleted[i], s.count, s.bytes = true, s.count-1, s.bytes-s.loan.Listings[i].Size
	s.until = time.Now().Add(holdLimit)
	return s.ok("message %d marked for deletion", i+1)
}

// quit is the UPDATE state. Who hears +OK will not get those messages again, and nor will his server.
func (s *session) quit() error {
	var kept []folders.Copy
	for i, deleted := range s.deleted {
		if deleted {
			kept = append(kept, s.loan.Listings[i].Copy)
		}
	}
	// He may have said it ahead, with the commands for messages that a broken line has not brought him.
	if err := s.w.Flush(); err != nil {
		return err
	}
	if err := s.loan.Release(s.ctx, kept); err != nil && len(kept) > 0 {
		s.no("SYS/TEMP", "some deleted messages were not removed; you may receive them again")
		return fmt.Errorf("cannot remove deleted messages: %w", err)
	}
	s.kept = len(kept)
	s.ok("%d messages deleted, %d left", len(kept), s.count)
	return errOver
}

// leave gives back the mail of a session that has ended, and tells the log how.
func (s *session) leave(why error) {
	if s.loan == nil {
		return
	}
	s.loan.Release(s.ctx, nil) // if that fails, the loan runs out
	told := []any{"account", s.account(), "offered", len(s.deleted), "read", s.read, "taken", s.kept, "took", time.Since(s.began).Round(time.Millisecond)}
	if why == errOver {
		s.conn.Log.Info("POP3 session completed", told...)
		return
	}
	if s.sending != 0 { // a program that hangs at one message shows by this
		told = append(told, "at", s.sending.String())
	}
	s.conn.Log.Info("POP3 session aborted; messages marked for deletion are kept", append(told, "why", why)...)
}
