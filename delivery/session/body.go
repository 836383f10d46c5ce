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

// MaxSmallBody is the largest body that is read into memory before MAIL is said, so
// that a body that cannot be read costs no connection.
const MaxSmallBody = 64 << 10

// BandwidthBurst is the most that the bandwidth limit lets through at once; at the
// same time the piece in which a limited body is written.
const BandwidthBurst = 16 << 10

// dotStuffer makes the lines of a body fit for DATA: a dot at the start of a line is
// doubled (RFC 5321 section 4.5.2). Lines end in CRLF; only the last one may lack
// it, if it came in by BDAT, and gets it.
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

// indexLeadingDot is the place of the first dot that begins a line after the first.
func indexLeadingDot(p []byte) int {
	if i := bytes.Index(p, []byte("\n.")); i >= 0 {
		return i + 1
	}
	return -1
}

// end writes the end of data.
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

// tailWriter keeps the last bytes back, so that the end of data and what stands
// before it go out in one write and, as far as we can do, one segment (B18).
type tailWriter struct {
	w   io.Writer
	buf []byte
}

const (
	tailSize      = 512 // fits into any segment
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

// finish writes all but the last bytes, pauses, and writes these.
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

// copyBody writes exactly size bytes of r to w, under the bandwidth limit. last
// is called before the last piece is written.
func copyBody(ctx context.Context, w io.Writer, r io.Reader, size int64, limiter *rate.Limiter, beforeLast func()) error {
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
		if size -= n; size == 0 {
			beforeLast()
		}
		if _, err := w.Write(buf[:n]); err != nil {
			return err
		}
	}
	return nil
}

// bodyReadError is a body that cannot be read from the spool.
type bodyReadError struct{ err error }

func (e *bodyReadError) Error() string { return e.err.Error() }
func (e *bodyReadError) Unwrap() error { return e.err }

// isBodyUnavailable reports an error that says that a body is not here, or cannot be asked for
// now, as opposed to one that was damaged: a replica that lags, or a node that ends.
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
