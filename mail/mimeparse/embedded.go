package mimeparse

import (
	"bytes"
	"strings"
)

// Files stand in texts, too: uuencoded ones in plain text, which several programs show as
// attachments, and base64 in what is left of a message whose structure is broken.

const (
	maxBeginLine = 300 // bytes of "begin 644 name"
	minRun       = 60  // characters of base64 at the beginning of a line, which no word has
)

var newBegin = []byte("\nbegin ")

// found is a file that stands in a text.
type found struct {
	how  transfer
	name string
}

// file is the part that such a file becomes.
type file struct {
	found
	text *Part
	unix unixDecoder
	run  base64Decoder
}

// search looks for a file in a piece of text. It returns what of the piece is text, and
// notes the file that follows.
func (p *Part) search(text []byte) []byte {
	bol := p.content.bol
	for from := 0; ; {
		at := from
		if !bol {
			at = p.nextLine(text, from)
			if at < 0 {
				p.content.bol = text[len(text)-1] == '\n'
				return text
			}
		}
		bol = false
		f, length, sure := p.fileAt(text[at:])
		if !sure && !p.content.end {
			p.content.bol = true
			p.content.hold(text[at:])
			return text[:at]
		}
		if length > 0 || f.how != asItIs {
			p.found = f
			p.ended = true
			p.content.giveBack(text[at+length:])
			return text[:at]
		}
		from = at
	}
}

// nextLine returns where the next line begins that may begin a file, and -1 if there is none.
func (p *Part) nextLine(text []byte, from int) int {
	if p.broken {
		i := bytes.IndexByte(text[from:], '\n')
		if i < 0 || from+i+1 == len(text) {
			return -1
		}
		return from + i + 1
	}
	if i := bytes.Index(text[from:], newBegin); i >= 0 {
		return from + i + 1
	}
	last := max(from, bytes.LastIndexByte(text, '\n')+1)
	if last > from && last < len(text) && bytes.HasPrefix(newBegin[1:], text[last:]) {
		return last
	}
	return -1
}

// fileAt says whether a file begins with this line, and how long the line is that tells its name.
func (p *Part) fileAt(line []byte) (f found, length int, sure bool) {
	if p.broken && digits[line[0]] < 64 {
		n := 0
		for n < len(line) && n < minRun && digits[line[n]] < 64 {
			n++
		}
		if n == minRun {
			return found{how: inBase64}, 0, true
		}
		if n == len(line) {
			return found{}, 0, false
		}
	}
	begin := newBegin[1:]
	if len(line) < len(begin) {
		return found{}, 0, !bytes.HasPrefix(begin, line)
	}
	if !bytes.HasPrefix(line, begin) {
		return found{}, 0, true
	}
	end := bytes.IndexByte(line[:min(len(line), maxBeginLine)], '\n')
	if end < 0 {
		return found{}, 0, len(line) >= maxBeginLine
	}
	mode, name, _ := strings.Cut(strings.TrimSpace(string(line[len(begin):end])), " ")
	if len(mode) < 3 || len(mode) > 4 || strings.Trim(mode, "01234567") != "" || name == "" {
		return found{}, 0, true
	}
	return found{how: inUnix, name: strings.TrimSpace(name)}, end + 1, true
}

// follow returns the part that comes behind a part in the same text: the file that was found,
// or the rest of the text behind a file, without the white space between them.
func (m *Message) follow(p *Part) *Part {
	if p.found.how != asItIs {
		m.shared.odd |= FileInText
		m.shared.parts++
		m.part = &Part{
			Depth: p.Depth, Type: "application/octet-stream", Encoding: "base64", Disposition: "attachment",
			m: m, content: p.content, offset: p.content.size, file: &file{found: p.found, text: p},
		}
		if p.found.how == inUnix {
			m.part.Encoding = "uuencode"
		}
		return m.part
	}
	if p.file == nil {
		return nil
	}
	for text := p.content.next(); text != nil; text = p.content.next() {
		if text = bytes.TrimLeft(text, " \t\r\n"); len(text) == 0 {
			continue
		}
		p.content.giveBack(text)
		rest := *p.file.text
		rest.pending, rest.came, rest.ended, rest.found, rest.offset = nil, 0, false, found{}, p.content.size
		rest.searching = m.shared.parts < MaxParts
		m.part = &rest
		return m.part
	}
	return nil
}

// unpack returns the content of the next piece of a file that stands in a text.
func (p *Part) unpack(text []byte) []byte {
	var out []byte
	var used int
	if p.file.how == inUnix {
		out, used, p.ended = p.file.unix.decode(text)
	} else {
		used, p.ended = runLength(text, &p.content.bol)
		out = p.file.run.decode(text[:used])
	}
	if p.ended {
		p.content.bol = true
		p.content.giveBack(text[used:])
	}
	return out
}

// runLength says how much of text is base64, and whether it ends there: at a character that
// does not belong there, or at an empty line.
func runLength(text []byte, bol *bool) (length int, ended bool) {
	for i, c := range text {
		v := digits[c]
		if v == junk || c == ' ' || *bol && (c == '\r' || c == '\n') {
			return i, true
		}
		*bol = c == '\n'
	}
	return len(text), false
}

// unixDecoder decodes pieces of one uuencoded file.
type unixDecoder struct {
	inLine bool
	left   int // bytes that the line still has
	bits   uint32
	count  int // characters in bits
	ending int // letters of "end" that were read
}

// decode returns the content in the memory of text, and how much of text belongs to the file.
func (d *unixDecoder) decode(text []byte) (content []byte, used int, ended bool) {
	out := 0
	for i, c := range text {
		switch {
		case c == '\n':
			if d.ending > 0 {
				return text[:out], i + 1, true
			}
			d.inLine, d.count = false, 0
		case c == '\r':
		case d.ending > 0:
			if d.ending == len("end") || c != "end"[d.ending] { // it was a word of a text
				return text[:out], i, true
			}
			d.ending++
		case !d.inLine:
			if c == 'e' {
				d.ending = 1
				continue
			}
			if c < ' ' || c > '`' {
				return text[:out], i, true
			}
			d.inLine, d.left = true, int(c-' ')&63
		case d.left > 0:
			d.bits = d.bits<<6 | uint32(c-' ')&63
			d.count++
			if d.count == 1 {
				continue
			}
			text[out] = byte(d.bits >> (8 - 2*d.count))
			out++
			d.left--
			d.count &= 3
		}
	}
	return text[:out], len(text), false
}
