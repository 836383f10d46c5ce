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

// inspectXML inspects a plain XML file. It handles flat office documents and invoices with embedded files. Other
// XML produces no findings.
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

// flatDocument holds the state of the inspection of a document stored as a single XML file.
type flatDocument struct {
	ins        *Inspector
	f          *file
	x          *xmlScanner
	root       string
	partName   string        // current part of a flat Word or PowerPoint document
	ooxml      ooxmlDocument // results for those parts
	moduleName string        // current module of a flat OpenDocument file
	autoRun    bool
}

// inspectElement inspects the element whose start tag the scanner has just read.
func (d *flatDocument) inspectElement() error {
	x := d.x
	switch x.name {
	case "binData", "VBProjectData": // Word 2003, Visio 2003
		return d.ins.inspectNested(d.f, x.attribute("name"), -1, x.base64Reader())
	case "EmbeddedDocumentBinaryObject", "AttachmentBinaryObject": // UBL and UN/CEFACT invoices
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

// inspectActiveMime inspects an ActiveMime file, in which Word stores data such as macros when it saves a document
// as HTML or XML. The file has a short variable header followed by a zlib-compressed compound file.
func (ins *Inspector) inspectActiveMime(f *file) error {
	head := make([]byte, headSize)
	n, err := io.ReadFull(f.r, head)
	if err != nil && err != io.ErrUnexpectedEOF {
		return err
	}
	head = head[:n]
	for off := len("ActiveMime"); off+2 < len(head); off++ {
		if head[off] != 0x78 || (int(head[off])<<8|int(head[off+1]))%31 != 0 { // zlib header (RFC 1950, 2.2)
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
