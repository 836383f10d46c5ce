package mimeparse

import "bytes"

// The tokenizer only finds the start and end of each tag. Names and attributes are parsed here for speed, because a
// newsletter has thousands of tags and most contain nothing relevant.

// htmlName is a lower-case element or attribute name. It is empty if the name is too long to be relevant.
type htmlName struct {
	buf    [12]byte
	length int
}

func (n *htmlName) bytes() []byte { return n.buf[:n.length] }

// readHTMLName reads a name up to white space or a character in delims.
func readHTMLName(text []byte, delims string) (n htmlName, rest []byte) {
	i := 0
	for ; i < len(text) && text[i] > ' ' && (text[i] >= 'a' || bytes.IndexByte([]byte(delims), text[i]) < 0); i++ {
		if i < len(n.buf) {
			c := text[i]
			if 'A' <= c && c <= 'Z' {
				c |= 0x20
			}
			n.buf[i] = c
		}
	}
	if n.length = i; i > len(n.buf) { // longer than any relevant name
		n = htmlName{}
	}
	return n, text[i:]
}

// tagName reads the element name from tag, which starts after < or </.
func tagName(tag []byte) (name htmlName, rest []byte) { return readHTMLName(tag, "/>") }

// nextAttribute reads one HTML attribute of the form key, key=value or key="value".
func nextAttribute(text []byte) (key htmlName, value, rest []byte, ok bool) {
	text = bytes.TrimLeft(text, " \t\r\n\f/")
	if len(text) == 0 || text[0] == '>' {
		return key, nil, nil, false
	}
	key, rest = readHTMLName(text[:], "/>=")
	if len(rest) == len(text) { // = without a name
		rest = rest[1:]
	}
	text = bytes.TrimLeft(rest, " \t\r\n\f")
	if len(text) == 0 || text[0] != '=' {
		return key, nil, rest, true
	}
	text = bytes.TrimLeft(text[1:], " \t\r\n\f")
	if len(text) > 0 && (text[0] == '"' || text[0] == '\'') {
		end := bytes.IndexByte(text[1:], text[0])
		if end < 0 {
			return key, text[1:], nil, true
		}
		return key, text[1 : 1+end], text[end+2:], true
	}
	end := bytes.IndexAny(text, " \t\r\n\f>")
	if end < 0 {
		end = len(text)
	}
	return key, text[:end], text[end:], true
}
