// Package mbox reads and writes the messages of an mbox file (RFC 4155), each of which starts with a From_ line.
// Postfix quotes body lines that start with "From ". Dovecot does not, and adds a Content-Length header instead.
// [Split] handles both, and a [Reader] decodes each message. [Messages] combines them for a stream.
package mbox

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"io"
	"iter"
	"math"
	"strconv"
	"strings"
)

// MaxLineBytes limits the part of a header field or From_ line that is examined.
const MaxLineBytes = 4096

// Span locates a message in an mbox file, without its From_ line and the blank line that follows it.
type Span struct {
	From       int64 // the offset of the From_ line
	Start, End int64
	Standard   bool // the From_ line has a usual form; always true for the first message
}

// FromLine returns the start of the message's From_ line. A read error recurs when the message is read.
func (s Span) FromLine(file io.ReaderAt) string {
	line := make([]byte, min(s.Start-s.From, MaxLineBytes))
	n, _ := file.ReadAt(line, s.From)
	return strings.TrimSpace(strings.TrimPrefix(string(line[:n]), "\ufeff"))
}

// Errors of Split.
var (
	ErrNotMbox = errors.New(`not an mbox file: it does not start with a "From " line`)
	errDamaged = errors.New(`the file has text before its first "From " line; remove that text`)
	ErrBareCR  = errors.New("the lines of the file end in CR; convert them to LF")
)

// lineReader reads the lines of a file from any offset. It returns only the start of a long line.
type lineReader struct {
	file   io.ReaderAt
	r      *bufio.Reader
	start  int64 // of the current line
	offset int64 // of the next line
	line   []byte
}

func (r *lineReader) seek(offset int64) {
	if r.r == nil {
		r.r = bufio.NewReaderSize(nil, MaxLineBytes)
	}
	r.r.Reset(io.NewSectionReader(r.file, offset, math.MaxInt64-offset))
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
	count     int // messages found
	ambiguous func(message int, line []byte, split bool)
	lookahead [MaxLineBytes]byte
}

// Split yields the messages of an mbox file, and never reads before the end of one that it has yielded. It calls
// ambiguous for each line that may or may not start a message, with the index of the message to which it has assigned
// the line. An error ends the sequence.
func Split(file io.ReaderAt, ambiguous func(message int, line []byte, split bool)) iter.Seq2[Span, error] {
	return func(yield func(Span, error) bool) {
		s := &splitter{file: file, ambiguous: ambiguous}
		line, err := s.readFirstFromLine()
		if err != nil {
			yield(Span{}, err)
			return
		}
		s.style = styleOf(line)
		for next := (boundary{split: len(line) > 0, standard: true}); next.split; s.count++ {
			span := Span{From: s.start, Start: s.offset, Standard: next.standard}
			span.End, next, err = s.skipMessage()
			if !yield(span, err) || err != nil {
				return
			}
		}
	}
}

// readFirstFromLine returns the first From_ line, which is empty if the file is.
func (s *splitter) readFirstFromLine() ([]byte, error) {
	s.seek(0)
	line, err := s.next()
	for line = bytes.TrimPrefix(line, []byte("\ufeff")); err == nil && isBlank(line); {
		line, err = s.next()
	}
	if err == nil && len(line) > 0 && !bytes.HasPrefix(line, []byte("From ")) {
		for err == nil && len(line) > 0 {
			if line, err = s.next(); s.classifyLine(line, true).split {
				return nil, errDamaged
			}
		}
		return nil, cmp.Or(err, ErrNotMbox)
	}
	if bytes.ContainsRune(bytes.TrimSpace(line), '\r') {
		return nil, ErrBareCR
	}
	return line, err
}

// peek returns up to MaxLineBytes of the file from offset. A read error recurs when the lines are read.
func (s *splitter) peek(offset int64) []byte {
	n, _ := s.file.ReadAt(s.lookahead[:], offset)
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
			message := s.count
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
			if length, err = strconv.ParseInt(fieldValue(line), 10, 62); err != nil { // no offset overflows
				length = -1
			}
		}
		if inHeader && afterBlank {
			if inHeader = false; length >= 0 && s.endsMessage(s.offset+length) {
				end = s.offset + length
				s.seek(end)
			}
		}
	}
}

// endsMessage reports whether offset is followed by a line ending and then a From_ line or the end of the file.
func (s *splitter) endsMessage(offset int64) bool {
	text := s.peek(offset)
	if len(text) == 0 { // at the end of the file, or beyond it
		return len(s.peek(offset-1)) == 1
	}
	rest, ok := bytes.CutPrefix(bytes.TrimPrefix(text, []byte("\r")), []byte("\n"))
	if !ok || len(rest) == 0 {
		return ok
	}
	offset += int64(len(text) - len(rest))
	return bytes.HasPrefix(rest, []byte("From ")) && classify(s.peek(offset), true, s.style).split
}

// isStateField reports whether a header field holds the state of a message in an mbox file, given its lowercase
// name. Servers add and change these fields, so they are not part of the message.
func isStateField(name string) bool {
	switch name {
	case "status", "x-status", "x-keywords", "x-uid", "x-uidl", "x-imap", "x-imapbase", "content-length",
		"x-mozilla-status", "x-mozilla-status2", "x-mozilla-keys":
		return true
	}
	return false
}
