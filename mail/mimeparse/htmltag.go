package mimeparse

import "bytes"

// The tokenizer says where a tag begins and ends. What is in it is read here, for most tags have
// nothing that counts, and a newsletter has thousands.

// word is the name of an element or attribute in lower case, as far as it can be a known one.
type word struct {
	letters [12]byte
	length  int
}

func (w *word) text() []byte { return w.letters[:w.length] }

// readWord reads a name up to white space or one of the given signs.
func readWord(text []byte, until string) (w word, rest []byte) {
	i := 0
	for ; i < len(text) && text[i] > ' ' && (text[i] >= 'a' || bytes.IndexByte([]byte(until), text[i]) < 0); i++ {
		if i < len(w.letters) {
			c := text[i]
			if 'A' <= c && c <= 'Z' {
				c |= 0x20
			}
			w.letters[i] = c
		}
	}
	if w.length = i; i > len(w.letters) { // no known one
		w = word{}
	}
	return w, text[i:]
}

// tagName reads the name of an element, which stands behind < or </.
func tagName(tag []byte) (name word, rest []byte) { return readWord(tag, "/>") }

// nextAttribute reads one attribute, as HTML has them: key, key=value, key="value".
func nextAttribute(text []byte) (key word, value, rest []byte, ok bool) {
	text = bytes.TrimLeft(text, " \t\r\n\f/")
	if len(text) == 0 || text[0] == '>' {
		return key, nil, nil, false
	}
	key, rest = readWord(text[:], "/>=")
	if len(rest) == len(text) { // a stray =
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
