package session

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// MaxSmallBody is the size in bytes of the largest body that is read into memory before MAIL is sent. A read error
// in such a body does not force the connection to close.
const MaxSmallBody = 64 << 10

// BandwidthBurst is the burst size of the bandwidth limiter, in bytes. A rate-limited body is written in chunks of
// this size.
const BandwidthBurst = 16 << 10

// dotStuffer encodes a body for DATA by doubling a dot at the start of a line (RFC 5321 section 4.5.2). Input lines
// end in CRLF. Only the last line of a message received by BDAT may lack it, in which case end adds it.
type dotStuffer struct {
	w       io.Writer
	midLine bool // not at the start of a line
	afterCR bool // the last byte was CR
}

func (s *dotStuffer) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		if !s.midLine && rest[0] == '.' {
			if _, err := io.WriteString(s.w, "."); err != nil {
				return 0, err
			}
		}
		end := len(rest)
		if i := bytes.Index(rest, []byte("\n.")); i >= 0 {
			end = i + 1
		}
		if _, err := s.w.Write(rest[:end]); err != nil {
			return 0, err
		}
		s.midLine, s.afterCR = rest[end-1] != '\n', rest[end-1] == '\r'
		rest = rest[end:]
	}
	return len(p), nil
}

// end terminates the last line if necessary and writes the end-of-data marker.
func (s *dotStuffer) end() error {
	tail := ".\r\n"
	switch {
	case s.midLine && s.afterCR:
		tail = "\n.\r\n"
	case s.midLine:
		tail = "\r\n.\r\n"
	}
	_, err := io.WriteString(s.w, tail)
	return err
}

// tailWriter buffers the last bytes of a message, so that they and the end-of-data marker are sent in one write
// and, if possible, one TCP segment. Cisco PIX firewalls require this (guarantee B18).
type tailWriter struct {
	w   io.Writer
	buf []byte
}

const (
	tailSize      = 512 // bytes; fits in any TCP segment
	maxTailBuffer = 8 << 10
)

func (t *tailWriter) Write(p []byte) (int, error) {
	t.buf = append(t.buf, p...)
	if len(t.buf) <= maxTailBuffer {
		return len(p), nil
	}
	return len(p), t.writeHead()
}

// writeHead writes all but the last tailSize bytes.
func (t *tailWriter) writeHead() error {
	cut := len(t.buf) - tailSize
	if cut <= 0 {
		return nil
	}
	_, err := t.w.Write(t.buf[:cut])
	t.buf = slices.Delete(t.buf, 0, cut)
	return err
}

// finish writes the head, pauses, and then writes the rest.
func (t *tailWriter) finish(ctx context.Context, pause time.Duration) error {
	err := t.writeHead()
	if err == nil {
		err = host.Sleep(ctx, pause)
	}
	if err == nil {
		_, err = t.w.Write(t.buf)
	}
	return err
}

// bodyReadError is a failure to read a message body from the spool.
type bodyReadError struct{ err error }

func (e *bodyReadError) Error() string { return e.err.Error() }
func (e *bodyReadError) Unwrap() error { return e.err }

// isBodyUnavailable reports whether err means that a body is missing on this node or temporarily inaccessible, as
// opposed to damaged. This happens if the replica is lagging or the node is shutting down.
func isBodyUnavailable(err error) bool {
	var e *mail.Error
	for errors.As(err, &e) {
		if e.Kind == mail.NotFound || e.Kind == mail.Unavailable {
			return true
		}
		err = e.Err
	}
	return false
}
