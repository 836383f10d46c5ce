package attachment

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"html"
	"io"
	"strings"

	"golang.org/x/text/encoding/unicode"
)

// xmlScanner iterates over the start tags of an XML document. It never fails on a syntax error, because
// applications also open malformed documents. Character data is skipped cheaply unless the caller reads it.
type xmlScanner struct {
	r           *bufio.Reader
	name        string // local name of the current element; see internName
	attrs       []byte // raw attributes; valid until the next tag
	selfClosing bool   // <name/>
	err         error  // read error other than io.EOF
	tagBuf      []byte // buffer for a tag that takes several reads
}

// maxTagSize limits the bytes read from one tag. Drawings can have whole images in a tag.
const maxTagSize = 32 << 10

func newXMLScanner(r io.Reader) *xmlScanner {
	b := bufio.NewReaderSize(r, maxTagSize)
	head, _ := b.Peek(4)
	isUTF16 := func(order binary.ByteOrder) bool { // XML 1.0 appendix F
		if len(head) < 4 {
			return false
		}
		startsWithTag := order.Uint16(head) == '<' && order.Uint16(head[2:]) < 0x80
		return startsWithTag || order.Uint16(head) == 0xFEFF
	}
	switch {
	case isUTF16(binary.LittleEndian):
		b = bufio.NewReaderSize(unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM).NewDecoder().Reader(b), maxTagSize)
	case isUTF16(binary.BigEndian):
		b = bufio.NewReaderSize(unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM).NewDecoder().Reader(b), maxTagSize)
	}
	return &xmlScanner{r: b}
}

// next advances to the next start tag, and reports whether there is one.
func (x *xmlScanner) next() bool {
	for x.skipTo('<') {
		c, err := x.r.ReadByte()
		if err != nil {
			return x.setErr(err)
		}
		switch {
		case c == '!':
			x.skipComment()
		case c == '/' || c == '?':
		case c > ' ':
			_ = x.r.UnreadByte()
			return x.readTag()
		}
	}
	return false
}

func (x *xmlScanner) setErr(err error) bool {
	if err != io.EOF {
		x.err = err
	}
	return false
}

// skipTo advances past the next occurrence of c, and reports whether there is one.
func (x *xmlScanner) skipTo(c byte) bool {
	for {
		_, err := x.r.ReadSlice(c)
		if err == nil {
			return true
		}
		if err != bufio.ErrBufferFull {
			return x.setErr(err)
		}
	}
}

// skipComment skips a comment after "<!", so that tags inside it are ignored.
func (x *xmlScanner) skipComment() {
	if head, _ := x.r.Peek(2); string(head) != "--" {
		return
	}
	for tail := ""; ; { // a full buffer may split the closing "-->"
		text, err := x.r.ReadSlice('>')
		if bytes.HasSuffix(text, []byte("-->")) || len(text) < 3 && strings.HasSuffix(tail+string(text), "-->") {
			return
		}
		if tail = ""; err == bufio.ErrBufferFull {
			tail = string(text[len(text)-2:])
		} else if err != nil {
			x.setErr(err)
			return
		}
	}
}

// readTag reads the start tag at the current position.
func (x *xmlScanner) readTag() bool {
	text, err := x.r.ReadSlice('>')
	quote := openQuoteAfter(text, 0)
	if err == nil && quote != 0 { // the > is inside an attribute value
		x.tagBuf = append(x.tagBuf[:0], text...)
		for err == nil && quote != 0 && len(x.tagBuf) < maxTagSize {
			text, err = x.r.ReadSlice('>')
			quote = openQuoteAfter(text, quote)
			x.tagBuf = append(x.tagBuf, text...)
		}
		text = x.tagBuf
	}
	if err != nil && err != bufio.ErrBufferFull {
		return x.setErr(err)
	}
	if err != nil && !x.skipTo('>') {
		return false
	}
	if err == nil {
		text = text[:len(text)-1]
	}
	x.selfClosing = err == nil && len(text) > 0 && text[len(text)-1] == '/'
	from, end := 0, 0
	for end < len(text) && text[end] > ' ' && text[end] != '/' {
		if end++; text[end-1] == ':' {
			from = end
		}
	}
	x.name, x.attrs = internName(text[from:end]), text[end:]
	return true
}

// internName returns name as a string if this package uses the element, and "?" otherwise. It does not allocate.
func internName(name []byte) string {
	for _, known := range [...]string{"binData", "VBProjectData", "EmbeddedDocumentBinaryObject", "AttachmentBinaryObject", "binary-data", "part", "binaryData",
		"customUI", "document", "module", "source-code", "event-listener", "body", "file-entry", "encryption-data", "Relationship", "f"} {
		if len(name) == len(known) && string(name) == known {
			return known
		}
	}
	return "?"
}

// openQuoteAfter returns the quote character that is open at the end of text, given the one open at its start. 0
// means that none is open.
func openQuoteAfter(text []byte, quote byte) byte {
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

// attribute returns the value of the current tag's attribute with the given local name, or "" if there is none.
func (x *xmlScanner) attribute(name string) string {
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

// readText returns the unescaped text between the current tag and the next. It returns a fileLimitError if the text
// exceeds limit bytes.
func (x *xmlScanner) readText(limit int64) (string, error) {
	if x.selfClosing {
		return "", nil
	}
	raw, err := readAtMost(&charDataReader{x: x}, limit)
	if bytes.IndexByte(raw, '&') < 0 {
		return string(raw), err
	}
	return html.UnescapeString(string(raw)), err
}

// base64Reader returns a reader that decodes the base64 text between the current tag and the next.
func (x *xmlScanner) base64Reader() io.Reader {
	if x.selfClosing {
		return strings.NewReader("")
	}
	return base64.NewDecoder(base64.RawStdEncoding, &base64Filter{r: &charDataReader{x: x}})
}

// charDataReader reads the character data up to the next tag, including CDATA sections.
type charDataReader struct {
	x       *xmlScanner
	inCDATA bool
	eof     bool
}

const cdataPrefix = "![CDATA["

func (c *charDataReader) Read(b []byte) (int, error) {
	for !c.eof && len(b) > 0 {
		text, err := c.x.r.Peek(1)
		if err != nil {
			return 0, err
		}
		if !c.inCDATA && text[0] == '<' {
			if head, _ := c.x.r.Peek(1 + len(cdataPrefix)); string(head[1:]) != cdataPrefix {
				break
			}
			_, _ = c.x.r.Discard(1 + len(cdataPrefix))
			c.inCDATA = true
			continue
		}
		text, _ = c.x.r.Peek(min(len(b), c.x.r.Buffered()))
		stop := byte('<')
		if c.inCDATA {
			stop = ']'
		}
		n := bytes.IndexByte(text, stop)
		if n < 0 {
			n = len(text)
		}
		if n == 0 { // a ] inside a CDATA section
			if head, _ := c.x.r.Peek(3); string(head) == "]]>" {
				_, _ = c.x.r.Discard(3)
				c.inCDATA = false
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
	c.eof = true
	return 0, io.EOF
}

// base64Filter drops entities and all characters outside the base64 alphabet. Some applications write line endings
// as &#13;.
type base64Filter struct {
	r        io.Reader
	inEntity bool
}

func (f *base64Filter) Read(b []byte) (int, error) {
	for {
		n, err := f.r.Read(b)
		out := 0
		for _, c := range b[:n] {
			switch {
			case f.inEntity:
				f.inEntity = c != ';'
			case c == '&':
				f.inEntity = true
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
