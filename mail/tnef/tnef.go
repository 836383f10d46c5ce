// Package tnef reads winmail.dat files, in which Outlook packs the body and the attachments of a message. The format
// is TNEF ([MS-OXTNEF], learn.microsoft.com/en-us/openspecs/exchange_server_protocols/ms-oxtnef).
//
// Time and memory are linear in the size of the input, so the package can run outside a sandbox.
package tnef

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"

	"bsmtpd/mail/mimeparse"
)

// Magic is the signature at the start of a TNEF file.
const Magic = "\x78\x9F\x3E\x22"

// maxAttachments limits the attachments of one message.
const maxAttachments = 20_000

// ErrDamaged means that the rest of a file cannot be parsed.
var ErrDamaged = errors.New("damaged TNEF file")

// The attributes used here ([MS-OXTNEF] 2.1.3.4).
const (
	attSubject     = 0x00018004
	attBody        = 0x0002800C
	attMsgProps    = 0x00069003
	attOemCodepage = 0x00069007

	attAttachRendData = 0x00069002 // starts an attachment
	attAttachTitle    = 0x00018010
	attAttachData     = 0x0006800F
	attAttachment     = 0x00069005 // the attachment's MAPI properties
)

const (
	fileHeaderSize      = 4 + 2     // signature and key
	attributeHeaderSize = 1 + 4 + 4 // level, ID and length
)

// Message is the content of a TNEF file. Its byte slices point into the file.
type Message struct {
	Attachments []Attachment // without the empty ones

	codePage     uint32 // of 8-bit strings
	htmlCodePage uint32
	subject      property
	text         property
	html         property
	rtf          []byte // compressed
}

// Attachment is a file in a Message. The Data of an attached message is another TNEF file.
type Attachment struct {
	Names     []string // names under which mail clients may save it, the most likely first
	Type      string   // media type, or empty
	ContentID string
	Data      []byte
	IsMessage bool // Outlook opens it as a message, whatever its name
}

// Parse parses a TNEF file. It tolerates truncation and ignores checksums, because gateways truncate these files and
// modify them without updating the checksums. With ErrDamaged, it still returns what precedes the damage.
func Parse(data []byte) (*Message, error) {
	m := &Message{}
	if len(data) < fileHeaderSize {
		return m, ErrDamaged
	}
	var a attachmentFields
	for rest := data[fileHeaderSize:]; len(rest) >= attributeHeaderSize; {
		if rest[0] != 1 && rest[0] != 2 || len(m.Attachments) == maxAttachments { // the level is message (1) or attachment (2)
			m.add(&a)
			return m, ErrDamaged
		}
		id, length := binary.LittleEndian.Uint32(rest[1:]), uint64(binary.LittleEndian.Uint32(rest[5:]))
		rest = rest[attributeHeaderSize:]
		value := rest[:min(length, uint64(len(rest)))]
		rest = rest[min(len(value)+2, len(rest)):] // also skip the checksum
		switch id {
		case attOemCodepage:
			m.codePage = (&reader{value}).uint32()
		case attSubject:
			m.subject = property{kind: typeString8, value: value}
		case attBody:
			m.text = property{kind: typeString8, value: value}
		case attMsgProps:
			m.readProperties(value)
		case attAttachRendData:
			m.add(&a)
			a = attachmentFields{}
		case attAttachTitle:
			a.title = property{kind: typeString8, value: value}
		case attAttachData:
			a.data = value
			a.hasFile = a.hasFile || !isPlaceholder(value)
		case attAttachment:
			a.readProperties(value)
		}
	}
	m.add(&a)
	return m, nil
}

func (m *Message) readProperties(list []byte) {
	for p := range properties(list) {
		switch {
		case p.id == tagSubject && p.isString():
			m.subject = p
		case p.id == tagBody && p.isString():
			m.text = p
		case p.id == tagHTML:
			m.html = p
		case p.id == tagRTFCompressed:
			m.rtf = p.value
		case p.id == tagInternetCodePage:
			m.htmlCodePage = (&reader{p.value}).uint32()
		}
	}
}

// attachmentFields holds the undecoded fields of the attachment that is being parsed.
type attachmentFields struct {
	names                []property // from MAPI properties, preferred to title
	title                property
	displayName          property // label shown to the user; not necessarily a file name
	mediaType, contentID property
	data                 []byte
	hasFile              bool // it has content other than an attached message or object
}

// isPlaceholder reports whether data is at most the text that Outlook writes as the file content of an attached
// message.
func isPlaceholder(data []byte) bool {
	const text = "This attachment is a MAPI 1.0 embedded message and is not supported by this mail system."
	return len(data) < 2*len(text) && bytes.HasPrefix([]byte(text), bytes.Join(bytes.Fields(bytes.TrimRight(data, "\x00")), []byte(" ")))
}

// maxNames limits the file names kept for one attachment.
const maxNames = 100

func (a *attachmentFields) readProperties(list []byte) {
	const interfaceIDSize = 16 // precedes an attached message or object
	var longName, shortName property
	for p := range properties(list) {
		switch {
		case p.id == tagAttachData && p.kind == typeObject && len(p.value) > interfaceIDSize:
			a.data = p.value[interfaceIDSize:]
		case p.id == tagAttachData && p.kind != typeObject && p.isVariable():
			if a.hasFile = true; len(a.data) == 0 {
				a.data = p.value
			}
		case !p.isString():
		case p.id == tagAttachLongFilename:
			longName = p
		case p.id == tagAttachFilename:
			shortName = p
		case p.id == tagDisplayName:
			a.displayName = p
		case p.id == tagAttachMimeTag:
			a.mediaType = p
		case p.id == tagAttachContentID:
			a.contentID = p
		}
	}
	for _, name := range []property{longName, shortName} {
		if len(name.value) > 0 && len(a.names) < maxNames {
			a.names = append(a.names, name)
		}
	}
}

// add appends an attachment to m, unless it is empty.
func (m *Message) add(a *attachmentFields) {
	if len(a.data) == 0 {
		return
	}
	out := Attachment{Type: m.decode(a.mediaType), ContentID: m.decode(a.contentID), Data: a.data}
	out.IsMessage = !a.hasFile && bytes.HasPrefix(a.data, []byte(Magic))
	for _, p := range append(a.names, a.title) {
		if name := m.decode(p); name != "" && !slices.Contains(out.Names, name) {
			out.Names = append(out.Names, name)
		}
	}
	if name := m.decode(a.displayName); len(out.Names) == 0 && name != "" {
		out.Names = []string{name}
	}
	m.Attachments = append(m.Attachments, out)
}

// Subject returns the subject of the message.
func (m *Message) Subject() string { return m.decode(m.subject) }

// Body returns the body of the message in UTF-8, as HTML if the message has it and otherwise as plain text. It
// decodes at most limit bytes of the stored body. complete is false if there are more.
func (m *Message) Body(limit int) (body string, isHTML, complete bool) {
	if p := m.html; len(p.value) > 0 {
		p.value = p.value[:min(len(p.value), limit)]
		if p.isString() {
			return m.decode(p), true, len(m.html.value) <= limit
		}
		body, _ = mimeparse.DecodeCharset(bytes.TrimRight(p.value, "\x00"), charsetName(m.htmlCodePage))
		return body, true, len(m.html.value) <= limit
	}
	rtf, complete := decompressRTF(m.rtf, limit)
	if body, isHTML = convertRTF(rtf); isHTML || len(m.text.value) == 0 {
		return body, isHTML, complete
	}
	p := m.text
	p.value = p.value[:min(len(p.value), limit)]
	return m.decode(p), false, len(m.text.value) <= limit
}

// decode converts a NUL-terminated string to UTF-8.
func (m *Message) decode(p property) string {
	if p.kind == typeUnicode {
		var units []uint16
		for b := p.value; len(b) >= 2 && b[0]|b[1] != 0; b = b[2:] {
			units = append(units, binary.LittleEndian.Uint16(b))
		}
		return string(utf16.Decode(units))
	}
	b, _, _ := bytes.Cut(p.value, []byte{0})
	if utf8.Valid(b) {
		return string(b)
	}
	s, _ := mimeparse.DecodeCharset(b, charsetName(m.codePage))
	return s
}

// charsetName returns the MIME name of a Windows code page.
func charsetName(codePage uint32) string {
	switch {
	case codePage == 20866:
		return "koi8-r"
	case codePage == 21866:
		return "koi8-u"
	case codePage > 28590 && codePage <= 28606:
		return "iso-8859-" + strconv.Itoa(int(codePage-28590))
	case codePage == 38598:
		return "iso-8859-8"
	case codePage >= 50220 && codePage <= 50222:
		return "iso-2022-jp"
	case codePage == 51932:
		return "euc-jp"
	case codePage == 51949:
		return "euc-kr"
	case codePage == 54936:
		return "gb18030"
	}
	return "cp" + strconv.Itoa(int(codePage))
}
