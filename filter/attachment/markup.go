package attachment

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"html"
	"io"
	"slices"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// markup reads XML tag by tag, and never gives up: documents that programs open need not be well
// formed. Text costs next to nothing unless it is asked for.
type markup struct {
	r     *bufio.Reader
	name  string // of the element that begins, without its namespace; see known
	attrs []byte // valid until the next tag
	empty bool   // <name/>
	err   error  // of the reader
	long  []byte // memory for tags in several pieces
}

// maxTag is how much of a tag is read. Drawings have whole pictures in one.
const maxTag = 32 << 10

func newMarkup(r io.Reader) *markup {
	b := bufio.NewReaderSize(r, maxTag)
	head, _ := b.Peek(4)
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		if len(head) == 4 && (order.Uint16(head) == 0xFEFF || order.Uint16(head) == '<' && order.Uint16(head[2:]) < 0x80) {
			b = bufio.NewReaderSize(&utf16Reader{r: b, order: order}, maxTag)
			break
		}
	}
	return &markup{r: b}
}

// next goes to the next element that begins. False: there is none.
func (x *markup) next() bool {
	for x.skipTo('<') {
		c, err := x.r.ReadByte()
		if err != nil {
			return x.fails(err)
		}
		switch {
		case c == '!':
			x.comment()
		case c == '/' || c == '?':
		case c > ' ':
			_ = x.r.UnreadByte()
			return x.tag()
		}
	}
	return false
}

func (x *markup) fails(err error) bool {
	if err != io.EOF {
		x.err = err
	}
	return false
}

// skipTo goes behind the next c.
func (x *markup) skipTo(c byte) bool {
	for {
		_, err := x.r.ReadSlice(c)
		if err == nil {
			return true
		}
		if err != bufio.ErrBufferFull {
			return x.fails(err)
		}
	}
}

// comment skips one, for there may be tags in it.
func (x *markup) comment() {
	if head, _ := x.r.Peek(2); string(head) != "--" {
		return
	}
	for before := ""; ; { // a slice that is full may end between the dashes
		text, err := x.r.ReadSlice('>')
		if bytes.HasSuffix(text, []byte("-->")) || len(text) < 3 && strings.HasSuffix(before+string(text), "-->") {
			return
		}
		if before = ""; err == bufio.ErrBufferFull {
			before = string(text[len(text)-2:])
		} else if err != nil {
			x.fails(err)
			return
		}
	}
}

// tag reads the one that begins here.
func (x *markup) tag() bool {
	text, err := x.r.ReadSlice('>')
	quote := quoteAfter(text, 0)
	if err == nil && quote != 0 { // this > belongs to a value
		x.long = append(x.long[:0], text...)
		for err == nil && quote != 0 && len(x.long) < maxTag {
			text, err = x.r.ReadSlice('>')
			quote = quoteAfter(text, quote)
			x.long = append(x.long, text...)
		}
		text = x.long
	}
	if err != nil && err != bufio.ErrBufferFull {
		return x.fails(err)
	}
	if err != nil && !x.skipTo('>') {
		return false
	}
	if err == nil {
		text = text[:len(text)-1]
	}
	x.empty = err == nil && len(text) > 0 && text[len(text)-1] == '/'
	from, end := 0, 0
	for end < len(text) && text[end] > ' ' && text[end] != '/' {
		if end++; text[end-1] == ':' {
			from = end
		}
	}
	x.name, x.attrs = known(text[from:end]), text[end:]
	return true
}

// known is the name of an element that somebody here asks for. All others are the same, and cost nothing.
func known(name []byte) string {
	for _, one := range [...]string{"binData", "VBProjectData", "EmbeddedDocumentBinaryObject", "AttachmentBinaryObject", "binary-data", "part", "binaryData",
		"customUI", "document", "module", "source-code", "event-listener", "body", "file-entry", "encryption-data", "Relationship", "f"} {
		if len(name) == len(one) && string(name) == one {
			return one
		}
	}
	return "?"
}

// quoteAfter is the quotation mark that is open behind a text, if quote is open before it; 0: none.
func quoteAfter(text []byte, quote byte) byte {
	for _, c := range text {
		switch {
		case c == quote:
			quote = 0
		case quote == 0 && (c == '"' || c == '\''):
			quote = c
		}
	}
	return quote
}

// attribute is a value of the tag, whatever its namespace; empty: it has none.
func (x *markup) attribute(name string) string {
	for rest := x.attrs; ; {
		i := bytes.IndexByte(rest, '=')
		if i < 0 {
			return ""
		}
		key := bytes.TrimSpace(rest[:i])
		rest = bytes.TrimLeft(rest[i+1:], " \t\r\n")
		if len(rest) == 0 {
			return ""
		}
		end := bytes.IndexByte(rest[1:], rest[0]) + 1
		if end == 0 {
			return ""
		}
		if string(key[bytes.LastIndexAny(key, ": \t\r\n")+1:]) == name {
			return html.UnescapeString(string(rest[1:end]))
		}
		rest = rest[end+1:]
	}
}

// text is what stands between the tag and the next one, as people read it.
func (x *markup) text(most int64) (string, error) {
	if x.empty {
		return "", nil
	}
	raw, err := readAtMost(&content{x: x}, most)
	if bytes.IndexByte(raw, '&') < 0 {
		return string(raw), err
	}
	return html.UnescapeString(string(raw)), err
}

// file is the same, if it is a file in base64.
func (x *markup) file() io.Reader {
	if x.empty {
		return strings.NewReader("")
	}
	return base64.NewDecoder(base64.RawStdEncoding, &letters{r: &content{x: x}})
}

// content reads the text up to the next tag.
type content struct {
	x     *markup
	cdata bool
	end   bool
}

const cdata = "![CDATA["

func (c *content) Read(b []byte) (int, error) {
	for !c.end && len(b) > 0 {
		text, err := c.x.r.Peek(1)
		if err != nil {
			return 0, err
		}
		if !c.cdata && text[0] == '<' {
			if head, _ := c.x.r.Peek(1 + len(cdata)); string(head[1:]) != cdata {
				break
			}
			_, _ = c.x.r.Discard(1 + len(cdata))
			c.cdata = true
			continue
		}
		text, _ = c.x.r.Peek(min(len(b), c.x.r.Buffered()))
		stop := byte('<')
		if c.cdata {
			stop = ']'
		}
		n := bytes.IndexByte(text, stop)
		if n < 0 {
			n = len(text)
		}
		if n == 0 { // ] in a section
			if head, _ := c.x.r.Peek(3); string(head) == "]]>" {
				_, _ = c.x.r.Discard(3)
				c.cdata = false
				continue
			}
			n = 1
		}
		n = copy(b, text[:n])
		_, _ = c.x.r.Discard(n)
		return n, nil
	}
	if len(b) == 0 {
		return 0, nil
	}
	c.end = true
	return 0, io.EOF
}

// letters leaves of a text what is base64. Some programs write the ends of lines as &#13;.
type letters struct {
	r      io.Reader
	entity bool
}

func (l *letters) Read(b []byte) (int, error) {
	for {
		n, err := l.r.Read(b)
		out := 0
		for _, c := range b[:n] {
			switch {
			case l.entity:
				l.entity = c != ';'
			case c == '&':
				l.entity = true
			case c >= 'A' && c <= 'Z' || c >= 'a' && c <= 'z' || c >= '0' && c <= '9' || c == '+' || c == '/':
				b[out] = c
				out++
			}
		}
		if out > 0 || err != nil || len(b) == 0 {
			return out, err
		}
	}
}

// utf16Reader gives UTF-16 as UTF-8.
type utf16Reader struct {
	r     io.Reader
	order binary.ByteOrder
	raw   []byte // was read, and not decoded yet
	out   []byte // was decoded, and not given yet
	err   error
}

func (u *utf16Reader) Read(b []byte) (int, error) {
	for len(u.out) == 0 {
		if u.err != nil {
			return 0, u.err
		}
		u.fill()
	}
	n := copy(b, u.out)
	u.out = u.out[n:]
	return n, nil
}

func (u *utf16Reader) fill() {
	const step = 4 << 10
	raw := slices.Grow(u.raw, step)
	n, err := u.r.Read(raw[len(raw) : len(raw)+step])
	raw, u.err = raw[:len(raw)+n], err
	u.out = u.out[:0]
	for len(raw) >= 2 {
		r, length := rune(u.order.Uint16(raw)), 2
		if utf16.IsSurrogate(r) {
			if len(raw) < 4 && u.err == nil {
				break
			}
			if len(raw) >= 4 {
				if r = utf16.DecodeRune(r, rune(u.order.Uint16(raw[2:]))); r != utf8.RuneError {
					length = 4
				}
			}
		}
		u.out = utf8.AppendRune(u.out, r)
		raw = raw[length:]
	}
	u.raw = append(u.raw[:0], raw...)
}
