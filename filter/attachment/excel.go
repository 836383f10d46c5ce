package attachment

import (
	"encoding/binary"
	"io"
	"strings"

	"bsmtpd/filter/attachment/vba"
)

// The records of a workbook that matter here ([MS-XLS] 2.3,
// learn.microsoft.com/en-us/openspecs/office_file_formats/ms-xls). Excel 5 and 95 have the same.
const (
	recordFormula     = 0x0006
	recordEndOf       = 0x000A
	recordDefinedName = 0x0018
	recordPassword    = 0x002F
	recordSheet       = 0x0085
	recordArray       = 0x0221
	recordBegin       = 0x0809
)

// What a sheet is, as the record that names it says, and as its own first record says.
const (
	macroSheet  = 1
	moduleSheet = 6 // VBA of Excel 5 and 95

	macroBegin  = 0x0040
	moduleBegin = 0x0006
)

// workbook reads the records of one.
type workbook struct {
	d      *document
	r      io.ReaderAt
	locked bool // what most records hold is encrypted, but neither their kinds nor VBA
	secret bool // the same, with a password that one has to know
	old    bool // Excel 5 or 95
	macros int  // sheets
	auto   *sign
}

// excel looks for what a workbook has beside VBA: sheets that are macros.
func (d *document) excel(e *entry) error {
	w := &workbook{d: d, r: d.s.view(e)}
	r := w.from(0)
	if !r.next() || r.kind != recordBegin || r.size < 4 {
		return errSectors
	}
	w.old = binary.LittleEndian.Uint16(r.content()) < 0x600
	for r.next() && r.kind != recordEndOf {
		switch r.kind {
		case recordPassword:
			w.locked, w.secret = true, !isPassword(excelPassword, r.content())
		case recordSheet:
			if err := w.sheet(r.content()); err != nil {
				return err
			}
		case recordDefinedName:
			if w.auto == nil && !w.locked {
				w.auto = autoOf("", w.definedName(r.content()))
			}
		}
	}
	d.macros.modules += w.macros
	switch {
	case w.macros == 0:
	case w.auto != nil:
		d.macros.finds(w.auto, "a macro sheet")
	case w.locked && d.macros.hidden == "":
		d.macros.hidden = "a macro sheet"
	}
	if w.secret && r.over == nil {
		return errEncrypted
	}
	return r.over
}

// sheet looks at one that a record names. It is code if it holds formulas, for these are what runs.
func (w *workbook) sheet(b []byte) error {
	if len(b) < 6 {
		return nil
	}
	r, kind, begin := w.from(int64(binary.LittleEndian.Uint32(b))), b[5], 0
	if w.locked {
		kind = 0
	}
	if r.next() && r.kind == recordBegin && r.size >= 4 {
		begin = int(binary.LittleEndian.Uint16(r.content()[2:]))
	}
	if kind == moduleSheet || begin == moduleBegin {
		w.macros++
		w.d.macros.hidden = "an Excel 5 or 95 module"
	}
	if kind != macroSheet && begin != macroBegin {
		return r.over
	}
	code := false
	for depth := 1; depth > 0 && r.next(); {
		switch r.kind {
		case recordBegin:
			depth++
		case recordEndOf:
			depth--
		case recordFormula, recordArray:
			code = true
			if s := functionOf(r.content()); s != nil && !w.locked {
				w.d.macros.finds(s, "a macro sheet")
			}
		}
	}
	if code {
		w.macros++
	}
	return r.over
}

// functions are the numbers of those in the table of signs (Ftab there).
var functions = map[uint16]string{110: "exec", 137: "fwriteln", 138: "fwrite", 149: "register", 150: "call"}

// functionOf is the first sign in a formula; nil: there is none. It looks for the bytes of a call, a
// kind and a number, with the count of arguments between them if that may vary. Text does not look so.
func functionOf(formula []byte) *sign {
	for i := range len(formula) - 2 {
		number := formula[i+1:]
		switch formula[i] {
		case 0x22, 0x42, 0x62:
			number = number[1:]
		case 0x21, 0x41, 0x61:
		default:
			continue
		}
		if len(number) >= 2 {
			if s := formulas[functions[binary.LittleEndian.Uint16(number)]]; s != nil {
				return s
			}
		}
	}
	return nil
}

// definedName is the name that a record gives to cells, in small letters.
func (w *workbook) definedName(b []byte) string {
	if len(b) < 16 {
		return ""
	}
	flags, length, name := binary.LittleEndian.Uint16(b), int(b[3]), b[14:]
	wide := false
	if !w.old {
		wide, name = name[0]&1 != 0, name[1:]
	}
	if flags&0x20 != 0 { // a built-in one: a number
		return map[byte]string{1: "auto_open", 2: "auto_close", 10: "auto_activate", 11: "auto_deactivate"}[name[0]]
	}
	text := string(name[:min(length, len(name))])
	if wide {
		text = vba.Text16(name[:min(2*length, len(name))])
	}
	return autoName(strings.ToLower(text))
}

// autoName is the one with which a name begins. Excel does not mind what follows.
func autoName(name string) string {
	for _, auto := range []string{"auto_open", "auto_close", "auto_activate", "auto_deactivate"} {
		if strings.HasPrefix(name, auto) {
			return auto
		}
	}
	return ""
}

// records are those of a workbook, from a place on.
type records struct {
	w    *workbook
	at   int64
	kind int
	size int
	seen int
	over error // a limit
}

func (w *workbook) from(at int64) *records { return &records{w: w, at: at} }

// next goes to the next one, if there is one.
func (r *records) next() bool {
	if r.seen++; r.seen%1000 == 0 {
		if r.over = r.w.d.l.room(); r.over != nil {
			return false
		}
	}
	var head [4]byte
	if n, _ := r.w.r.ReadAt(head[:], r.at); n < len(head) {
		return false
	}
	r.kind, r.size = int(binary.LittleEndian.Uint16(head[:])), int(binary.LittleEndian.Uint16(head[2:]))
	r.at += 4 + int64(r.size)
	return true
}

// content is that of the record; what is not there is zero.
func (r *records) content() []byte {
	b := make([]byte, r.size)
	_, _ = r.w.r.ReadAt(b, r.at-int64(r.size))
	return b
}
