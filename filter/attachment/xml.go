package attachment

import (
	"bytes"
	"compress/zlib"
	"io"
	"strings"
)

func isXML(f *file) bool {
	text := f.headText(100)
	for _, prefix := range []string{"<?xml", "<w:worddocument", "<pkg:package", "<office:document", "<visiodocument"} {
		if strings.HasPrefix(text, prefix) {
			return true
		}
	}
	return false
}

// inspectXML looks at what is XML from its first byte on: documents in one file, and invoices with files in
// them. All others have nothing that is looked for.
func (ins *Inspector) inspectXML(f *file) error {
	x := newXMLScanner(f.r)
	d := &flatDocument{ins: ins, f: f, x: x, ooxml: ooxmlDocument{ins: ins, f: f}}
	for x.next() {
		if d.root == "" {
			d.root = x.name
		}
		if err := d.ooxml.recordError(d.inspectElement()); err != nil {
			return err
		}
	}
	if x.err != nil {
		return x.err
	}
	if d.autoRun && ins.hasFinding(f, NewMacros) {
		ins.report(f, AutoMacros, "has a macro that runs automatically on a document event")
	}
	return d.ooxml.finish()
}

// flatDocument is a document in one XML file.
type flatDocument struct {
	ins        *Inspector
	f          *file
	x          *xmlScanner
	root       string
	partName   string        // name of the part that is read, in Word's and PowerPoint's flat form
	ooxml      ooxmlDocument // of that form
	moduleName string        // of the module that is read, in OpenDocument's
	autoRun    bool
}

// inspectElement looks at the one that begins.
func (d *flatDocument) inspectElement() error {
	x := d.x
	switch x.name {
	case "binData", "VBProjectData": // Word 2003, Visio 2003
		return d.ins.inspectNested(d.f, x.attribute("name"), -1, x.base64Reader())
	case "EmbeddedDocumentBinaryObject", "AttachmentBinaryObject": // UBL, and UN/CEFACT's invoices
		return d.ins.inspectNested(d.f, x.attribute("filename"), -1, x.base64Reader())
	case "binary-data":
		return d.ins.inspectNested(d.f, "", -1, x.base64Reader())
	case "part":
		d.partName = x.attribute("name")
	case "binaryData":
		return d.ooxml.inspectPart(d.partName, -1, &meteredReader{d.ins, x.base64Reader()})
	case "customUI":
		d.ooxml.onLoad = d.ooxml.onLoad || x.attribute("onLoad") != ""
	}
	if d.root != "document" {
		return nil
	}
	switch x.name {
	case "module":
		d.moduleName = x.attribute("name")
	case "source-code":
		return d.ins.inspectBasicModule(d.f, x, d.moduleName)
	case "event-listener":
		d.autoRun = d.autoRun || isAutoRunEvent(x)
	}
	return nil
}

// inspectActiveMime looks into a file in which Word keeps what has no place in HTML or XML, such as macros. A
// short header, which differs, and a compound file that zlib has packed.
func (ins *Inspector) inspectActiveMime(f *file) error {
	head := make([]byte, headSize)
	n, err := io.ReadFull(f.r, head)
	if err != nil && err != io.ErrUnexpectedEOF {
		return err
	}
	head = head[:n]
	for off := len("ActiveMime"); off+2 < len(head); off++ {
		if head[off] != 0x78 || (int(head[off])<<8|int(head[off+1]))%31 != 0 { // RFC 1950, 2.2
			continue
		}
		magic := make([]byte, len(oleMagic))
		z, err := zlib.NewReader(bytes.NewReader(head[off:]))
		if err != nil {
			continue
		}
		if _, err := io.ReadFull(z, magic); err != nil || string(magic) != oleMagic {
			continue
		}
		z, err = zlib.NewReader(io.MultiReader(bytes.NewReader(head[off:]), f.r))
		if err != nil {
			return err
		}
		f.r = &meteredReader{ins, z}
		return ins.inspectOLE(f)
	}
	return errNoParts
}
