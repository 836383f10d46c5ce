package attachment

import (
	"bytes"
	"compress/zlib"
	"io"
	"strings"
)

func isXML(f *file) bool {
	text := f.text(100)
	for _, begin := range []string{"<?xml", "<w:worddocument", "<pkg:package", "<office:document", "<visiodocument"} {
		if strings.HasPrefix(text, begin) {
			return true
		}
	}
	return false
}

// xml looks at what is XML from its first byte on: documents in one file, and invoices with files in
// them. All others have nothing that is looked for.
func (l *Look) xml(f *file) error {
	x := newMarkup(f.r)
	d := &flatDocument{l: l, f: f, x: x, parts: officeParts{l: l, f: f}}
	for x.next() {
		if d.root == "" {
			d.root = x.name
		}
		if err := d.parts.fails(d.element()); err != nil {
			return err
		}
	}
	if x.err != nil {
		return x.err
	}
	if d.auto && l.has(f, NewMacros) {
		l.finds(f, AutoMacros, "has a macro that runs automatically on a document event")
	}
	return d.parts.end()
}

// flatDocument is a document in one XML file.
type flatDocument struct {
	l     *Look
	f     *file
	x     *markup
	root  string
	part  string      // name of the part that is read, in Word's and PowerPoint's flat form
	parts officeParts // of that form
	name  string      // of the module that is read, in OpenDocument's
	auto  bool
}

// element looks at the one that begins.
func (d *flatDocument) element() error {
	x := d.x
	switch x.name {
	case "binData", "VBProjectData": // Word 2003, Visio 2003
		return d.l.inner(d.f, x.attribute("name"), -1, x.file())
	case "EmbeddedDocumentBinaryObject", "AttachmentBinaryObject": // UBL, and UN/CEFACT's invoices
		return d.l.inner(d.f, x.attribute("filename"), -1, x.file())
	case "binary-data":
		return d.l.inner(d.f, "", -1, x.file())
	case "part":
		d.part = x.attribute("name")
	case "binaryData":
		return d.parts.part(d.part, -1, &counted{d.l, x.file()})
	case "customUI":
		d.parts.onLoad = d.parts.onLoad || x.attribute("onLoad") != ""
	}
	if d.root != "document" {
		return nil
	}
	switch x.name {
	case "module":
		d.name = x.attribute("name")
	case "source-code":
		return d.l.module(d.f, x, d.name)
	case "event-listener":
		d.auto = d.auto || isOwnEvent(x)
	}
	return nil
}

// activeMime looks into a file in which Word keeps what has no place in HTML or XML, such as macros. A
// short header, which differs, and a compound file that zlib has packed.
func (l *Look) activeMime(f *file) error {
	head := make([]byte, headSize)
	n, err := io.ReadFull(f.r, head)
	if err != nil && err != io.ErrUnexpectedEOF {
		return err
	}
	head = head[:n]
	for at := len("ActiveMime"); at+2 < len(head); at++ {
		if head[at] != 0x78 || (int(head[at])<<8|int(head[at+1]))%31 != 0 { // RFC 1950, 2.2
			continue
		}
		begin := make([]byte, len(compoundFile))
		z, err := zlib.NewReader(bytes.NewReader(head[at:]))
		if err != nil {
			continue
		}
		if _, err := io.ReadFull(z, begin); err != nil || string(begin) != compoundFile {
			continue
		}
		z, err = zlib.NewReader(io.MultiReader(bytes.NewReader(head[at:]), f.r))
		if err != nil {
			return err
		}
		f.r = &counted{l, z}
		return l.compound(f)
	}
	return errNothing
}
