package attachment

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

// bears gives whatever comes to a reader: it may find nothing, but neither panic nor go on for ever.
func bears(f *testing.F, open func(*Look, *file) error, seeds ...string) {
	for _, s := range seeds {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, content []byte) {
		limits := Usual()
		limits.Bytes, limits.Files, limits.Depth = 16<<20, 200, 3
		l := Begin(limits)
		one := &file{names: []string{"a"}, kind: &kind{name: "file", document: true}, r: bytes.NewReader(content), size: int64(len(content))}
		if err := one.peek(); err != nil {
			t.Fatal(err)
		}
		err := open(l, one)
		if l.held != 0 && onlyLimit(err) == nil {
			t.Errorf("%d bytes are still held", l.held)
		}
	})
}

func FuzzTNEF(f *testing.F) {
	bears(f, (*Look).tnef, winmail(tnefValue(tnefTitle, "a.exe\x00")+tnefValue(tnefData, "MZ")+
		tnefValue(tnefProperties, le(2)+le(0x1003|0x3705<<16)+le(1)+le(5)+mapi(0x1F, propertyLongName, "a\x00b\x00"))))
}

func FuzzXML(f *testing.F) {
	bears(f, (*Look).xml, `<?xml version="1.0"?><!-- a --><office:document a='>'><ooo:module ooo:name="a"><ooo:source-code>Sub a&#10;<![CDATA[b]]></ooo:source-code></ooo:module>`,
		`<pkg:part pkg:name="/a"><pkg:binaryData>TVqQAA==</pkg:binaryData></pkg:part>`, "\xFF\xFE"+string(utf16Bytes(`<a><binData w:name="b">UEsDBA==</binData></a>`)))
}

func FuzzRTF(f *testing.F) {
	bears(f, (*Look).rtf, `{\rtf1{\object{\*\objdata `+richObject("Package", aPackage("a.exe", "MZ"))+`}}}`, `{\rtf1{\*\objdata 0105\bin3 abc{\*\a 12}3}`)
}

func FuzzOneNote(f *testing.F) {
	bears(f, (*Look).oneNote, noteWith("a.cmd", "abc"))
}

func FuzzPDF(f *testing.F) {
	files, _ := filepath.Glob("testdata/pdf/*.pdf")
	seeds := []string{pdfWith(f, "a.exe", "MZ")}
	for _, name := range files {
		content, err := os.ReadFile(name)
		if err != nil {
			f.Fatal(err)
		}
		seeds = append(seeds, string(content))
	}
	bears(f, (*Look).pdf, seeds...)
}

func FuzzMessage(f *testing.F) {
	bears(f, (*Look).message, mail("a.exe", "MZ"), der(tagSequence, signedData+der(0xA0, der(tagSequence, "\x02\x01\x01\x31\x00\x30\x80"))),
		"From: a\n\nbegin 644 a.exe\n#86)C\n`\nend\n")
}
