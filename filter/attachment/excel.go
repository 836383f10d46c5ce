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
	recordEOF         = 0x000A
	recordDefinedName = 0x0018
	recordFilePass    = 0x002F
	recordBoundSheet  = 0x0085
	recordArray       = 0x0221
	recordBOF         = 0x0809
)

// What a sheet is, as the record that names it says, and as its own first record says.
const (
	sheetTypeMacro  = 1
	sheetTypeModule = 6 // VBA of Excel 5 and 95

	bofTypeMacro  = 0x0040
	bofTypeModule = 0x0006
)

// workbook reads the records of one.
type workbook struct {
	d             *oleDocument
	r             io.ReaderAt
	encrypted     bool // what most records hold is encrypted, but neither their kinds nor VBA
	needsPassword bool // the same, with a password that one has to know
	isBIFF5       bool // Excel 5 or 95
	macroSheets   int  // sheets
	autoRun       *indicator
}

// inspectExcel looks for what a workbook has beside VBA: sheets that are macros.
func (d *oleDocument) inspectExcel(e *cfbEntry) error {
	w := &workbook{d: d, r: d.cf.readerAt(e)}
	r := w.recordsAt(0)
	if !r.next() || r.kind != recordBOF || r.size < 4 {
		return errCorruptCFB
	}
	w.isBIFF5 = binary.LittleEndian.Uint16(r.content()) < 0x600
	for r.next() && r.kind != recordEOF {
		switch r.kind {
		case recordFilePass:
			w.encrypted, w.needsPassword = true, !verifyPassword(excelDefaultPassword, r.content())
		case recordBoundSheet:
			if err := w.inspectSheet(r.content()); err != nil {
				return err
			}
		case recordDefinedName:
			if w.autoRun == nil && !w.encrypted {
				w.autoRun = matchAutoRun("", w.definedName(r.content()))
			}
		}
	}
	d.macros.modules += w.macroSheets
	switch {
	case w.macroSheets == 0:
	case w.autoRun != nil:
		d.macros.addIndicator(w.autoRun, "a macro sheet")
	case w.encrypted && d.macros.unreadable == "":
		d.macros.unreadable = "a macro sheet"
	}
	if w.needsPassword && r.limitErr == nil {
		return errEncrypted
	}
	return r.limitErr
}

// inspectSheet looks at one that a record names. It is code if it holds formulas, for these are what runs.
func (w *workbook) inspectSheet(b []byte) error {
	if len(b) < 6 {
		return nil
	}
	r, kind, bofType := w.recordsAt(int64(binary.LittleEndian.Uint32(b))), b[5], 0
	if w.encrypted {
		kind = 0
	}
	if r.next() && r.kind == recordBOF && r.size >= 4 {
		bofType = int(binary.LittleEndian.Uint16(r.content()[2:]))
	}
	if kind == sheetTypeModule || bofType == bofTypeModule {
		w.macroSheets++
		w.d.macros.unreadable = "an Excel 5 or 95 module"
	}
	if kind != sheetTypeMacro && bofType != bofTypeMacro {
		return r.limitErr
	}
	hasFormula := false
	for depth := 1; depth > 0 && r.next(); {
		switch r.kind {
		case recordBOF:
			depth++
		case recordEOF:
			depth--
		case recordFormula, recordArray:
			hasFormula = true
			if ind := matchBinaryFormula(r.content()); ind != nil && !w.encrypted {
				w.d.macros.addIndicator(ind, "a macro sheet")
			}
		}
	}
	if hasFormula {
		w.macroSheets++
	}
	return r.limitErr
}

// xlmFunctions are the numbers of those in the table of signs (Ftab there).
var xlmFunctions = map[uint16]string{110: "exec", 137: "fwriteln", 138: "fwrite", 149: "register", 150: "call"}

// matchBinaryFormula is the first sign in a formula; nil: there is none. It looks for the bytes of a call, a
// kind and a number, with the count of arguments between them if that may vary. Text does not look so.
func matchBinaryFormula(formula []byte) *indicator {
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
			if ind := formulaIndicators[xlmFunctions[binary.LittleEndian.Uint16(number)]]; ind != nil {
				return ind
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
	if !w.isBIFF5 {
		wide, name = name[0]&1 != 0, name[1:]
	}
	if flags&0x20 != 0 { // a built-in one: a number
		return map[byte]string{1: "auto_open", 2: "auto_close", 10: "auto_activate", 11: "auto_deactivate"}[name[0]]
	}
	text := string(name[:min(length, len(name))])
	if wide {
		text = vba.DecodeUTF16(name[:min(2*length, len(name))])
	}
	return autoRunPrefix(strings.ToLower(text))
}

// autoRunPrefix is the one with which a name begins. Excel does not mind what follows.
func autoRunPrefix(name string) string {
	for _, prefix := range []string{"auto_open", "auto_close", "auto_activate", "auto_deactivate"} {
		if strings.HasPrefix(name, prefix) {
			return prefix
		}
	}
	return ""
}

// biffReader are those of a workbook, from a place on.
type biffReader struct {
	w        *workbook
	offset   int64
	kind     int
	size     int
	count    int
	limitErr error // a limit
}

func (w *workbook) recordsAt(off int64) *biffReader { return &biffReader{w: w, offset: off} }

// next goes to the next one, if there is one.
func (r *biffReader) next() bool {
	if r.count++; r.count%1000 == 0 {
		if r.limitErr = r.w.d.ins.checkLimits(); r.limitErr != nil {
			return false
		}
	}
	var head [4]byte
	if n, _ := r.w.r.ReadAt(head[:], r.offset); n < len(head) {
		return false
	}
	r.kind, r.size = int(binary.LittleEndian.Uint16(head[:])), int(binary.LittleEndian.Uint16(head[2:]))
	r.offset += 4 + int64(r.size)
	return true
}

// content is that of the record; what is not there is zero.
func (r *biffReader) content() []byte {
	b := make([]byte, r.size)
	_, _ = r.w.r.ReadAt(b, r.offset-int64(r.size))
	return b
}
