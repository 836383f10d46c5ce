package mimeparse

import (
	"bytes"
	"strings"
)

// Files stand in texts, too: uuencoded ones in plain text, which several programs show as
// attachments, and base64 in what is left of a message whose structure is broken.

const (
	maxBeginLine = 300 // bytes of "begin 644 name"
	minBase64Run = 60  // characters of base64 at the beginning of a line, which no word has
)

var uuBeginMarker = []byte("\nbegin ")

// fileMarker is a file that stands in a text.
type fileMarker struct {
	encoding transferEncoding
	name     string
}

// embeddedFile is the part that such a file becomes.
type embeddedFile struct {
	fileMarker
	parent *Part
	uu     uuDecoder
	base64 base64Decoder
}

// findEmbeddedFile looks for a file in a piece of text. It returns what of the piece is text, and
// notes the file that follows.
func (p *Part) findEmbeddedFile(text []byte) []byte {
	bol := p.content.bol
	for from := 0; ; {
		at := from
		if !bol {
			at = p.nextCandidateLine(text, from)
			if at < 0 {
				p.content.bol = text[len(text)-1] == '\n'
				return text
			}
		}
		bol = false
		f, length, decided := p.parseFileMarker(text[at:])
		if !decided && !p.content.eof {
			p.content.bol = true
			p.content.unreadPartial(text[at:])
			return text[:at]
		}
		if length > 0 || f.encoding != encodingIdentity {
			p.nextFile = f
			p.ended = true
			p.content.unread(text[at+length:])
			return text[:at]
		}
		from = at
	}
}

// nextCandidateLine returns where the next line begins that may begin a file, and -1 if there is none.
func (p *Part) nextCandidateLine(text []byte, from int) int {
	if p.malformed {
		i := bytes.IndexByte(text[from:], '\n')
		if i < 0 || from+i+1 == len(text) {
			return -1
		}
		return from + i + 1
	}
	if i := bytes.Index(text[from:], uuBeginMarker); i >= 0 {
		return from + i + 1
	}
	last := max(from, bytes.LastIndexByte(text, '\n')+1)
	if last > from && last < len(text) && bytes.HasPrefix(uuBeginMarker[1:], text[last:]) {
		return last
	}
	return -1
}

// parseFileMarker says whether a file begins with this line, and how long the line is that tells its name.
func (p *Part) parseFileMarker(line []byte) (f fileMarker, length int, decided bool) {
	if p.malformed && base64Values[line[0]] < 64 {
		n := 0
		for n < len(line) && n < minBase64Run && base64Values[line[n]] < 64 {
			n++
		}
		if n == minBase64Run {
			return fileMarker{encoding: encodingBase64}, 0, true
		}
		if n == len(line) {
			return fileMarker{}, 0, false
		}
	}
	begin := uuBeginMarker[1:]
	if len(line) < len(begin) {
		return fileMarker{}, 0, !bytes.HasPrefix(begin, line)
	}
	if !bytes.HasPrefix(line, begin) {
		return fileMarker{}, 0, true
	}
	end := bytes.IndexByte(line[:min(len(line), maxBeginLine)], '\n')
	if end < 0 {
		return fileMarker{}, 0, len(line) >= maxBeginLine
	}
	mode, name, _ := strings.Cut(strings.TrimSpace(string(line[len(begin):end])), " ")
	if len(mode) < 3 || len(mode) > 4 || strings.Trim(mode, "01234567") != "" || name == "" {
		return fileMarker{}, 0, true
	}
	return fileMarker{encoding: encodingUU, name: strings.TrimSpace(name)}, end + 1, true
}

// nextEmbeddedPart returns the part that comes behind a part in the same text: the file that was found,
// or the rest of the text behind a file, without the white space between them.
func (m *Message) nextEmbeddedPart(p *Part) *Part {
	if p.nextFile.encoding != encodingIdentity {
		m.shared.anomalies |= EmbeddedFile
		m.shared.parts++
		m.part = &Part{
			Depth: p.Depth, Type: "application/octet-stream", Encoding: "base64", Disposition: "attachment",
			m: m, content: p.content, offset: p.content.size, file: &embeddedFile{fileMarker: p.nextFile, parent: p},
		}
		if p.nextFile.encoding == encodingUU {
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
		p.content.unread(text)
		rest := *p.file.parent
		rest.pending, rest.decodedBytes, rest.ended, rest.nextFile, rest.offset = nil, 0, false, fileMarker{}, p.content.size
		rest.scanEmbedded = m.shared.parts < MaxParts
		m.part = &rest
		return m.part
	}
	return nil
}

// decodeEmbedded returns the content of the next piece of a file that stands in a text.
func (p *Part) decodeEmbedded(text []byte) []byte {
	var out []byte
	var used int
	if p.file.encoding == encodingUU {
		out, used, p.ended = p.file.uu.decode(text)
	} else {
		used, p.ended = base64RunLength(text, &p.content.bol)
		out = p.file.base64.decode(text[:used])
	}
	if p.ended {
		p.content.bol = true
		p.content.unread(text[used:])
	}
	return out
}

// base64RunLength says how much of text is base64, and whether it ends there: at a character that
// does not belong there, or at an empty line.
func base64RunLength(text []byte, bol *bool) (length int, ended bool) {
	for i, c := range text {
		v := base64Values[c]
		if v == base64Invalid || c == ' ' || *bol && (c == '\r' || c == '\n') {
			return i, true
		}
		*bol = c == '\n'
	}
	return len(text), false
}

// uuDecoder decodes pieces of one uuencoded file.
type uuDecoder struct {
	inLine     bool
	remaining  int // bytes that the line still has
	bits       uint32
	count      int // characters in bits
	endMatched int // letters of "end" that were read
}

// decode returns the content in the memory of text, and how much of text belongs to the file.
func (d *uuDecoder) decode(text []byte) (content []byte, used int, ended bool) {
	out := 0
	for i, c := range text {
		switch {
		case c == '\n':
			if d.endMatched > 0 {
				return text[:out], i + 1, true
			}
			d.inLine, d.count = false, 0
		case c == '\r':
		case d.endMatched > 0:
			if d.endMatched == len("end") || c != "end"[d.endMatched] { // it was a word of a text
				return text[:out], i, true
			}
			d.endMatched++
		case !d.inLine:
			if c == 'e' {
				d.endMatched = 1
				continue
			}
			if c < ' ' || c > '`' {
				return text[:out], i, true
			}
			d.inLine, d.remaining = true, int(c-' ')&63
		case d.remaining > 0:
			d.bits = d.bits<<6 | uint32(c-' ')&63
			d.count++
			if d.count == 1 {
				continue
			}
			text[out] = byte(d.bits >> (8 - 2*d.count))
			out++
			d.remaining--
			d.count &= 3
		}
	}
	return text[:out], len(text), false
}
