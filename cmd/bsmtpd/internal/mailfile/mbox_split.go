package mailfile

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"io"
	"strconv"
	"strings"
)

// An mbox file (RFC 4155) is a sequence of messages that each start with a From_ line. Postfix quotes body lines
// that start with "From ". Dovecot does not, and adds a Content-Length header instead. This file handles both.

// mboxSpan locates a message in an mbox file, without its From_ line and the blank line that follows it.
type mboxSpan struct {
	from       int64 // the offset of the From_ line
	start, end int64
	standard   bool // see boundary; always true for the first message
}

// fromLine returns the start of the message's From_ line. A read error recurs when the message is read.
func (s mboxSpan) fromLine(file io.ReaderAt) string {
	line := make([]byte, min(s.start-s.from, maxLineBytes))
	n, _ := file.ReadAt(line, s.from)
	return strings.TrimSpace(strings.TrimPrefix(string(line[:n]), "\ufeff"))
}

var (
	errNotMbox     = errors.New(`not an mbox file: it does not start with a "From " line`)
	errDamagedMbox = errors.New(`the file has text before its first "From " line; remove that text`)
	errBareCR      = errors.New("the lines of the file end in CR; convert them to LF")
)

// lineReader reads the lines of a file from any offset. It returns only the start of a long line.
type lineReader struct {
	file   io.ReaderAt
	size   int64
	r      *bufio.Reader
	start  int64 // of the current line
	offset int64 // of the next line
	line   []byte
}

func (r *lineReader) seek(offset int64) {
	if r.r == nil {
		r.r = bufio.NewReaderSize(nil, maxLineBytes)
	}
	r.r.Reset(io.NewSectionReader(r.file, offset, r.size-offset))
	r.offset = offset
}

// next returns the next line, which is empty at the end of the file.
func (r *lineReader) next() ([]byte, error) {
	part, err := r.r.ReadSlice('\n')
	r.start, r.line = r.offset, append(r.line[:0], part...)
	for r.offset += int64(len(part)); err == bufio.ErrBufferFull; r.offset += int64(len(part)) {
		part, err = r.r.ReadSlice('\n')
	}
	if err == io.EOF {
		err = nil
	}
	return r.line, err
}

// splitter finds the messages of an mbox file.
type splitter struct {
	lineReader
	style     fileStyle
	spans     []mboxSpan
	ambiguous func(message int, line []byte, split bool)
	lookahead [maxLineBytes]byte
}

// splitMbox returns the messages of an mbox file. It calls ambiguous for each line that may or may not start a message,
// with the index of the message to which it has assigned the line.
func splitMbox(file io.ReaderAt, size int64, ambiguous func(message int, line []byte, split bool)) ([]mboxSpan, error) {
	s := &splitter{file: file, size: size, ambiguous: ambiguous}
	s.seek(0)
	line, err := s.next()
	for line = bytes.TrimPrefix(line, []byte("\ufeff")); err == nil && isBlank(line); {
		line, err = s.next()
	}
	if err == nil && len(line) > 0 && !bytes.HasPrefix(line, []byte("From ")) {
		for err == nil && len(line) > 0 {
			if line, err = s.next(); s.classifyLine(line, true).split {
				return nil, errDamagedMbox
			}
		}
		return nil, cmp.Or(err, errNotMbox)
	}
	if bytes.ContainsRune(bytes.TrimSpace(line), '\r') {
		return nil, errBareCR
	}
	s.style = styleOf(line)
	for next := (boundary{split: len(line) > 0, standard: true}); err == nil && next.split; {
		if len(s.spans) == maxFolderMessages {
			return nil, errTooManyMessages
		}
		span := mboxSpan{from: s.start, start: s.offset, standard: next.standard}
		span.end, next, err = s.skipMessage()
		s.spans = append(s.spans, span)
	}
	return s.spans, err
}

// peek returns up to maxLineBytes of the file from offset. A read error recurs when the lines are read.
func (s *splitter) peek(offset int64) []byte {
	n, _ := s.file.ReadAt(s.lookahead[:min(maxLineBytes, s.size-offset)], offset)
	return s.lookahead[:n]
}

// classifyLine examines the current line.
func (s *splitter) classifyLine(line []byte, afterBlank bool) boundary {
	if !bytes.HasPrefix(line, []byte("From ")) {
		return boundary{}
	}
	return classify(s.peek(s.start), afterBlank, s.style)
}

// skipMessage reads a message and the next From_ line, if there is one. It returns where the message ends.
func (s *splitter) skipMessage() (end int64, next boundary, err error) {
	inHeader, length, afterBlank := true, int64(-1), false
	for end = s.offset; ; {
		line, err := s.next()
		if next = s.classifyLine(line, afterBlank); next.ambiguous {
			message := len(s.spans)
			if next.split {
				message++
			}
			s.ambiguous(message, bytes.TrimSpace(line), next.split)
		}
		if err != nil || len(line) == 0 || next.split {
			return end, next, err
		}
		if afterBlank = isBlank(line); afterBlank {
			end = s.start // the last blank line is a separator
		} else {
			end = s.offset
		}
		if inHeader && fieldName(line) == "content-length" {
			if length, err = strconv.ParseInt(fieldValue(line), 10, 64); err != nil {
				length = -1
			}
		}
		if inHeader && afterBlank {
			if inHeader = false; length >= 0 && length <= s.size-s.offset && s.endsMessage(s.offset+length) {
				end = s.offset + length
				s.seek(end)
			}
		}
	}
}

// endsMessage reports whether offset is followed by a line ending and then a From_ line or the end of the file.
func (s *splitter) endsMessage(offset int64) bool {
	text := s.peek(offset)
	rest, ok := bytes.CutPrefix(bytes.TrimPrefix(text, []byte("\r")), []byte("\n"))
	if offset += int64(len(text) - len(rest)); !ok || offset == s.size {
		return offset == s.size && (ok || len(text) == 0)
	}
	return bytes.HasPrefix(rest, []byte("From ")) && classify(s.peek(offset), true, s.style).split
}

// isQuotedFrom reports whether line starts with "From " after any number of ">".
func isQuotedFrom(line []byte) bool {
	return bytes.HasPrefix(bytes.TrimLeft(line, ">"), []byte("From "))
}

// isMboxField reports whether a header field holds the state of a message in an mbox file, given its lowercase
// name. Servers add and change these fields, so they are not part of the message.
func isMboxField(name string) bool {
	switch name {
	case "status", "x-status", "x-keywords", "x-uid", "x-uidl", "x-imap", "x-imapbase", "content-length",
		"x-mozilla-status", "x-mozilla-status2", "x-mozilla-keys":
		return true
	}
	return false
}

// withoutState returns a message without its mbox header fields.
func withoutState(raw []byte) []byte {
	message, headerBytes := make([]byte, 0, len(raw)), 0
	for name, field := range headerFields(raw) {
		if headerBytes += len(field); !isMboxField(name) {
			message = append(message, field...)
		}
	}
	return append(message, raw[headerBytes:]...)
}
