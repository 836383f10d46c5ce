package attachment

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"strings"
)

// rtf looks at the objects in an RTF document, which stand there in hex, and at its template.
func (l *Look) rtf(f *file) error {
	t := newRichText(f.r)
	for t.find() {
		if t.template != "" {
			l.template(f, t.template)
			t.template = ""
			continue
		}
		if err := l.object(f, &hexReader{t: t, depth: 1}); err != nil {
			return err
		}
	}
	return t.err
}

// object looks at one as OLE 1.0 wrote it ([MS-OLEDS] 2.2.4 and 2.2.5,
// learn.microsoft.com/en-us/openspecs/windows_protocols/ms-oleds): a version, a kind, three names,
// each with its length, and the length of the content.
func (l *Look) object(f *file, r io.Reader) error {
	b := bufio.NewReaderSize(&counted{l, r}, headSize)
	head, err := b.Peek(headSize)
	if err != nil && err != io.EOF {
		return err
	}
	w := &words32{b: head}
	w.next()
	w.next()
	class := ""
	for i := range 3 {
		length := int(w.next())
		if length > len(w.b) {
			w.b = nil
			break
		}
		if i == 0 {
			class = plainText(w.b[:length])
		}
		w.b = w.b[length:]
	}
	size := int64(w.next())
	at := len(head) - len(w.b)
	if i := bytes.Index(head, []byte(compoundFile)); i >= 0 && (len(w.b) == 0 || i < at) { // the header is a wrong one, and Word bears it
		at, size, class = i, -1, ""
	}
	name := ""
	if strings.EqualFold(class, "Package") {
		// The same as in an Ole10Native stream, behind its length.
		begin := binary.LittleEndian.AppendUint32(nil, uint32(size))
		var behind int
		name, behind = packageName(append(begin, head[at:]...))
		at += behind - len(begin)
		size -= int64(behind - len(begin))
	}
	if _, err := b.Discard(at); err != nil {
		return err
	}
	return l.inner(f, name, size, b)
}

// richText reads RTF as far as objects need it.
type richText struct {
	r        *bufio.Reader
	template string // was found instead of an object
	err      error
}

func newRichText(r io.Reader) *richText { return &richText{r: bufio.NewReaderSize(r, 32<<10)} }

// find goes behind the next \objdata, or a template.
func (t *richText) find() bool {
	for {
		_, err := t.r.ReadSlice('\\')
		if err == bufio.ErrBufferFull {
			continue
		}
		if err != nil {
			return t.fails(err)
		}
		word, number, err := t.word()
		switch {
		case err != nil:
			return t.fails(err)
		case word == "objdata":
			return true
		case word == "template":
			text, _ := t.r.Peek(maxTemplate)
			if text, _, _ = bytes.Cut(text, []byte("}")); len(text) > 0 {
				t.template = string(text)
				return true
			}
		case word == "bin":
			if _, err := t.r.Discard(number); err != nil {
				return t.fails(err)
			}
		}
	}
}

// maxTemplate is how much of the name of a template is read.
const maxTemplate = 300

func (t *richText) fails(err error) bool {
	if err != io.EOF {
		t.err = err
	}
	return false
}

// maxWord is how long a control word is at most (RTF specification 1.9.1, "Control Word").
const maxWord = 32

// word reads a control word behind its \, with its number and the space that ends it. Empty: it is a
// single character.
func (t *richText) word() (word string, number int, err error) {
	text, err := t.r.Peek(2*maxWord + 2)
	if len(text) == 0 {
		return "", 0, err
	}
	n := 0
	for n < len(text) && n < maxWord && (text[n]|0x20 >= 'a' && text[n]|0x20 <= 'z') {
		n++
	}
	word = string(text[:n])
	if n == 0 {
		_, err = t.r.Discard(1)
		return "", 0, err
	}
	minus := n < len(text) && text[n] == '-'
	if minus {
		n++
	}
	for ; n < len(text) && text[n] >= '0' && text[n] <= '9'; n++ {
		number = min(number*10+int(text[n]-'0'), 1<<30)
	}
	if minus {
		number = 0
	}
	if n < len(text) && text[n] == ' ' {
		n++
	}
	_, err = t.r.Discard(n)
	return word, number, err
}

// hexReader gives the content of an object, up to the end of its group.
type hexReader struct {
	t     *richText
	depth int  // of groups
	skip  int  // the depth at which a group began that is no part of it; 0: none
	bin   int  // bytes that follow as they are
	half  bool // a digit was read
	high  byte
}

func (h *hexReader) Read(b []byte) (int, error) {
	n := 0
	for n < len(b) && h.depth > 0 {
		c, err := h.t.r.ReadByte()
		if err != nil {
			h.depth = 0
			if !h.t.fails(err) && h.t.err != nil {
				return n, err
			}
			break
		}
		digit := hexDigit(c)
		switch {
		case h.bin > 0:
			h.bin--
			b[n] = c
			n++
		case c == '{':
			h.depth++
			if next, _ := h.t.r.Peek(2); h.skip == 0 && string(next) == `\*` {
				h.skip = h.depth
			}
		case c == '}':
			if h.skip == h.depth {
				h.skip = 0
			}
			h.depth--
		case c == '\\':
			word, number, err := h.t.word()
			if err == nil && word == "bin" {
				h.bin = number
			}
		case h.skip > 0 || digit > 15:
		case h.half:
			b[n], h.half = h.high<<4|digit, false
			n++
		default:
			h.high, h.half = digit, true
		}
	}
	if n == 0 && len(b) > 0 {
		return 0, io.EOF
	}
	return n, nil
}

// hexDigit is above 15 for what is none.
func hexDigit(c byte) byte {
	switch {
	case c >= '0' && c <= '9':
		return c - '0'
	case c|0x20 >= 'a' && c|0x20 <= 'f':
		return c | 0x20 - 'a' + 10
	}
	return 16
}
