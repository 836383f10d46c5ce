package attachment

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"path"
	"strings"
	"unicode"
	"unicode/utf16"
)

// inspectOOXML inspects an Office Open XML document (Office 2007 or later).
func (ins *Inspector) inspectOOXML(f *file, parts []documentPart) error {
	o := &ooxmlDocument{ins: ins, f: f}
	for _, p := range parts {
		r, err := p.open()
		if err == nil {
			err = o.inspectPart(p.name, p.size, r)
			_ = r.Close()
		}
		if err := o.recordError(err); err != nil {
			return err
		}
	}
	return o.finish()
}

// ooxmlDocument accumulates the results for the parts of one document, which may come in any order. Parts are
// identified by their content where possible. Office locates macros through relationships between parts, so names
// and content types are unreliable.
type ooxmlDocument struct {
	ins            *Inspector
	f              *file
	hasMacroSheets bool // Excel 4 macros
	autoRun        bool // a defined name makes a macro sheet run automatically
	onLoad         bool // the ribbon calls a macro when it loads
	macros         macroSummary
	err            error // error from a part that could not be read

	workbookLimitErr error // the workbook exceeds maxWorkbookSize, so autoRun may be wrong
}

// recordError saves the error from a part so that the inspection can continue. It returns nil or a limitError.
func (o *ooxmlDocument) recordError(err error) error {
	if errors.As(err, new(fileLimitError)) { // reported at once, so that another part's error cannot hide it
		return o.ins.reportError(o.f, err)
	}
	if err != nil && (o.err == nil || errors.Is(err, errEncrypted)) {
		o.err = err
	}
	return asLimitError(err)
}

func (o *ooxmlDocument) inspectPart(name string, size int64, r io.Reader) error {
	name = "/" + strings.TrimLeft(strings.ReplaceAll(name, `\`, "/"), "/")
	lowerName := strings.ToLower(name)
	if strings.Contains(lowerName, "/embeddings/") {
		return o.ins.inspectNested(o.f, path.Base(name), size, r)
	}
	head := make([]byte, 8)
	n, err := io.ReadFull(r, head)
	if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF {
		return err
	}
	r = io.MultiReader(bytes.NewReader(head[:n]), r)
	switch {
	case string(head[:n]) == oleMagic:
		return o.inspectVBA(r)
	case bytes.HasPrefix(head, []byte("MZ")), bytes.HasPrefix(head, []byte("PK\x03\x04")), isProgramName(name):
		return o.ins.inspectNested(o.f, path.Base(name), size, r) // not a regular part, so it was hidden here
	case strings.Contains(lowerName, "/macrosheets/"):
		return o.inspectMacroSheet(lowerName, r)
	case strings.HasPrefix(lowerName, "/xl/workbook."):
		return o.inspectDefinedNames(r)
	case lowerName == "/word/_rels/settings.xml.rels":
		return o.inspectSettings(newXMLScanner(r))
	case strings.Contains(lowerName, "/customui"):
		return o.inspectRibbon(newXMLScanner(r))
	}
	return nil
}

const oleMagic = "\xD0\xCF\x11\xE0\xA1\xB1\x1A\xE1"

// inspectVBA inspects a part that is a compound file, which holds either macros or the state of a control.
func (o *ooxmlDocument) inspectVBA(r io.Reader) error {
	child := &file{parent: o.f, r: r}
	defer o.ins.release(child)
	data, err := o.ins.readAll(child)
	if err != nil {
		return err
	}
	return o.ins.inspectVBA(o.f, NewMacros, data)
}

// inspectMacroSheet scans the formulas of an Excel 4 macro sheet. Even an empty sheet is reported, because Excel
// never creates one automatically and code can be written into it later.
func (o *ooxmlDocument) inspectMacroSheet(name string, r io.Reader) error {
	if strings.HasSuffix(name, ".rels") {
		return nil
	}
	o.hasMacroSheets = true
	if strings.HasSuffix(name, ".bin") {
		return o.inspectBinarySheet(bufio.NewReader(r))
	}
	x := newXMLScanner(r)
	for x.next() {
		if x.name != "f" {
			continue
		}
		text, err := x.readText(maxFormulaSize)
		o.addIndicator(matchFormula(text))
		if err != nil {
			return err
		}
	}
	return x.err
}

// maxFormulaSize is the longest formula that is read, in bytes. Excel allows 8,192 characters.
const maxFormulaSize = 64 << 10

func (o *ooxmlDocument) addIndicator(ind *indicator) {
	if ind != nil {
		o.macros.addIndicator(ind, "a macro sheet")
	}
}

// matchFormula returns the indicator for the first suspicious function in a formula, or nil if there is none.
func matchFormula(formula string) *indicator {
	for {
		before, after, ok := strings.Cut(formula, "(")
		if !ok {
			return nil
		}
		word := strings.ToLower(before[strings.LastIndexFunc(before, func(c rune) bool { return c != '.' && !unicode.IsLetter(c) })+1:])
		if ind := formulaIndicators[word]; ind != nil {
			return ind
		}
		formula = after
	}
}

// inspectBinarySheet scans the formula cells of an .xlsb sheet: BrtFmlaString, BrtFmlaNum, BrtFmlaBool and
// BrtFmlaError. A record starts with its type in one or two bytes and its length in one to four bytes, with seven
// bits per byte ([MS-XLSB] 2.1.4 and 2.3.2, learn.microsoft.com/en-us/openspecs/office_file_formats/ms-xlsb).
func (o *ooxmlDocument) inspectBinarySheet(b *bufio.Reader) error {
	for {
		kind, err := readVarint(b, 2)
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		length, err := readVarint(b, 4)
		if err != nil {
			return err
		}
		if kind >= 8 && kind <= 11 {
			cell, _ := b.Peek(min(length, headSize))
			o.addIndicator(matchBinaryFormula(cell))
		}
		if _, err := b.Discard(length); err != nil {
			return err
		}
	}
}

func readVarint(r io.ByteReader, maxBytes int) (n int, err error) {
	for i := range maxBytes {
		c, err := r.ReadByte()
		if err != nil {
			return 0, err
		}
		n |= int(c&0x7F) << (7 * i)
		if c < 0x80 {
			break
		}
	}
	return n, nil
}

// maxWorkbookSize limits the bytes read from the workbook part, which lists the sheets and defined names.
const maxWorkbookSize = 4 << 20

// inspectDefinedNames searches the workbook part for a defined name that makes Excel run a macro sheet, such as
// _xlnm.Auto_Open. An .xlsb file stores the name in UTF-16.
func (o *ooxmlDocument) inspectDefinedNames(r io.Reader) error {
	text, err := readAtMost(r, maxWorkbookSize)
	if errors.As(err, new(fileLimitError)) {
		o.workbookLimitErr = err // matters only with a macro sheet, which may be a later part
	} else if err != nil {
		return err
	}
	text = bytes.ToLower(text)
	for _, name := range []string{"auto_open", "auto_close", "auto_activate", "auto_deactivate"} {
		o.autoRun = o.autoRun || bytes.Contains(text, []byte(name)) || bytes.Contains(text, encodeUTF16(name))
	}
	return nil
}

// encodeUTF16 encodes s as little-endian UTF-16.
func encodeUTF16(s string) (out []byte) {
	for _, unit := range utf16.Encode([]rune(s)) {
		out = binary.LittleEndian.AppendUint16(out, unit)
	}
	return out
}

// checkTemplate reports a document whose template is on the web, because Word loads the template's macros when it
// opens the document. Two legitimate cases are not reported: a template on the author's file share, which
// recipients cannot reach, and a macro-free .dotx template, as in a SharePoint library.
func (ins *Inspector) checkTemplate(f *file, target string) {
	target = strings.ToLower(strings.TrimSpace(target))
	if strings.HasPrefix(target, "http") && !strings.HasSuffix(target, ".dotx") {
		ins.report(f, AutoMacros, "loads a template that may contain macros from "+target)
	}
}

// inspectSettings checks the attached template in the relationships of a document's settings.
func (o *ooxmlDocument) inspectSettings(x *xmlScanner) error {
	for x.next() {
		if x.name != "Relationship" || !strings.HasSuffix(x.attribute("Type"), "/attachedTemplate") {
			continue
		}
		o.ins.checkTemplate(o.f, x.attribute("Target"))
	}
	return x.err
}

// inspectRibbon checks a document's ribbon customization for an onLoad callback.
func (o *ooxmlDocument) inspectRibbon(x *xmlScanner) error {
	for x.next() {
		if x.name == "customUI" {
			o.onLoad = o.onLoad || x.attribute("onLoad") != ""
			return nil
		}
	}
	return x.err
}

// finish reports the findings that depend on several parts, and returns any saved error.
func (o *ooxmlDocument) finish() error {
	if o.hasMacroSheets {
		o.ins.report(o.f, NewMacros, "has Excel 4 macros")
		if o.autoRun {
			o.ins.report(o.f, AutoMacros, "has Excel 4 macros that run automatically")
		}
		o.ins.reportIndicators(o.f, &o.macros)
		if err := o.recordError(o.workbookLimitErr); err != nil {
			return err
		}
	}
	if o.onLoad && o.ins.hasFinding(o.f, NewMacros) {
		o.ins.report(o.f, AutoMacros, "has a macro that runs when the ribbon loads (onLoad)")
	}
	return o.err
}

// documentPart is a member of a ZIP-based document.
type documentPart struct {
	name string
	size int64 // size declared in the ZIP file
	open func() (io.ReadCloser, error)
}
