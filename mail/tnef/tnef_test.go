package tnef

import (
	"encoding/binary"
	"reflect"
	"strings"
	"testing"
	"unicode/utf16"
	"unicode/utf8"
)

func le32(n int) string { return string(binary.LittleEndian.AppendUint32(nil, uint32(n))) }

func attribute(id int, value string) string {
	return "\x02" + le32(id) + le32(len(value)) + value + "\x00\x00"
}

func variable(kind, id int, value string) string {
	return le32(kind|id<<16) + le32(1) + le32(len(value)) + value + strings.Repeat("\x00", -len(value)&3)
}

func list(id int, properties ...string) string {
	return attribute(id, le32(len(properties))+strings.Join(properties, ""))
}

func file(attributes ...string) []byte {
	return []byte(Magic + "\x01\x00" + strings.Join(attributes, ""))
}

func wide(s string) string {
	var b []byte
	for _, u := range utf16.Encode([]rune(s + "\x00")) {
		b = binary.LittleEndian.AppendUint16(b, u)
	}
	return string(b)
}

func rtfBody(format, data string) string {
	return list(attMsgProps, variable(typeBinary, tagRTFCompressed, le32(0)+le32(0)+format+le32(0)+data))
}

// compressed is `{\rtf1\ansi abababab}`: a reference to the initial dictionary, three literals, a reference that
// overlaps its own output, a literal, and the end marker.
const compressed = "\x51\x00\x09 ab\x0d\xb4}\x0e\x40ignored"

func TestAttachmentsHaveDecodedNames(t *testing.T) {
	named := le32(0x03|0x8001<<16) + strings.Repeat("g", 16) + le32(1) + le32(2) + "n\x00\x00\x00" + le32(7)
	data := file(attribute(attOemCodepage, le32(1251)+le32(0)),
		attribute(attAttachRendData, ""), attribute(attAttachTitle, "\xd1\xf7\xe5\xf2.txt\x00"), attribute(attAttachData, "one"),
		attribute(attAttachRendData, ""), attribute(attAttachTitle, "empty\x00"),
		attribute(attAttachRendData, ""), attribute(attAttachTitle, "LOGO~1.PNG\x00"), attribute(attAttachData, "two"),
		list(attAttachment, named, variable(typeUnicode, tagAttachLongFilename, wide("logo €.png")), variable(typeString8, tagAttachContentID, "a@b\x00"),
			variable(typeString8, tagAttachMimeTag, "image/png\x00")))
	want := []Attachment{{Names: []string{"Счет.txt"}, Data: []byte("one")}, {Names: []string{"logo €.png", "LOGO~1.PNG"}, Type: "image/png", ContentID: "a@b", Data: []byte("two")}}
	for tail, wantErr := range map[string]error{"": nil, "damage after the end": ErrDamaged} {
		if m, err := Parse(append(data, tail...)); err != wantErr || !reflect.DeepEqual(m.Attachments, want) {
			t.Errorf("%q: %+v, %v", tail, m.Attachments, err)
		}
	}
}

var bodyCases = []struct {
	name, attributes, want string
	isHTML                 bool
}{
	{"attribute", attribute(attBody, "caf\xe9\x00"), "café", false},
	{"property", list(attMsgProps, variable(typeUnicode, tagBody, wide("120 €"))), "120 €", false},
	{"HTML", attribute(attBody, "plain") + list(attMsgProps, variable(typeBinary, tagHTML, "<b>\xc4\xc1"), le32(0x03|tagInternetCodePage<<16)+le32(20866)), "<b>да", true},
	{"compressed RTF", rtfBody("LZFu", compressed), "abababab", false},
	{"RTF", rtfBody("MELA", `{\rtf1\ansicpg1252{\fonttbl{\f0 Arial;}{\f1\fcharset204 Arial;}}{\*\generator x;}caf\'e9\par {\f1\'e4\'e0} \u8364? \{\u-10179?\u-8704?\}{\pict 00}}`),
		"café\nда € {😀}", false},
	{"HTML in RTF", rtfBody("MELA", `{\rtf1\fromhtml1 {\*\htmltag64 <p>}\htmlrtf {\b x\htmlrtf0 hello\htmlrtf }\htmlrtf0{\*\mhtmltag1 no}{\*\htmltag72 </p>}}`), "<p>hello</p>", true},
}

func TestBody(t *testing.T) {
	for _, c := range bodyCases {
		m, err := Parse(file(c.attributes))
		if body, isHTML, complete := m.Body(1000); body != c.want || isHTML != c.isHTML || !complete || err != nil {
			t.Errorf("%s: %q, HTML %v, complete %v, %v", c.name, body, isHTML, complete, err)
		}
		if _, _, complete := m.Body(3); complete {
			t.Errorf("%s: complete within 3 bytes", c.name)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, c := range bodyCases {
		f.Add(file(c.attributes))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		const limit = 1000
		m, _ := Parse(data)
		if body, _, _ := m.Body(limit); !utf8.ValidString(body) || !utf8.ValidString(m.Subject()) || len(body) > 4*limit {
			t.Errorf("body %q, subject %q", body, m.Subject())
		}
	})
}
