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

// inspectOOXML looks at a document of Office 2007 or later.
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

// ooxmlDocument are the parts of one document, in whatever order. What they hold counts: programs find
// macros by the relations between parts, so names and types may say what they like.
type ooxmlDocument struct {
	ins            *Inspector
	f              *file
	hasMacroSheets bool // Excel 4 macros
	autoRun        bool // a name makes such a sheet run by itself
	onLoad         bool // the ribbon calls a macro as soon as it is shown
	macros         macroSummary
	err            error // why a part cannot be read

	workbookLimitErr error // the workbook exceeds maxWorkbookSize, so starts may be wrong
}

// recordError remembers why a part cannot be read, and lets the look go on. What it returns is a limit.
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
		return o.ins.inspectNested(o.f, path.Base(name), size, r) // no part is one, so somebody has hidden it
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

// inspectVBA looks at a compound file that is a part: macros, or the state of a control.
func (o *ooxmlDocument) inspectVBA(r io.Reader) error {
	child := &file{parent: o.f, r: r}
	defer o.ins.release(child)
	data, err := o.ins.readAll(child)
	if err != nil {
		return err
	}
	return o.ins.inspectVBA(o.f, NewMacros, data)
}

// inspectMacroSheet looks for formulas on a sheet of Excel 4 macros. An empty one counts as well: Excel makes
// none of its own accord, and what runs may be written into it later.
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

// matchFormula is the first function in a formula that is a sign; nil: there is none.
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

// inspectBinarySheet looks for cells with a formula in an .xlsb: BrtFmlaString, BrtFmlaNum, BrtFmlaBool and
// BrtFmlaError. A record has its kind in one or two bytes and its length in one to four, of seven bits
// each ([MS-XLSB] 2.1.4 and 2.3.2, learn.microsoft.com/en-us/openspecs/office_file_formats/ms-xlsb).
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

// maxWorkbookSize is how much of a workbook's list of sheets and names is read.
const maxWorkbookSize = 4 << 20

// inspectDefinedNames looks for a defined name that makes Excel run a macro sheet, such as _xlnm.Auto_Open. In an
// .xlsb it stands in UTF-16.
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

// encodeUTF16 is a text in UTF-16, as Windows keeps it.
func encodeUTF16(s string) (out []byte) {
	for _, unit := range utf16.Encode([]rune(s)) {
		out = binary.LittleEndian.AppendUint16(out, unit)
	}
	return out
}

// checkTemplate judges where a document has its template. From one on the web, Word loads macros when it
// opens the document. Honest documents have one on a share of their author, which nobody else reaches,
// or without macros (.dotx) in a library of SharePoint.
func (ins *Inspector) checkTemplate(f *file, target string) {
	target = strings.ToLower(strings.TrimSpace(target))
	if strings.HasPrefix(target, "http") && !strings.HasSuffix(target, ".dotx") {
		ins.report(f, AutoMacros, "loads a template that may contain macros from "+target)
	}
}

// inspectSettings looks for the template of a document.
func (o *ooxmlDocument) inspectSettings(x *xmlScanner) error {
	for x.next() {
		if x.name != "Relationship" || !strings.HasSuffix(x.attribute("Type"), "/attachedTemplate") {
			continue
		}
		o.ins.checkTemplate(o.f, x.attribute("Target"))
	}
	return x.err
}

// inspectRibbon looks at the buttons that a document adds to its program.
func (o *ooxmlDocument) inspectRibbon(x *xmlScanner) error {
	for x.next() {
		if x.name == "customUI" {
			o.onLoad = o.onLoad || x.attribute("onLoad") != ""
			return nil
		}
	}
	return x.err
}

// finish says what all parts together tell.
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

// documentPart is a file in a ZIP file that is a document.
type documentPart struct {
	name string
	size int64 // as the ZIP file says
	open func() (io.ReadCloser, error)
}
