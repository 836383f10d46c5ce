package attachment

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
)

// oleDocument is a document in a compound file. A file may contain several, because each embedded document is a
// storage with the same layout as the root.
type oleDocument struct {
	ins     *Inspector
	f       *file
	cf      *cfbFile
	storage *cfbEntry // the storage that holds the document
	macros  macroSummary
	errs    []error // errors from parts that could not be read
}

// oleFormat is a document format, identified by a stream that all its documents have.
type oleFormat struct {
	stream  string
	name    string
	inspect func(*oleDocument, *cfbEntry) error // returns a limitError, errEncrypted or a read error; may be nil
}

func oleFormats() []oleFormat {
	return []oleFormat{
		{"EncryptedPackage", "encrypted document", (*oleDocument).reportEncrypted}, // Office 2007 or later
		{"\tDRMContent", "encrypted document", (*oleDocument).reportEncrypted},
		{"WordDocument", "Word document", (*oleDocument).inspectWord},
		{"Workbook", "Excel workbook", (*oleDocument).inspectExcel},
		{"Book", "Excel workbook", (*oleDocument).inspectExcel}, // Excel 5 and 95
		{"PowerPoint Document", "PowerPoint presentation", (*oleDocument).inspectPowerPoint},
		{"Current User", "PowerPoint presentation", (*oleDocument).inspectCurrentUser},
		{"VisioDocument", "Visio drawing", (*oleDocument).inspectVisio},
		{"Quill", "Publisher publication", nil},
		{msgPropertiesStream, "message", nil},
	}
}

// detectOLEFormat returns the format of the document in storage e, or nil if e is not a known document.
func detectOLEFormat(e *cfbEntry) *oleFormat {
	for _, candidate := range oleFormats() {
		if e.find(candidate.stream) != nil {
			return &candidate
		}
	}
	return nil
}

// inspectOLE inspects a compound file, such as an Office document from before 2007.
func (ins *Inspector) inspectOLE(f *file) error {
	content, err := ins.readAll(f)
	if err != nil {
		return err
	}
	cf, err := parseCFB(content)
	if err != nil {
		return ins.explainCFBError(cf, err)
	}
	if p := installerByClassID(cf.root.classID); p != nil && f.inDocument() {
		ins.report(f, DocumentProgram, "is "+p.desc+" inside a document")
	} else if p != nil {
		ins.reportProgram(f, p, analyzeNames(f))
	}
	return ins.explainCFBError(cf, ins.inspectOLEDocument(f, cf, cf.root))
}

// installerByClassID returns the installer program type if id is the CLSID of a Windows Installer package, patch or
// transform, and nil otherwise.
func installerByClassID(id string) *programType {
	if strings.HasSuffix(id, "\x10\x0C\x00\x00\x00\x00\x00\xC0\x00\x00\x00\x00\x00\x00\x46") && strings.Contains("\x82\x84\x86", id[:1]) {
		return programByExt("msi")
	}
	return nil
}

// inspectOLEDocument inspects the document in storage e.
func (ins *Inspector) inspectOLEDocument(f *file, cf *cfbFile, e *cfbEntry) error {
	if err := ins.checkLimits(); err != nil {
		return err
	}
	d := &oleDocument{ins: ins, f: f, cf: cf, storage: e}
	format, class := detectOLEFormat(e), OldMacros
	if format == nil && e.find("VBA") != nil {
		class = NewMacros // a standalone VBA project from Office 2007 or later
	}
	if format != nil && format.stream == msgPropertiesStream {
		f.typ = &fileType{name: "Outlook message"} // not a document: nested files are attachments
	}
	defer ins.reportMacros(f, class, &d.macros) // even if a limit ends the inspection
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

// recordError saves a read error so that the inspection can continue. It returns err if that is a limitError, and
// nil otherwise.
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

// inspectStorage inspects the macros, objects and embedded documents in a storage.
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

// inspectNestedOLE inspects a compound file stored in a document's main stream. It holds either the document's
// macros or an embedded object.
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

// inspectEmbedded inspects the embedded document in storage e of cf, which is d's own compound file or one nested
// in it.
func (d *oleDocument) inspectEmbedded(cf *cfbFile, e *cfbEntry, name string) error {
	ins := d.ins
	child := &file{names: []string{name}, parent: d.f, depth: d.f.depth + 1, typ: &fileType{name: "Office document", document: true}}
	if ins.files++; ins.files > ins.limits.Files {
		return limitError(fmt.Sprintf("the message has more than %d files", ins.limits.Files))
	}
	if child.depth > ins.limits.Depth {
		return limitError(fmt.Sprintf("files are nested more than %d levels deep", ins.limits.Depth))
	}
	return ins.reportError(child, ins.explainCFBError(cf, ins.inspectOLEDocument(child, cf, e)))
}

// inspectOle10Native inspects a file embedded verbatim in an Ole10Native stream. The content is preceded by its
// length and, in a package, by the file's original names.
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

// parsePackageHeader returns the name of the file in an Ole10Native stream and the offset of its content.
//
// learn.microsoft.com/en-us/openspecs/windows_protocols/ms-oleds specifies only the leading length. The Windows
// Object Packager follows it with a number, two names, two numbers, a length-prefixed third name, and the length of
// the content.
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
			label = candidate // the name that Windows uses depends on its version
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
