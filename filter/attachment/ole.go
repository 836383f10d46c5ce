package attachment

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
)

// oleDocument is one in a compound file. A file may hold several: each embedded one has a storage that
// looks as the whole file does.
type oleDocument struct {
	ins     *Inspector
	f       *file
	cf      *cfbFile
	storage *cfbEntry // its storage
	macros  macroSummary
	errs    []error // why some of it cannot be read
}

// oleFormat is a kind of document, told by the stream that each of them has.
type oleFormat struct {
	stream  string
	name    string
	inspect func(*oleDocument, *cfbEntry) error // its error is a limit, errEncrypted, or why it cannot be read
}

func oleFormats() []oleFormat {
	return []oleFormat{
		{"EncryptedPackage", "encrypted document", (*oleDocument).reportEncrypted}, // of 2007 or later
		{"\tDRMContent", "encrypted document", (*oleDocument).reportEncrypted},
		{"WordDocument", "Word document", (*oleDocument).inspectWord},
		{"Workbook", "Excel workbook", (*oleDocument).inspectExcel},
		{"Book", "Excel workbook", (*oleDocument).inspectExcel}, // of Excel 5 and 95
		{"PowerPoint Document", "PowerPoint presentation", (*oleDocument).inspectPowerPoint},
		{"Current User", "PowerPoint presentation", (*oleDocument).inspectCurrentUser},
		{"VisioDocument", "Visio drawing", (*oleDocument).inspectVisio},
		{"Quill", "Publisher publication", nil},
		{msgPropertiesStream, "message", nil},
	}
}

// detectOLEFormat is that of the document which a storage is; nil: it is none.
func detectOLEFormat(e *cfbEntry) *oleFormat {
	for _, candidate := range oleFormats() {
		if e.find(candidate.stream) != nil {
			return &candidate
		}
	}
	return nil
}

// inspectOLE looks at a document of Office before 2007, and at whatever else is kept as they are.
func (ins *Inspector) inspectOLE(f *file) error {
	content, err := ins.readAll(f)
	if err != nil {
		return err
	}
	cf, err := parseCFB(content)
	if err != nil {
		return err
	}
	if p := installerByClassID(cf.root.classID); p != nil && f.inDocument() {
		ins.report(f, DocumentProgram, "is "+p.desc+" inside a document")
	} else if p != nil {
		ins.reportProgram(f, p, analyzeNames(f))
	}
	return ins.inspectOLEDocument(f, cf, cf.root)
}

// installerByClassID is the program that a class id stands for; nil: none. Windows Installer has three:
// packages, patches, and transforms.
func installerByClassID(id string) *programType {
	if strings.HasSuffix(id, "\x10\x0C\x00\x00\x00\x00\x00\xC0\x00\x00\x00\x00\x00\x00\x46") && strings.Contains("\x82\x84\x86", id[:1]) {
		return programByExt("msi")
	}
	return nil
}

// inspectOLEDocument looks at the one that a storage is.
func (ins *Inspector) inspectOLEDocument(f *file, cf *cfbFile, e *cfbEntry) error {
	if err := ins.checkLimits(); err != nil {
		return err
	}
	d := &oleDocument{ins: ins, f: f, cf: cf, storage: e}
	format, class := detectOLEFormat(e), OldMacros
	if format == nil && e.find("VBA") != nil {
		class = NewMacros // the macros of a document of 2007 or later, on their own
	}
	if format != nil && format.stream == msgPropertiesStream {
		f.typ = &fileType{name: "Outlook message"} // what lies in it is attached
	}
	defer ins.reportMacros(f, class, &d.macros) // also if a limit ends the look
	for _, candidate := range oleFormats() {
		if main := e.find(candidate.stream); main != nil && candidate.inspect != nil {
			if err := d.recordError(candidate.inspect(d, main)); err != nil {
				return err
			}
		}
	}
	if err := d.inspectStorage(e); err != nil {
		return err
	}
	if cf.damaged {
		d.errs = append(d.errs, errCorruptCFB)
	}
	return errors.Join(d.errs...)
}

// recordError remembers why something cannot be read, and lets the look go on. What it returns is a limit.
func (d *oleDocument) recordError(err error) error {
	if asLimitError(err) != nil {
		return err
	}
	if err != nil {
		d.errs = append(d.errs, err)
	}
	return nil
}

func (d *oleDocument) reportEncrypted(*cfbEntry) error { return errEncrypted }

// inspectStorage looks at what lies in a storage of a document: macros, objects, other documents.
func (d *oleDocument) inspectStorage(e *cfbEntry) error {
	for _, child := range e.children {
		var err error
		switch name := strings.ToLower(child.name); {
		case child.isStorage && name == "vba":
			err = d.ins.readProject(d.cf, child, &d.macros)
		case child.isStorage && strings.HasPrefix(name, "__attach_version1.0"):
			err = d.inspectMSGAttachment(child)
		case child.isStorage && !strings.HasPrefix(name, "__recip_version1.0") && detectOLEFormat(child) != nil:
			err = d.inspectEmbedded(d.cf, child, "an embedded "+detectOLEFormat(child).name)
		case child.isStorage:
			err = d.inspectStorage(child)
		case name == "\x01ole10native":
			err = d.inspectOle10Native(child)
		case name == "package", name == "contents", name == "embeddedodf":
			err = d.ins.inspectNested(d.f, "", child.size, d.cf.open(child))
		}
		if err := d.recordError(err); err != nil {
			return err
		}
	}
	return nil
}

// inspectNestedOLE looks at a compound file in the main stream of a document: its macros, or an object.
func (d *oleDocument) inspectNestedOLE(content []byte) error {
	cf, err := parseCFB(content)
	if err != nil {
		return err
	}
	if cf.root.find("VBA") != nil {
		if err = d.ins.readProjects(cf, &d.macros); err == nil && cf.damaged {
			err = errCorruptCFB
		}
		return err
	}
	name := "an embedded object"
	if format := detectOLEFormat(cf.root); format != nil {
		name = "an embedded " + format.name
	}
	return d.inspectEmbedded(cf, cf.root, name)
}

// inspectEmbedded looks at a document that a storage of this one is, or of another compound file in it.
func (d *oleDocument) inspectEmbedded(cf *cfbFile, e *cfbEntry, name string) error {
	ins := d.ins
	child := &file{names: []string{name}, parent: d.f, depth: d.f.depth + 1, typ: &fileType{name: "Office document", document: true}}
	if ins.files++; ins.files > ins.limits.Files {
		return limitError(fmt.Sprintf("the message has more than %d files", ins.limits.Files))
	}
	if child.depth > ins.limits.Depth {
		return limitError(fmt.Sprintf("files are nested more than %d levels deep", ins.limits.Depth))
	}
	return ins.reportError(child, ins.inspectOLEDocument(child, cf, e))
}

// inspectOle10Native looks at a file that was put into a document as it is (Ole10Native). Before its content stand
// its length and, if it is a package, the names that it had.
func (d *oleDocument) inspectOle10Native(e *cfbEntry) error {
	r := d.cf.open(e)
	head := make([]byte, headSize)
	n, err := io.ReadFull(r, head)
	if err != nil && err != io.ErrUnexpectedEOF && err != io.EOF {
		return err
	}
	name, off := parsePackageHeader(head[:n])
	r = d.cf.open(e)
	if _, err := io.CopyN(io.Discard, r, int64(min(off, n))); err != nil {
		return err
	}
	return d.ins.inspectNested(d.f, name, e.size-int64(off), r)
}

// parsePackageHeader is the name of a file in an Ole10Native stream, and where its content begins.
//
// learn.microsoft.com/en-us/openspecs/windows_protocols/ms-oleds has no more than the length; what
// Windows' packager writes behind it is a number, two names, two numbers, another name with its
// length, and the length of the content.
func parsePackageHeader(head []byte) (name string, off int) {
	const rawOffset = 4
	if len(head) < 6 || binary.LittleEndian.Uint16(head[4:]) != 2 {
		return "", rawOffset
	}
	rest := head[6:]
	label, rest, ok := cutCString(rest)
	if !ok {
		return "", rawOffset
	}
	srcPath, rest, ok := cutCString(rest)
	if !ok || len(rest) < 8 {
		return "", rawOffset
	}
	length := int(binary.LittleEndian.Uint32(rest[4:]))
	if length < 0 || length > len(rest)-12 {
		return "", rawOffset
	}
	command, _, _ := cutCString(rest[8 : 8+length])
	names := analyzeNames(&file{names: []string{label, srcPath, command}})
	for _, candidate := range []string{command, srcPath, label} {
		if _, ext := cutExt(candidate); names.program != nil && programByExt(ext) != nil {
			label = candidate // which of them Windows goes by depends on its age
		}
	}
	return label[strings.LastIndexAny(label, `/\`)+1:], len(head) - len(rest) + 8 + length + 4
}

func cutCString(b []byte) (name string, rest []byte, ok bool) {
	i := strings.IndexByte(string(b[:min(len(b), 1024)]), 0)
	if i < 0 {
		return "", nil, false
	}
	return string(b[:i]), b[i+1:], true
}
