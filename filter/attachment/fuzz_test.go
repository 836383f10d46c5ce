package attachment

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

// fuzzInspector fuzzes a parser. It need not find anything, but must not panic, hang or leak buffered bytes.
func fuzzInspector(f *testing.F, inspect func(*Inspector, *file) error, seeds ...string) {
	for _, s := range seeds {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, content []byte) {
		limits := DefaultLimits()
		limits.Bytes, limits.Files, limits.Depth = 16<<20, 200, 3
		ins := NewInspector(limits)
		input := &file{names: []string{"a"}, typ: &fileType{name: "file", document: true}, r: bytes.NewReader(content), size: int64(len(content))}
		if err := input.readHead(); err != nil {
			t.Fatal(err)
		}
		err := inspect(ins, input)
		if ins.buffered != 0 && asLimitError(err) == nil {
			t.Errorf("%d bytes are still held", ins.buffered)
		}
	})
}

func FuzzTNEF(f *testing.F) {
	fuzzInspector(f, (*Inspector).inspectTNEF, makeTNEF(tnefAttribute(tnefTitle, "a.exe\x00")+tnefAttribute(tnefData, "MZ")+
		tnefAttribute(tnefProperties, le32(2)+le32(0x1003|0x3705<<16)+le32(1)+le32(5)+mapiProperty(0x1F, propertyLongName, "a\x00b\x00"))))
}

func FuzzXML(f *testing.F) {
	fuzzInspector(f, (*Inspector).inspectXML, `<?xml version="1.0"?><!-- a --><office:document a='>'><ooo:module ooo:name="a"><ooo:source-code>Sub a&#10;<![CDATA[b]]></ooo:source-code></ooo:module>`,
		`<pkg:part pkg:name="/a"><pkg:binaryData>TVqQAA==</pkg:binaryData></pkg:part>`, "\xFF\xFE"+string(encodeUTF16(`<a><binData w:name="b">UEsDBA==</binData></a>`)))
}

func FuzzRTF(f *testing.F) {
	fuzzInspector(f, (*Inspector).inspectRTF, `{\rtf1{\object{\*\objdata `+makeRTFObject("Package", makePackage("a.exe", "MZ"))+`}}}`, `{\rtf1{\*\objdata 0105\bin3 abc{\*\a 12}3}`)
}

func FuzzOneNote(f *testing.F) {
	fuzzInspector(f, (*Inspector).inspectOneNote, makeOneNote("a.cmd", "abc"))
}

func FuzzPDF(f *testing.F) {
	files, _ := filepath.Glob("testdata/pdf/*.pdf")
	seeds := []string{makePDF(f, "a.exe", "MZ")}
	for _, name := range files {
		content, err := os.ReadFile(name)
		if err != nil {
			f.Fatal(err)
		}
		seeds = append(seeds, string(content))
	}
	fuzzInspector(f, (*Inspector).inspectPDF, seeds...)
}

func FuzzMessage(f *testing.F) {
	fuzzInspector(f, (*Inspector).inspectMessage, makeMessage("a.exe", "MZ"), der(tagSequence, oidSignedData+der(0xA0, der(tagSequence, "\x02\x01\x01\x31\x00\x30\x80"))),
		"From: a\n\nbegin 644 a.exe\n#86)C\n`\nend\n")
}
