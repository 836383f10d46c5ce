package textfile

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"iter"
	"regexp"
)

// ErrNotMessage means that a file is neither a message nor an mbox file.
var ErrNotMessage = errors.New("not an email message")

// Messages yields the single message in a file, or all messages of an mbox file, with line endings converted to
// \r\n. A message larger than maxBytes ends the sequence with an error. A file without a message yields an error
// that wraps ErrNotMessage and describes the problem.
func Messages(file io.Reader, maxBytes int) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		in := bufio.NewReaderSize(file, 32<<10)
		b, _ := in.Peek(len(outlookMagic))
		switch formatErr := rejectBinary(b); {
		case bytes.Equal(b, outlookMagic):
			yield(nil, fmt.Errorf("%w: Outlook .msg files are not supported; save the message as text or .eml", ErrNotMessage))
			return
		case formatErr != nil:
			yield(nil, fmt.Errorf("%w: %w", ErrNotMessage, formatErr))
			return
		}
		reader := mboxReader{in: bufio.NewReaderSize(NewDecoder(in), 32<<10), maxBytes: maxBytes}
		for n := 0; ; n++ {
			msg, err := reader.next()
			if err == nil && len(msg) == 0 {
				if n == 0 {
					yield(nil, fmt.Errorf("%w: the file is empty", ErrNotMessage))
				}
				return
			}
			if err == nil && !headerPattern.Match(msg) {
				err = fmt.Errorf("%w: expected a header such as \"From: anna@example.net\" at the start; save the complete message (\"view source\", \"save as\")", ErrNotMessage)
			}
			if !yield(msg, err) || err != nil {
				return
			}
		}
	}
}

var (
	outlookMagic      = []byte{0xd0, 0xcf, 0x11, 0xe0, 0xa1, 0xb1, 0x1a, 0xe1} // signature of an OLE compound file
	headerPattern     = regexp.MustCompile(`^[!-9;-~]+[ \t]*:`)                // RFC 5322 section 2.2
	fromLinePattern   = regexp.MustCompile(`^From .*[0-9]{1,2}:[0-9]{2}.*[0-9]{4}`)
	quotedFromPattern = regexp.MustCompile(`^>+From `)
)

// mboxReader splits a file into messages at its "From SENDER DATE" lines.
type mboxReader struct {
	in       *bufio.Reader
	maxBytes int
	isMbox   bool // the file began with such a line
}

// next returns the next message, or an empty one at the end of the file.
func (m *mboxReader) next() ([]byte, error) {
	var out []byte
	midLine, prevBlank := false, true // whether the last read ended within a line, and whether the last line was empty
	for {
		part, err := m.in.ReadSlice('\n')
		if err != nil && err != io.EOF && err != bufio.ErrBufferFull {
			return nil, err
		}
		complete := len(part) > 0 && part[len(part)-1] == '\n'
		line := bytes.TrimSuffix(part, []byte("\n"))
		switch atLineStart := !midLine; {
		case atLineStart && len(out) == 0 && len(line) == 0 && err != io.EOF:
			continue // skip blank lines before the header
		case atLineStart && len(out) == 0 && !m.isMbox && bytes.HasPrefix(line, []byte("From ")):
			m.isMbox = true
			continue
		case atLineStart && m.isMbox && prevBlank && len(out) > 0 && fromLinePattern.Match(line):
			return out, nil
		case atLineStart && m.isMbox && quotedFromPattern.Match(line):
			line = line[1:]
		}
		if out = append(out, line...); complete {
			out = append(out, "\r\n"...)
		}
		if midLine = !complete; !midLine {
			prevBlank = len(line) == 0
		}
		if len(out) > m.maxBytes {
			return nil, fmt.Errorf("the message is larger than %d bytes", m.maxBytes)
		}
		if err == io.EOF {
			return out, nil
		}
	}
}
