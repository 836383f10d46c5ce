package mbox

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"iter"
	"regexp"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// ErrNotMessage means that a file is neither a message nor an mbox file.
var ErrNotMessage = errors.New("not an email message")

var headerPattern = regexp.MustCompile(`^[!-9;-~]+[ \t]*:`) // RFC 5322 sections 2.2 and 4.5

// Messages yields the single message in a file that a user has saved, or all messages of an mbox file, with CRLF line
// endings. It reads the formats of textfile.NewMessageDecoder. An error ends the sequence. It is a *TooLargeError for a
// message larger than limit, and wraps ErrNotMessage for a file without a message.
func Messages(file io.Reader, limit mail.Size) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		text, err := textfile.NewMessageDecoder(file)
		if err != nil {
			yield(nil, fmt.Errorf("%w: %w", ErrNotMessage, err))
			return
		}
		in, isEmpty := &window{r: text, limit: limit}, true
		for span, err := range Split(in, func(int, []byte, bool) {}) {
			var msg []byte
			switch {
			case err == nil:
				msg, err = io.ReadAll(span.Open(in, limit))
				in.discardTo(span.End)
			case errors.Is(err, ErrNotMbox), errors.Is(err, errDamaged): // a single message, which may quote a From_ line
				msg, err = io.ReadAll(NewReader(io.MultiReader(&in.buf, text), limit))
			}
			msg = bytes.TrimLeft(msg, "\r\n")
			if err == nil && len(msg) == 0 {
				continue
			}
			if err == nil && !headerPattern.Match(msg) {
				err = fmt.Errorf(`%w: expected a header such as "From: anna@example.net" at the start; save the complete message ("view source", "save as")`,
					ErrNotMessage)
			}
			if !yield(msg, err) || err != nil {
				return
			}
			isEmpty = false
		}
		if isEmpty {
			yield(nil, fmt.Errorf("%w: the file is empty", ErrNotMessage))
		}
	}
}

// window is an io.ReaderAt for a stream. It holds one message at a time, and what Split reads ahead.
type window struct {
	r     io.Reader
	err   error // from r
	limit mail.Size
	start int64 // the offset of buf in the stream
	buf   bytes.Buffer
}

// windowSlack leaves room for the From_ lines around a message, and for reading ahead.
const windowSlack = 4 * MaxLineBytes

func (w *window) ReadAt(p []byte, offset int64) (int, error) {
	offset -= w.start
	end := offset + int64(len(p))
	if end > int64(w.limit)+windowSlack {
		return 0, &TooLargeError{w.limit}
	}
	if w.err == nil && end > int64(w.buf.Len()) {
		_, w.err = io.CopyN(&w.buf, w.r, end-int64(w.buf.Len()))
	}
	n := copy(p, w.buf.Bytes()[min(offset, int64(w.buf.Len())):])
	if n < len(p) {
		return n, w.err
	}
	return n, nil
}

// discardTo frees the input before offset, which must not be read again.
func (w *window) discardTo(offset int64) {
	w.buf.Next(int(offset - w.start))
	w.start = offset
}
