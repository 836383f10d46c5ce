package attachment

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
)

// document is one in a compound file. A file may hold several: each embedded one has a storage that
// looks as the whole file does.
type document struct {
	l      *Look
	f      *file
	s      *sectors
	in     *entry // its storage
	macros macros
	wrong  []error // why some of it cannot be read
}

// format is a kind of document, told by the stream that each of them has.
type format struct {
	stream string
	name   string
	open   func(*document, *entry) error // its error is a limit, errEncrypted, or why it cannot be read
}

func formats() []format {
	return []format{
		{"EncryptedPackage", "encrypted document", (*document).encrypted}, // of 2007 or later
		{"\tDRMContent", "encrypted document", (*document).encrypted},
		{"WordDocument", "Word document", (*document).word},
		{"Workbook", "Excel workbook", (*document).excel},
		{"Book", "Excel workbook", (*document).excel}, // of Excel 5 and 95
		{"PowerPoint Document", "PowerPoint presentation", (*document).powerPoint},
		{"Current User", "PowerPoint presentation", (*document).currentUser},
		{"VisioDocument", "Visio drawing", (*document).visio},
		{"Quill", "Publisher publication", nil},
		{messageStream, "message", nil},
	}
}

// formatOf is that of the document which a storage is; nil: it is none.
func formatOf(e *entry) *format {
	for _, one := range formats() {
		if e.find(one.stream) != nil {
			return &one
		}
	}
	return nil
}

// compound looks at a document of Office before 2007, and at whatever else is kept as they are.
func (l *Look) compound(f *file) error {
	content, err := l.all(f)
	if err != nil {
		return err
	}
	s, err := openSectors(content)
	if err != nil {
		return err
	}
	if p := installerOf(s.root.id); p != nil && f.inDocument() {
		l.finds(f, DocumentProgram, "is "+p.what+" inside a document")
	} else if p != nil {
		l.isProgram(f, p, namesOf(f))
	}
	return l.document(f, s, s.root)
}

// installerOf is the program that a class id stands for; nil: none. Windows Installer has three:
// packages, patches, and transforms.
func installerOf(id string) *program {
	if strings.HasSuffix(id, "\x10\x0C\x00\x00\x00\x00\x00\xC0\x00\x00\x00\x00\x00\x00\x46") && strings.Contains("\x82\x84\x86", id[:1]) {
		return byName("msi")
	}
	return nil
}

// document looks at the one that a storage is.
func (l *Look) document(f *file, s *sectors, e *entry) error {
	if err := l.room(); err != nil {
		return err
	}
	d := &document{l: l, f: f, s: s, in: e}
	is, class := formatOf(e), OldMacros
	if is == nil && e.find("VBA") != nil {
		class = NewMacros // the macros of a document of 2007 or later, on their own
	}
	if is != nil && is.stream == messageStream {
		f.kind = &kind{name: "Outlook message"} // what lies in it is attached
	}
	defer l.tell(f, class, &d.macros) // also if a limit ends the look
	for _, one := range formats() {
		if main := e.find(one.stream); main != nil && one.open != nil {
			if err := d.fails(one.open(d, main)); err != nil {
				return err
			}
		}
	}
	if err := d.parts(e); err != nil {
		return err
	}
	if s.damaged {
		d.wrong = append(d.wrong, errSectors)
	}
	return errors.Join(d.wrong...)
}

// fails remembers why something cannot be read, and lets the look go on. What it returns is a limit.
func (d *document) fails(err error) error {
	if onlyLimit(err) != nil {
		return err
	}
	if err != nil {
		d.wrong = append(d.wrong, err)
	}
	return nil
}

func (d *document) encrypted(*entry) error { return errEncrypted }

// parts looks at what lies in a storage of a document: macros, objects, other documents.
func (d *document) parts(e *entry) error {
	for _, in := range e.holds {
		var err error
		switch name := strings.ToLower(in.name); {
		case in.storage && name == "vba":
			err = d.l.readProject(d.s, in, &d.macros)
		case in.storage && strings.HasPrefix(name, "__attach_version1.0"):
			err = d.attachment(in)
		case in.storage && !strings.HasPrefix(name, "__recip_version1.0") && formatOf(in) != nil:
			err = d.embedded(d.s, in, "an embedded "+formatOf(in).name)
		case in.storage:
			err = d.parts(in)
		case name == "\x01ole10native":
			err = d.native(in)
		case name == "package", name == "contents", name == "embeddedodf":
			err = d.l.inner(d.f, "", in.size, d.s.open(in))
		}
		if err := d.fails(err); err != nil {
			return err
		}
	}
	return nil
}

// compound looks at a compound file in the main stream of a document: its macros, or an object.
func (d *document) compound(content []byte) error {
	s, err := openSectors(content)
	if err != nil {
		return err
	}
	if s.root.find("VBA") != nil {
		if err = d.l.readProjects(s, &d.macros); err == nil && s.damaged {
			err = errSectors
		}
		return err
	}
	name := "an embedded object"
	if is := formatOf(s.root); is != nil {
		name = "an embedded " + is.name
	}
	return d.embedded(s, s.root, name)
}

// embedded looks at a document that a storage of this one is, or of another compound file in it.
func (d *document) embedded(s *sectors, e *entry, name string) error {
	l := d.l
	in := &file{names: []string{name}, in: d.f, depth: d.f.depth + 1, kind: &kind{name: "Office document", document: true}}
	if l.files++; l.files > l.limits.Files {
		return limit(fmt.Sprintf("the message has more than %d files", l.limits.Files))
	}
	if in.depth > l.limits.Depth {
		return limit(fmt.Sprintf("files are nested more than %d levels deep", l.limits.Depth))
	}
	return l.fails(in, l.document(in, s, e))
}

// native looks at a file that was put into a document as it is (Ole10Native). Before its content stand
// its length and, if it is a package, the names that it had.
func (d *document) native(e *entry) error {
	r := d.s.open(e)
	head := make([]byte, headSize)
	n, err := io.ReadFull(r, head)
	if err != nil && err != io.ErrUnexpectedEOF && err != io.EOF {
		return err
	}
	name, at := packageName(head[:n])
	r = d.s.open(e)
	if _, err := io.CopyN(io.Discard, r, int64(min(at, n))); err != nil {
		return err
	}
	return d.l.inner(d.f, name, e.size-int64(at), r)
}

// packageName is the name of a file in an Ole10Native stream, and where its content begins.
//
// learn.microsoft.com/en-us/openspecs/windows_protocols/ms-oleds has no more than the length; what
// Windows' packager writes behind it is a number, two names, two numbers, another name with its
// length, and the length of the content.
func packageName(head []byte) (name string, at int) {
	const plain = 4
	if len(head) < 6 || binary.LittleEndian.Uint16(head[4:]) != 2 {
		return "", plain
	}
	rest := head[6:]
	label, rest, ok := cutName(rest)
	if !ok {
		return "", plain
	}
	from, rest, ok := cutName(rest)
	if !ok || len(rest) < 8 {
		return "", plain
	}
	length := int(binary.LittleEndian.Uint32(rest[4:]))
	if length < 0 || length > len(rest)-12 {
		return "", plain
	}
	command, _, _ := cutName(rest[8 : 8+length])
	names := namesOf(&file{names: []string{label, from, command}})
	for _, one := range []string{command, from, label} {
		if _, ext := cutExt(one); names.program != nil && byName(ext) != nil {
			label = one // which of them Windows goes by depends on its age
		}
	}
	return label[strings.LastIndexAny(label, `/\`)+1:], len(head) - len(rest) + 8 + length + 4
}

func cutName(b []byte) (name string, rest []byte, ok bool) {
	i := strings.IndexByte(string(b[:min(len(b), 1024)]), 0)
	if i < 0 {
		return "", nil, false
	}
	return string(b[:i]), b[i+1:], true
}
