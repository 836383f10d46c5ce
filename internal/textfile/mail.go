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

// ErrNoMail says that a file is no message, nor a mailbox of them.
var ErrNoMail = errors.New("not an email message")

// Mails gives the messages in a file: one, or all of a mailbox in the mbox form. Their lines
// end in \r\n, whatever they ended in. A message of more than most bytes is an error, after
// which nothing comes; a file without any is ErrNoMail with what it is instead.
func Mails(file io.Reader, most int) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		in := bufio.NewReaderSize(file, 32<<10)
		b, _ := in.Peek(len(outlook))
		switch what := noText(b); {
		case bytes.Equal(b, outlook):
			yield(nil, fmt.Errorf("%w: Outlook .msg files are not supported; save the message as text or .eml", ErrNoMail))
			return
		case what != nil:
			yield(nil, fmt.Errorf("%w: %w", ErrNoMail, what))
			return
		}
		box := mailbox{in: bufio.NewReaderSize(Text(in), 32<<10), most: most}
		for n := 0; ; n++ {
			text, err := box.next()
			if err == nil && len(text) == 0 {
				if n == 0 {
					yield(nil, fmt.Errorf("%w: the file is empty", ErrNoMail))
				}
				return
			}
			if err == nil && !firstField.Match(text) {
				err = fmt.Errorf("%w: expected a header such as \"From: anna@example.net\" at the start; save the complete message (\"view source\", \"save as\")", ErrNoMail)
			}
			if !yield(text, err) || err != nil {
				return
			}
		}
	}
}

var (
	outlook    = []byte{0xd0, 0xcf, 0x11, 0xe0, 0xa1, 0xb1, 0x1a, 0xe1} // a compound file
	firstField = regexp.MustCompile(`^[!-9;-~]+[ \t]*:`)                // RFC 5322 section 2.2
	nextMail   = regexp.MustCompile(`^From .*[0-9]{1,2}:[0-9]{2}.*[0-9]{4}`)
	quotedFrom = regexp.MustCompile(`^>+From `)
)

// mailbox parts a file at its lines "From SENDER DATE".
type mailbox struct {
	in   *bufio.Reader
	most int
	mbox bool // it began with such a line
}

// next gives one message; none: the file has ended.
func (m *mailbox) next() ([]byte, error) {
	var out []byte
	inLine, blank := false, true // whether the last part was not a whole line; and whether the last line was empty
	for {
		part, err := m.in.ReadSlice('\n')
		if err != nil && err != io.EOF && err != bufio.ErrBufferFull {
			return nil, err
		}
		whole := len(part) > 0 && part[len(part)-1] == '\n'
		text := bytes.TrimSuffix(part, []byte("\n"))
		switch starts := !inLine; {
		case starts && len(out) == 0 && len(text) == 0 && err != io.EOF:
			continue // above the header
		case starts && len(out) == 0 && !m.mbox && bytes.HasPrefix(text, []byte("From ")):
			m.mbox = true
			continue
		case starts && m.mbox && blank && len(out) > 0 && nextMail.Match(text):
			return out, nil
		case starts && m.mbox && quotedFrom.Match(text):
			text = text[1:]
		}
		if out = append(out, text...); whole {
			out = append(out, "\r\n"...)
		}
		if inLine = !whole; !inLine {
			blank = len(text) == 0
		}
		if len(out) > m.most {
			return nil, fmt.Errorf("the message is larger than %d bytes", m.most)
		}
		if err == io.EOF {
			return out, nil
		}
	}
}
