package mailfile

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
)

// An mbox file (RFC 4155) is a sequence of messages that each start with a From_ line. Postfix quotes body lines
// that start with "From ". Dovecot does not, and adds a Content-Length header instead. This file handles both.

// mboxSpan locates a message in an mbox file, without its From_ line and the blank line that follows it.
type mboxSpan struct {
	fromLine   string
	start, end int64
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
	offset int64 // of the next line
	line   []byte
}

const lineBufferBytes = 4096

func (r *lineReader) seek(offset int64) {
	if r.r == nil {
		r.r = bufio.NewReaderSize(nil, lineBufferBytes)
	}
	r.r.Reset(io.NewSectionReader(r.file, offset, r.size-offset))
	r.offset = offset
}

// next returns the next line, which is empty at the end of the file.
func (r *lineReader) next() ([]byte, error) {
	part, err := r.r.ReadSlice('\n')
	r.line = append(r.line[:0], part...)
	for r.offset += int64(len(part)); err == bufio.ErrBufferFull; r.offset += int64(len(part)) {
		part, err = r.r.ReadSlice('\n')
	}
	if err == io.EOF {
		err = nil
	}
	return r.line, err
}

// splitMbox returns the messages of an mbox file.
func splitMbox(file io.ReaderAt, size int64) (spans []mboxSpan, err error) {
	r := &lineReader{file: file, size: size}
	r.seek(0)
	line, err := r.next()
	for line = bytes.TrimPrefix(line, []byte("\ufeff")); err == nil && isBlank(line); {
		line, err = r.next()
	}
	if err == nil && len(line) > 0 && !bytes.HasPrefix(line, []byte("From ")) {
		for err == nil && len(line) > 0 {
			if line, err = r.next(); isFromLine(line, false) {
				return nil, errDamagedMbox
			}
		}
		return nil, cmp.Or(err, errNotMbox)
	}
	if bytes.ContainsRune(bytes.TrimSpace(line), '\r') {
		return nil, errBareCR
	}
	for err == nil && len(line) > 0 {
		span := mboxSpan{fromLine: strings.TrimSpace(string(line)), start: r.offset}
		span.end, line, err = r.skipMessage()
		spans = append(spans, span)
	}
	return spans, err
}

// skipMessage reads a message. It returns where the message ends, and the next From_ line if there is one.
func (r *lineReader) skipMessage() (end int64, fromLine []byte, err error) {
	inHeader, length, afterBlank := true, int64(-1), false
	for end = r.offset; ; {
		line, err := r.next()
		if err != nil || len(line) == 0 || isFromLine(line, afterBlank) {
			return end, line, err
		}
		if afterBlank = isBlank(line); afterBlank {
			end = r.offset - int64(len(line)) // the last blank line is a separator
		} else {
			end = r.offset
		}
		const lengthField = "content-length:"
		if inHeader && len(line) > len(lengthField) && strings.EqualFold(string(line[:len(lengthField)]), lengthField) {
			if length, err = strconv.ParseInt(fieldValue(line), 10, 64); err != nil {
				length = -1
			}
		}
		if inHeader && afterBlank {
			if inHeader = false; length >= 0 && length <= r.size-r.offset && r.endsMessage(r.offset+length) {
				end = r.offset + length
				r.seek(end)
				if _, err = r.next(); err == nil {
					line, err = r.next()
				}
				return end, line, err
			}
		}
	}
}

// endsMessage reports whether offset is followed by a line ending and then a From_ line or the end of the file.
func (r *lineReader) endsMessage(offset int64) bool {
	buf := make([]byte, min(lineBufferBytes, r.size-offset))
	if n, _ := r.file.ReadAt(buf, offset); n < len(buf) {
		return false
	}
	rest, ok := bytes.CutPrefix(bytes.TrimPrefix(buf, []byte("\r")), []byte("\n"))
	line, _, _ := bytes.Cut(rest, []byte("\n"))
	return len(buf) == 0 || ok && (len(rest) == 0 || isFromLine(line, true))
}

// isFromLine reports whether line starts a message. Dovecot and Postfix always write a date. Some mail clients
// write only "From " or "From -", which is accepted after a blank line.
func isFromLine(line []byte, afterBlank bool) bool {
	rest, ok := bytes.CutPrefix(line, []byte("From "))
	if !ok {
		return false
	}
	if _, ok := fromLineDate(string(line)); ok {
		return true
	}
	sender := string(bytes.TrimSpace(rest))
	return afterBlank && (sender == "" || sender == "-" || sender == "MAILER-DAEMON")
}

// fromLineDate parses the date at the end of a From_ line: "Thu Nov 29 22:33:52 2001", with optional seconds and an
// optional zone before or after the year. Without a numeric zone, it is local time.
func fromLineDate(line string) (time.Time, bool) {
	fields := strings.Fields(line)
	i := slices.IndexFunc(fields, func(s string) bool {
		_, err := time.Parse("Mon", s)
		return err == nil
	})
	if i < 0 || len(fields) < i+5 {
		return time.Time{}, false
	}
	clock, year, zone := fields[i+3], "", time.Local
	if strings.Count(clock, ":") == 1 {
		clock += ":00"
	}
	for _, field := range fields[i+4:] {
		if t, err := time.Parse("-0700", field); err == nil {
			_, offset := t.Zone()
			zone = time.FixedZone("", offset)
		} else if field == "UTC" || field == "GMT" {
			zone = time.UTC
		} else if year == "" && parseUint32(field) != 0 {
			year = field
		}
	}
	t, err := time.ParseInLocation("Jan 2 15:04:05 2006", strings.Join([]string{fields[i+1], fields[i+2], clock, year}, " "), zone)
	return t, err == nil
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

// splitState removes the mbox header fields from a message. It returns the first value of each, by lowercase name.
func splitState(raw []byte) (message []byte, state map[string]string) {
	message, state = make([]byte, 0, len(raw)), map[string]string{}
	headerBytes := 0
	for name, field := range headerFields(raw) {
		if headerBytes += len(field); !isMboxField(name) {
			message = append(message, field...)
		} else if _, ok := state[name]; !ok {
			state[name] = fieldValue(field)
		}
	}
	return append(message, raw[headerBytes:]...), state
}

// decodeMboxMessage returns the normalized message and its state, given its raw text. It always removes one level
// of quoting (mboxrd), so that a message stays the same when Dovecot adds a Content-Length header to it.
func decodeMboxMessage(raw []byte) ([]byte, map[string]string, error) {
	message, state := splitState(raw)
	out := make([]byte, 0, len(message))
	for line := range bytes.Lines(message) {
		if line[0] == '>' && isQuotedFrom(line) {
			line = line[1:]
		}
		out = append(out, line...)
	}
	out, err := normalize(out)
	return out, state, err
}
