package mbox

import (
	"bufio"
	"bytes"
	"io"
	"strings"

	"bsmtpd/mail"
)

// TooLargeError means that a message exceeds a size limit.
type TooLargeError struct{ Limit mail.Size }

// Error implements error.
func (e *TooLargeError) Error() string {
	return "the message exceeds the size limit of " + e.Limit.String()
}

// Reader streams a stored message as Dovecot and bsmtpd serve it: with CRLF for a bare LF, and 0x80 for NUL. Its output
// for a given file must never change, because a repeated import recognizes a message by its digest.
type Reader struct {
	in    *bufio.Reader
	limit mail.Size

	dropState bool // remove the header fields for which isStateField is true
	unquote   bool // remove one ">" before "From " (mboxrd)

	// Fields holds the start of the first Date, Subject and mbox header fields that have been read, by lowercase name.
	Fields    map[string][]byte
	recording string // the key of the current field in Fields, if any
	dropping  bool   // the current field is removed

	inBody, midLine bool
	heldQuote       bool // the ">" at the start of the line has been read but not written

	out  bytes.Buffer
	size int64 // of all output
	last byte  // of the output
	err  error
}

// NewReader returns a Reader for a message that has a file of its own, as in a Maildir.
func NewReader(r io.Reader, limit mail.Size) *Reader {
	return &Reader{in: bufio.NewReaderSize(r, MaxLineBytes), limit: limit, Fields: map[string][]byte{}}
}

// Open returns a Reader for the message, without the header fields that hold its state. It always removes one level
// of quoting (mboxrd), so that a message stays the same when Dovecot adds a Content-Length header to it.
func (s Span) Open(file io.ReaderAt, limit mail.Size) *Reader {
	r := NewReader(io.NewSectionReader(file, s.Start, s.End-s.Start), limit)
	r.dropState, r.unquote = true, true
	return r
}

// Read implements io.Reader. It returns a *TooLargeError when the output exceeds the limit.
func (r *Reader) Read(p []byte) (int, error) {
	for r.err == nil && r.out.Len() < len(p) {
		if r.err = r.step(); r.size > int64(r.limit) {
			r.err = &TooLargeError{r.limit}
		}
	}
	if r.out.Len() == 0 {
		return 0, r.err
	}
	return r.out.Read(p)
}

// step converts the next line, or the next part of a long line.
func (r *Reader) step() error {
	if !r.midLine || r.heldQuote {
		head, err := r.in.Peek(maxFieldNameBytes)
		if len(head) == 0 && !r.heldQuote || err != nil && err != io.EOF {
			return err
		}
		if !r.midLine && !r.inBody {
			r.startHeaderLine(head)
		}
		if quotes := len(head) - len(bytes.TrimLeft(head, ">")); r.unquote && quotes > 0 {
			if r.heldQuote {
				r.write(head[:1])
			}
			r.write(head[1:quotes])
			r.midLine, r.heldQuote = true, true
			_, err := r.in.Discard(quotes)
			return err
		}
		if r.heldQuote && !bytes.HasPrefix(head, []byte("From ")) {
			r.write([]byte(">"))
		}
		r.heldQuote = false
	}
	part, err := r.in.ReadSlice('\n')
	if r.recording != "" {
		field := r.Fields[r.recording]
		r.Fields[r.recording] = append(field, part[:min(len(part), MaxLineBytes-len(field))]...)
	}
	if !r.dropping {
		r.write(part)
	}
	if r.midLine = err == bufio.ErrBufferFull; r.midLine {
		return nil
	}
	return err
}

// startHeaderLine decides what happens to the header line that starts with head.
func (r *Reader) startHeaderLine(head []byte) {
	if isContinuation(head) {
		return
	}
	r.inBody = head[0] == '\n' || bytes.HasPrefix(head, []byte("\r\n"))
	name := fieldName(head)
	r.recording, r.dropping = "", r.dropState && isStateField(name)
	if r.Fields[name] == nil && (isStateField(name) || name == "date" || name == "subject") {
		r.recording = name
	}
}

// write adds a part of one line to the output.
func (r *Reader) write(part []byte) {
	start := r.out.Len()
	text, ended := bytes.CutSuffix(part, []byte("\n"))
	if r.out.Write(text); len(text) > 0 {
		r.last = text[len(text)-1]
	}
	if ended {
		if r.last != '\r' {
			r.out.WriteByte('\r')
		}
		r.out.WriteByte('\n')
		r.last = '\n'
	}
	added := r.out.Bytes()[start:]
	if r.size += int64(len(added)); bytes.IndexByte(added, 0) >= 0 {
		for i, c := range added {
			if c == 0 {
				added[i] = 0x80
			}
		}
	}
}

// Field returns the value of a header field in r.Fields, or "".
func (r *Reader) Field(name string) string { return fieldValue(r.Fields[name]) }

func isBlank(line []byte) bool { return string(line) == "\n" || string(line) == "\r\n" }

// maxFieldNameBytes is longer than every header name that this package looks for.
const maxFieldNameBytes = 32

func isContinuation(line []byte) bool { return len(line) > 0 && (line[0] == ' ' || line[0] == '\t') }

// fieldName returns the lowercase name of a header field.
func fieldName(field []byte) string {
	name, _, _ := bytes.Cut(field[:min(len(field), maxFieldNameBytes)], []byte(":"))
	return strings.ToLower(string(name))
}

func fieldValue(field []byte) string {
	_, value, _ := bytes.Cut(field, []byte(":"))
	return string(bytes.TrimSpace(value))
}
