package session

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"golang.org/x/time/rate"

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

var dotdot = []byte("..")

func (s *dotStuffer) Write(p []byte) (int, error) {
	n := len(p)
	for len(p) > 0 {
		if !s.midLine && p[0] == '.' {
			if _, err := s.w.Write(dotdot); err != nil {
				return 0, err
			}
			s.midLine, s.afterCR, p = true, false, p[1:]
			continue
		}
		end := len(p)
		if i := indexLeadingDot(p); i >= 0 {
			end = i
		}
		if _, err := s.w.Write(p[:end]); err != nil {
			return 0, err
		}
		s.midLine, s.afterCR = p[end-1] != '\n', p[end-1] == '\r'
		p = p[end:]
	}
	return n, nil
}

// indexLeadingDot returns the index of the first dot in p that follows a newline, or -1 if there is none.
func indexLeadingDot(p []byte) int {
	if i := bytes.Index(p, []byte("\n.")); i >= 0 {
		return i + 1
	}
	return -1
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
	cut := len(t.buf) - tailSize
	if _, err := t.w.Write(t.buf[:cut]); err != nil {
		return 0, err
	}
	t.buf = append(t.buf[:0], t.buf[cut:]...)
	return len(p), nil
}

// finish writes all but the last tailSize bytes, calls pause, and then writes the rest.
func (t *tailWriter) finish(pause func() error) error {
	if cut := len(t.buf) - tailSize; cut > 0 {
		if _, err := t.w.Write(t.buf[:cut]); err != nil {
			return err
		}
		t.buf = t.buf[cut:]
	}
	if err := pause(); err != nil {
		return err
	}
	_, err := t.w.Write(t.buf)
	return err
}

// copyBody copies exactly size bytes from r to w, throttled by limiter unless it is nil. Before writing a chunk, it
// calls onChunk with the number of bytes that follow that chunk.
func copyBody(ctx context.Context, w io.Writer, r io.Reader, size int64, limiter *rate.Limiter, onChunk func(left int64)) error {
	buf := make([]byte, min(size, MaxSmallBody))
	if limiter != nil {
		buf = buf[:min(len(buf), BandwidthBurst)]
	}
	for size > 0 {
		n := min(int64(len(buf)), size)
		if _, err := io.ReadFull(r, buf[:n]); err != nil {
			return &bodyReadError{fmt.Errorf("the stored body is truncated by %d bytes: %w", size, err)}
		}
		if limiter != nil {
			if err := limiter.WaitN(ctx, int(n)); err != nil {
				return err
			}
		}
		size -= n
		onChunk(size)
		if _, err := w.Write(buf[:n]); err != nil {
			return err
		}
	}
	return nil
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
