package tnef

import (
	"bytes"
	"encoding/binary"
	"strconv"
	"strings"
	"unicode/utf16"

	"bsmtpd/mail/mimeparse"
)

// rtfDictionary is the initial content of the dictionary of compressed RTF ([MS-OXRTFCP] 2.1.2.1).
const rtfDictionary = `{\rtf1\ansi\mac\deff0\deftab720{\fonttbl;}{\f0\fnil \froman \fswiss \fmodern \fscript \fdecor MS Sans SerifSymbolArialTimes New RomanCourier` +
	`{\colortbl\red0\green0\blue0` + "\r\n" + `\par \pard\plain\f0\fs20\b\i\u\tab\tx`

// MaxExpansion is an upper bound for the size of a decompressed body, as a multiple of the size of its TNEF file.
const MaxExpansion = 9

// decompressRTF decompresses an RTF body ([MS-OXRTFCP] 2.2), and stops after about limit bytes.
func decompressRTF(data []byte, limit int) (rtf []byte, complete bool) {
	const headerSize, dictionarySize = 16, 4096
	if len(data) < headerSize {
		return nil, true
	}
	format, data := string(data[8:12]), data[headerSize:]
	if format == "MELA" { // not compressed
		return data[:min(len(data), limit)], len(data) <= limit
	}
	var dictionary [dictionarySize]byte
	end := copy(dictionary[:], rtfDictionary)
	put := func(c byte) {
		rtf, dictionary[end], end = append(rtf, c), c, (end+1)%dictionarySize
	}
	// Each bit of a control byte announces a literal byte or a dictionary reference. A marker bit follows the eight.
	for control := 1; len(data) > 0 && len(rtf) < limit; {
		switch {
		case control == 1:
			control, data = int(data[0])|0x100, data[1:]
			continue
		case control&1 == 0:
			put(data[0])
			data = data[1:]
		case len(data) < 2 || int(binary.BigEndian.Uint16(data)>>4) == end: // a reference to the end of the dictionary ends the data
			return rtf, true
		default:
			reference := int(binary.BigEndian.Uint16(data))
			for i := range reference&15 + 2 {
				put(dictionary[(reference>>4+i)%dictionarySize])
			}
			data = data[2:]
		}
		control >>= 1
	}
	return rtf, len(data) == 0
}

// Limits for converting RTF.
const (
	maxRTFDepth = 200 // nesting of groups; the conversion stops there
	maxRTFFonts = 1000
)

// rtfGroup is the state that is restored at the end of an RTF group.
type rtfGroup struct {
	skipped     bool // the group is not text, as with a font table or a picture
	rtfOnly     bool // \htmlrtf: the text is not part of the encapsulated HTML
	inTag       bool // \htmltag: the text is HTML source
	font        int
	fallbackLen int // \uc: characters that follow \u for readers without Unicode
}

// rtfConverter extracts the text of an RTF document, or the HTML that Outlook has encapsulated in it ([MS-OXRTFEX]).
type rtfConverter struct {
	rtfGroup
	enclosing []rtfGroup
	isHTML    bool
	codePage  uint32
	fonts     map[int]uint32 // code page of each font

	out       strings.Builder
	pending   []byte // text that is not yet decoded, in the code page of the current font
	fallback  int    // characters still to skip after \u
	surrogate rune   // first half of a surrogate pair, or 0
}

// convertRTF returns the text of an RTF document in UTF-8, or its encapsulated HTML.
func convertRTF(rtf []byte) (body string, isHTML bool) {
	c := rtfConverter{fallbackLen: 1, fonts: map[int]uint32{}}
	for len(rtf) > 0 && len(c.enclosing) < maxRTFDepth {
		b := rtf[0]
		switch rtf = rtf[1:]; b {
		case '{':
			c.enclosing = append(c.enclosing, c.rtfGroup)
		case '}':
			c.flush()
			if n := len(c.enclosing) - 1; n >= 0 {
				c.rtfGroup, c.enclosing, c.fallback = c.enclosing[n], c.enclosing[:n], 0
			}
		case '\\':
			rtf = c.readControl(rtf)
		case '\r', '\n', 0:
		default:
			c.writeByte(b)
		}
	}
	c.flush()
	return c.out.String(), c.isHTML
}

// readControl handles the control word or symbol after a backslash, and returns the rest of the input.
func (c *rtfConverter) readControl(rtf []byte) []byte {
	rest := bytes.TrimLeftFunc(rtf, func(r rune) bool { return 'a' <= r|0x20 && r|0x20 <= 'z' })
	word := string(rtf[:len(rtf)-len(rest)])
	if word == "" {
		return c.readSymbol(rtf)
	}
	rtf, rest = rest, bytes.TrimLeft(bytes.TrimPrefix(rest, []byte("-")), "0123456789")
	n, err := strconv.Atoi(string(rtf[:len(rtf)-len(rest)]))
	if err != nil {
		n = 1 // a flag without a parameter is on
	}
	rest = bytes.TrimPrefix(rest, []byte(" "))
	if word == "bin" {
		return rest[min(max(n, 0), len(rest)):]
	}
	c.flush()
	c.applyWord(word, n)
	return rest
}

func (c *rtfConverter) readSymbol(rtf []byte) []byte {
	if len(rtf) == 0 {
		return nil
	}
	switch rtf[0] {
	case '\'':
		if n, err := strconv.ParseUint(string(rtf[1:min(3, len(rtf))]), 16, 8); err == nil {
			c.writeByte(byte(n))
		}
		return rtf[min(3, len(rtf)):]
	case '*': // a group that readers may ignore
		c.skipped = c.skipped || !c.isHTML || !bytes.HasPrefix(rtf[1:], []byte(`\htmltag`))
	case '\\', '{', '}':
		c.writeByte(rtf[0])
	case '~':
		c.writeRune('\u00A0')
	case '_':
		c.writeRune('-')
	case '\r', '\n':
		c.writeRune('\n')
	}
	return rtf[1:]
}

// applyWord applies a control word with the parameter n.
func (c *rtfConverter) applyWord(word string, n int) {
	switch word {
	case "fonttbl", "colortbl", "stylesheet", "info", "pict", "objdata", "fldinst", "header", "footer":
		c.skipped = true
	case "fromhtml":
		c.isHTML = true
	case "htmltag":
		c.inTag = true
	case "htmlrtf":
		c.rtfOnly = n != 0
	case "ansicpg":
		c.codePage = uint32(n)
	case "f":
		c.font = n
	case "fcharset":
		if codePage := fontCodePage(n); codePage != 0 && len(c.fonts) < maxRTFFonts {
			c.fonts[c.font] = codePage
		}
	case "uc":
		c.fallbackLen = n
	case "u":
		r := rune(uint16(n))
		switch {
		case !utf16.IsSurrogate(r):
			c.writeRune(r)
		case r < 0xDC00:
			c.surrogate = r
		default:
			c.writeRune(utf16.DecodeRune(c.surrogate, r))
		}
		c.fallback = c.fallbackLen
	default:
		if r := rtfCharacter(word); r != 0 {
			c.writeRune(r)
		}
	}
}

func (c *rtfConverter) isVisible() bool { return !c.skipped && (c.inTag || !c.rtfOnly) }

func (c *rtfConverter) writeByte(b byte) {
	if c.fallback > 0 {
		c.fallback--
	} else if c.isVisible() {
		c.pending = append(c.pending, b)
	}
}

func (c *rtfConverter) writeRune(r rune) {
	if c.flush(); c.isVisible() {
		c.out.WriteRune(r)
	}
}

// flush decodes the pending text.
func (c *rtfConverter) flush() {
	if len(c.pending) == 0 {
		return
	}
	codePage := c.fonts[c.font]
	if codePage == 0 || c.inTag {
		codePage = c.codePage
	}
	text, _ := mimeparse.DecodeCharset(c.pending, charsetName(codePage))
	c.out.WriteString(text)
	c.pending = c.pending[:0]
}

// rtfCharacter returns the character that a control word stands for, or 0.
func rtfCharacter(word string) rune {
	switch word {
	case "par", "line", "row", "page":
		return '\n'
	case "tab", "cell":
		return '\t'
	case "lquote":
		return '‘'
	case "rquote":
		return '’'
	case "ldblquote":
		return '“'
	case "rdblquote":
		return '”'
	case "bullet":
		return '•'
	case "endash":
		return '–'
	case "emdash":
		return '—'
	}
	return 0
}

// fontCodePage returns the code page of an \fcharset value, or 0 for that of the document.
func fontCodePage(charset int) uint32 {
	return map[int]uint32{0: 1252, 128: 932, 129: 949, 134: 936, 136: 950, 161: 1253, 162: 1254, 163: 1258, 177: 1255, 178: 1256, 186: 1257,
		204: 1251, 222: 874, 238: 1250}[charset]
}
