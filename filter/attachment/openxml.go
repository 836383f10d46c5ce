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

// openXML looks at a document of Office 2007 or later.
func (l *Look) openXML(f *file, parts []part) error {
	o := &officeParts{l: l, f: f}
	for _, one := range parts {
		r, err := one.open()
		if err == nil {
			err = o.part(one.name, one.size, r)
			_ = r.Close()
		}
		if err := o.fails(err); err != nil {
			return err
		}
	}
	return o.end()
}

// officeParts are the parts of one document, in whatever order. What they hold counts: programs find
// macros by the relations between parts, so names and types may say what they like.
type officeParts struct {
	l      *Look
	f      *file
	sheets bool // Excel 4 macros
	starts bool // a name makes such a sheet run by itself
	onLoad bool // the ribbon calls a macro as soon as it is shown
	signs  macros
	wrong  error // why a part cannot be read

	namesLimit error // the workbook exceeds maxNames, so starts may be wrong
}

// fails remembers why a part cannot be read, and lets the look go on. What it returns is a limit.
func (o *officeParts) fails(err error) error {
	if errors.As(err, new(exceeded)) { // reported at once, so that another part's error cannot hide it
		return o.l.fails(o.f, err)
	}
	if err != nil && (o.wrong == nil || errors.Is(err, errEncrypted)) {
		o.wrong = err
	}
	return onlyLimit(err)
}

func (o *officeParts) part(name string, size int64, r io.Reader) error {
	name = "/" + strings.TrimLeft(strings.ReplaceAll(name, `\`, "/"), "/")
	full := strings.ToLower(name)
	if strings.Contains(full, "/embeddings/") {
		return o.l.inner(o.f, path.Base(name), size, r)
	}
	head := make([]byte, 8)
	n, err := io.ReadFull(r, head)
	if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF {
		return err
	}
	r = io.MultiReader(bytes.NewReader(head[:n]), r)
	switch {
	case string(head[:n]) == compoundFile:
		return o.projects(r)
	case bytes.HasPrefix(head, []byte("MZ")), bytes.HasPrefix(head, []byte("PK\x03\x04")), namesProgram(name):
		return o.l.inner(o.f, path.Base(name), size, r) // no part is one, so somebody has hidden it
	case strings.Contains(full, "/macrosheets/"):
		return o.macroSheet(full, r)
	case strings.HasPrefix(full, "/xl/workbook."):
		return o.names(r)
	case full == "/word/_rels/settings.xml.rels":
		return o.settings(newMarkup(r))
	case strings.Contains(full, "/customui"):
		return o.ribbon(newMarkup(r))
	}
	return nil
}

const compoundFile = "\xD0\xCF\x11\xE0\xA1\xB1\x1A\xE1"

// projects looks at a compound file that is a part: macros, or the state of a control.
func (o *officeParts) projects(r io.Reader) error {
	in := &file{in: o.f, r: r}
	defer o.l.leave(in)
	all, err := o.l.all(in)
	if err != nil {
		return err
	}
	return o.l.projects(o.f, NewMacros, all)
}

// macroSheet looks for formulas on a sheet of Excel 4 macros. An empty one counts as well: Excel makes
// none of its own accord, and what runs may be written into it later.
func (o *officeParts) macroSheet(name string, r io.Reader) error {
	if strings.HasSuffix(name, ".rels") {
		return nil
	}
	o.sheets = true
	if strings.HasSuffix(name, ".bin") {
		return o.binarySheet(bufio.NewReader(r))
	}
	x := newMarkup(r)
	for x.next() {
		if x.name != "f" {
			continue
		}
		text, err := x.text(maxFormula)
		o.formula(signOf(text))
		if err != nil {
			return err
		}
	}
	return x.err
}

// maxFormula is the longest formula that is read, in bytes. Excel allows 8,192 characters.
const maxFormula = 64 << 10

func (o *officeParts) formula(s *sign) {
	if s != nil {
		o.signs.finds(s, "a macro sheet")
	}
}

// signOf is the first function in a formula that is a sign; nil: there is none.
func signOf(formula string) *sign {
	for {
		before, behind, called := strings.Cut(formula, "(")
		if !called {
			return nil
		}
		word := strings.ToLower(before[strings.LastIndexFunc(before, func(c rune) bool { return c != '.' && !unicode.IsLetter(c) })+1:])
		if s := formulas[word]; s != nil {
			return s
		}
		formula = behind
	}
}

// binarySheet looks for cells with a formula in an .xlsb: BrtFmlaString, BrtFmlaNum, BrtFmlaBool and
// BrtFmlaError. A record has its kind in one or two bytes and its length in one to four, of seven bits
// each ([MS-XLSB] 2.1.4 and 2.3.2, learn.microsoft.com/en-us/openspecs/office_file_formats/ms-xlsb).
func (o *officeParts) binarySheet(b *bufio.Reader) error {
	for {
		kind, err := sevenBits(b, 2)
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		length, err := sevenBits(b, 4)
		if err != nil {
			return err
		}
		if kind >= 8 && kind <= 11 {
			cell, _ := b.Peek(min(length, headSize))
			o.formula(functionOf(cell))
		}
		if _, err := b.Discard(length); err != nil {
			return err
		}
	}
}

func sevenBits(r io.ByteReader, most int) (n int, err error) {
	for i := range most {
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

// maxNames is how much of a workbook's list of sheets and names is read.
const maxNames = 4 << 20

// names looks for a defined name that makes Excel run a macro sheet, such as _xlnm.Auto_Open. In an
// .xlsb it stands in UTF-16.
func (o *officeParts) names(r io.Reader) error {
	text, err := readAtMost(r, maxNames)
	if errors.As(err, new(exceeded)) {
		o.namesLimit = err // matters only with a macro sheet, which may be a later part
	} else if err != nil {
		return err
	}
	text = bytes.ToLower(text)
	for _, name := range []string{"auto_open", "auto_close", "auto_activate", "auto_deactivate"} {
		o.starts = o.starts || bytes.Contains(text, []byte(name)) || bytes.Contains(text, utf16Bytes(name))
	}
	return nil
}

// utf16Bytes is a text in UTF-16, as Windows keeps it.
func utf16Bytes(s string) (out []byte) {
	for _, unit := range utf16.Encode([]rune(s)) {
		out = binary.LittleEndian.AppendUint16(out, unit)
	}
	return out
}

// template judges where a document has its template. From one on the web, Word loads macros when it
// opens the document. Honest documents have one on a share of their author, which nobody else reaches,
// or without macros (.dotx) in a library of SharePoint.
func (l *Look) template(f *file, from string) {
	from = strings.ToLower(strings.TrimSpace(from))
	if strings.HasPrefix(from, "http") && !strings.HasSuffix(from, ".dotx") {
		l.finds(f, AutoMacros, "loads a template that may contain macros from "+from)
	}
}

// settings looks for the template of a document.
func (o *officeParts) settings(x *markup) error {
	for x.next() {
		if x.name != "Relationship" || !strings.HasSuffix(x.attribute("Type"), "/attachedTemplate") {
			continue
		}
		o.l.template(o.f, x.attribute("Target"))
	}
	return x.err
}

// ribbon looks at the buttons that a document adds to its program.
func (o *officeParts) ribbon(x *markup) error {
	for x.next() {
		if x.name == "customUI" {
			o.onLoad = o.onLoad || x.attribute("onLoad") != ""
			return nil
		}
	}
	return x.err
}

// end says what all parts together tell.
func (o *officeParts) end() error {
	if o.sheets {
		o.l.finds(o.f, NewMacros, "has Excel 4 macros")
		if o.starts {
			o.l.finds(o.f, AutoMacros, "has Excel 4 macros that run automatically")
		}
		o.l.tellSigns(o.f, &o.signs)
		if err := o.fails(o.namesLimit); err != nil {
			return err
		}
	}
	if o.onLoad && o.l.has(o.f, NewMacros) {
		o.l.finds(o.f, AutoMacros, "has a macro that runs when the ribbon loads (onLoad)")
	}
	return o.wrong
}

// part is a file in a ZIP file that is a document.
type part struct {
	name string
	size int64 // as the ZIP file says
	open func() (io.ReadCloser, error)
}
