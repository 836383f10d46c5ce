package mbox

import (
	"bytes"
	"crypto/sha256"
	"io"
	"iter"

	"bsmtpd/mail"
)

// Write writes a message in the mboxrd format, and the blank line after it. The caller has written
// the From_ line and the header fields that hold the message's state.
func Write(out *bytes.Buffer, data []byte) {
	message := withoutState(ToLF(data))
	if isContinuation(message) { // not a header; it must not continue Status
		out.WriteByte('\n')
	}
	for line := range bytes.Lines(message) {
		if isQuotedFrom(line) {
			out.WriteByte('>')
		}
		if out.Write(line); !bytes.HasSuffix(line, []byte("\n")) {
			out.WriteByte('\n')
		}
	}
	out.WriteByte('\n')
}

// Digest returns the SHA-256 digest that a message has after it is written to an mbox file and read again.
func Digest(message io.Reader, limit mail.Size) ([sha256.Size]byte, error) {
	r, digest := NewReader(message, limit), sha256.New()
	r.dropState = true
	head, err := r.in.Peek(1)
	if isContinuation(head) {
		r.write([]byte("\n"))
	}
	if err == nil {
		_, err = io.Copy(digest, r)
	}
	if r.size > 0 && r.last != '\n' {
		r.write([]byte("\n"))
		digest.Write(r.out.Bytes())
	}
	if err == io.EOF {
		err = nil
	}
	return [sha256.Size]byte(digest.Sum(nil)), err
}

// isQuotedFrom reports whether line starts with "From " after any number of ">".
func isQuotedFrom(line []byte) bool {
	return bytes.HasPrefix(bytes.TrimLeft(line, ">"), []byte("From "))
}

// withoutState returns a message without its mbox header fields.
func withoutState(raw []byte) []byte {
	message, headerBytes := make([]byte, 0, len(raw)), 0
	for name, field := range headerFields(raw) {
		if headerBytes += len(field); !isStateField(name) {
			message = append(message, field...)
		}
	}
	return append(message, raw[headerBytes:]...)
}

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

// ToLF converts line endings to LF. It keeps a CRLF that follows a CR, which would otherwise be
// lost.
func ToLF(data []byte) []byte {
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
