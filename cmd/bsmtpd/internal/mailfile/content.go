package mailfile

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"iter"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/spool/folders"
)

var errTooLarge = fmt.Errorf("the message exceeds the size limit of %s", mail.Size(folders.MaxImportBytes))

// messageReader streams a stored message as Dovecot and bsmtpd serve it: with CRLF for a bare LF, and 0x80 for NUL.
// It returns errTooLarge when the result exceeds folders.MaxImportBytes. Its output for a given file must never change,
// because a repeated import recognizes a message by its digest.
type messageReader struct {
	io.Closer // may be nil
	in        *bufio.Reader

	dropState bool // remove the header fields for which isMboxField is true
	unquote   bool // remove one ">" before "From " (mboxrd)

	// fields holds the start of the first Date, Subject and mbox header fields that have been read, by lowercase name.
	fields    map[string][]byte
	recording string // the key of the current field in fields, if any
	dropping  bool   // the current field is removed

	inBody, midLine bool
	heldQuote       bool // the ">" at the start of the line has been read but not written

	out  bytes.Buffer
	size int64 // of all output
	last byte  // of the output
	err  error
}

func newMessageReader(r io.Reader, c io.Closer) *messageReader {
	return &messageReader{Closer: c, in: bufio.NewReaderSize(r, maxLineBytes), fields: map[string][]byte{}}
}

func (r *messageReader) Read(p []byte) (int, error) {
	for r.err == nil && r.out.Len() < len(p) {
		if r.err = r.step(); r.size > folders.MaxImportBytes {
			r.err = errTooLarge
		}
	}
	if r.out.Len() == 0 {
		return 0, r.err
	}
	return r.out.Read(p)
}

// step converts the next line, or the next part of a long line.
func (r *messageReader) step() error {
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
		field := r.fields[r.recording]
		r.fields[r.recording] = append(field, part[:min(len(part), maxLineBytes-len(field))]...)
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
func (r *messageReader) startHeaderLine(head []byte) {
	if isContinuation(head) {
		return
	}
	r.inBody = head[0] == '\n' || bytes.HasPrefix(head, []byte("\r\n"))
	name := fieldName(head)
	r.recording, r.dropping = "", r.dropState && isMboxField(name)
	if r.fields[name] == nil && (isMboxField(name) || name == "date" || name == "subject") {
		r.recording = name
	}
}

// write adds a part of one line to the output.
func (r *messageReader) write(part []byte) {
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

// field returns the value of a header field in r.fields, or "".
func (r *messageReader) field(name string) string { return fieldValue(r.fields[name]) }

// describe reads the whole message and closes it.
func (r *messageReader) describe() (c content, err error) {
	defer r.Close()
	digest := sha256.New()
	c.Size, err = io.CopyBuffer(digest, r, make([]byte, maxLineBytes))
	c.xuidl = r.field("x-uidl")
	digest.Sum(c.SHA256[:0])
	return c, err
}

// toLF converts line endings to LF. It keeps a CRLF that follows a CR, which would otherwise be
// lost.
func toLF(data []byte) []byte {
	out := make([]byte, 0, len(data))
	for line := range bytes.Lines(data) {
		if text, ok := bytes.CutSuffix(line, []byte("\r\n")); ok && !bytes.HasSuffix(text, []byte("\r")) {
			out = append(append(out, text...), '\n')
		} else {
			out = append(out, line...)
		}
	}
	return out
}

func isBlank(line []byte) bool { return string(line) == "\n" || string(line) == "\r\n" }

// headerFields yields the lowercase name and the raw text of each header field, including its continuation lines.
// The fields are contiguous from the start of data.
func headerFields(data []byte) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		start, end := 0, 0
		flush := func() bool {
			field := data[start:end]
			start = end
			return len(field) == 0 || yield(fieldName(field), field)
		}
		for line := range bytes.Lines(data) {
			if isBlank(line) {
				break
			}
			if !isContinuation(line) && !flush() {
				return
			}
			end += len(line)
		}
		flush()
	}
}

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
