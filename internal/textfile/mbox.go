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

// ErrNotMessage says that a file is no message, nor a mailbox of them.
var ErrNotMessage = errors.New("not an email message")

// Messages gives the messages in a file: one, or all of a mailbox in the mbox form. Their lines
// end in \r\n, whatever they ended in. A message of more than most bytes is an error, after
// which nothing comes; a file without any is ErrNotMessage with what it is instead.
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
	outlookMagic      = []byte{0xd0, 0xcf, 0x11, 0xe0, 0xa1, 0xb1, 0x1a, 0xe1} // a compound file
	headerPattern     = regexp.MustCompile(`^[!-9;-~]+[ \t]*:`)                // RFC 5322 section 2.2
	fromLinePattern   = regexp.MustCompile(`^From .*[0-9]{1,2}:[0-9]{2}.*[0-9]{4}`)
	quotedFromPattern = regexp.MustCompile(`^>+From `)
)

// mboxReader parts a file at its lines "From SENDER DATE".
type mboxReader struct {
	in       *bufio.Reader
	maxBytes int
	isMbox   bool // it began with such a line
}

// next gives one message; none: the file has ended.
func (m *mboxReader) next() ([]byte, error) {
	var out []byte
	midLine, prevBlank := false, true // whether the last part was not a whole line; and whether the last line was empty
	for {
		part, err := m.in.ReadSlice('\n')
		if err != nil && err != io.EOF && err != bufio.ErrBufferFull {
			return nil, err
		}
		complete := len(part) > 0 && part[len(part)-1] == '\n'
		line := bytes.TrimSuffix(part, []byte("\n"))
		switch atLineStart := !midLine; {
		case atLineStart && len(out) == 0 && len(line) == 0 && err != io.EOF:
			continue // above the header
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
