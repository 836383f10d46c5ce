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
				msg, err = io.ReadAll(NewReader(io.NewSectionReader(in, 0, int64(limit)+1), limit))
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
	r      io.Reader
	err    error // from r
	limit  mail.Size
	start  int64    // the offset of the current message
	chunks [][]byte // the whole stream, with nil for discarded parts; one growing buffer would need thrice the memory
}

const (
	chunkBytes  = 32 << 10
	windowSlack = 4 * MaxLineBytes // for the From_ lines around a message, and for reading ahead
)

func (w *window) ReadAt(p []byte, offset int64) (n int, err error) {
	end := offset + int64(len(p))
	if end-w.start > int64(w.limit)+windowSlack {
		return 0, &TooLargeError{w.limit}
	}
	for w.err == nil && int64(len(w.chunks))*chunkBytes < end {
		w.readChunk()
	}
	for n < len(p) {
		i, skip := offset/chunkBytes, offset%chunkBytes
		if i >= int64(len(w.chunks)) || skip >= int64(len(w.chunks[i])) {
			return n, w.err
		}
		copied := copy(p[n:], w.chunks[i][skip:])
		n += copied
		offset += int64(copied)
	}
	return n, nil
}

func (w *window) readChunk() {
	chunk := make([]byte, chunkBytes)
	n := 0
	for n < len(chunk) && w.err == nil { // io.ReadFull would hide whether r itself reports an unexpected EOF
		var read int
		read, w.err = w.r.Read(chunk[n:])
		n += read
	}
	w.chunks = append(w.chunks, chunk[:n])
}

// discardTo frees the input before offset, which must not be read again.
func (w *window) discardTo(offset int64) {
	clear(w.chunks[w.start/chunkBytes : offset/chunkBytes])
	w.start = offset
}
