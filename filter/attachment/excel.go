package attachment

import (
	"encoding/binary"
	"io"
	"strings"

	"bsmtpd/filter/attachment/vba"
)

// The workbook record types used here ([MS-XLS] 2.3,
// learn.microsoft.com/en-us/openspecs/office_file_formats/ms-xls). They are the same in Excel 5 and 95.
const (
	recordFormula     = 0x0006
	recordEOF         = 0x000A
	recordDefinedName = 0x0018
	recordFilePass    = 0x002F
	recordBoundSheet  = 0x0085
	recordArray       = 0x0221
	recordBOF         = 0x0809
)

// Sheet types, as given in the BoundSheet record and in the sheet's own BOF record.
const (
	sheetTypeMacro  = 1
	sheetTypeModule = 6 // VBA module in Excel 5 and 95

	bofTypeMacro  = 0x0040
	bofTypeModule = 0x0006
)

// workbook holds the state of the inspection of a binary Excel workbook.
type workbook struct {
	d             *oleDocument
	r             io.ReaderAt
	encrypted     bool // most record contents are encrypted, but record types and VBA are not
	needsPassword bool // encrypted with a password other than excelDefaultPassword
	isBIFF5       bool // Excel 5 or 95
	macroSheets   int  // number of sheets that contain macros
	autoRun       *indicator
}

// inspectExcel scans a workbook stream for macro sheets and encryption. VBA projects are stored outside this
// stream.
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
				w.autoRun = matchAutoRun("", w.autoRunName(r.content()))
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

// inspectSheet inspects the sheet that the BoundSheet record b refers to. A macro sheet is counted only if it has
// formulas, because they are its executable code.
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

// xlmFunctions maps Excel 4 function numbers (Ftab in [MS-XLS]) to keys of formulaIndicators.
var xlmFunctions = map[uint16]string{110: "exec", 137: "fwriteln", 138: "fwrite", 149: "register", 150: "call"}

// matchBinaryFormula returns the first indicator in a binary formula, or nil if there is none. It searches for the
// byte pattern of a function call: the token type, an argument count if the function is variadic, and the function
// number. Text does not match this pattern.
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

// autoRunName returns the auto-run name that the defined-name record b declares, in lower case, or "" for any other
// name.
func (w *workbook) autoRunName(b []byte) string {
	if len(b) < 16 {
		return ""
	}
	flags, length, name := binary.LittleEndian.Uint16(b), int(b[3]), b[14:]
	wide := false
	if !w.isBIFF5 {
		wide, name = name[0]&1 != 0, name[1:]
	}
	if flags&0x20 != 0 { // a built-in name is stored as a number
		return map[byte]string{1: "auto_open", 2: "auto_close", 10: "auto_activate", 11: "auto_deactivate"}[name[0]]
	}
	text := string(name[:min(length, len(name))])
	if wide {
		text = vba.DecodeUTF16(name[:min(2*length, len(name))])
	}
	return autoRunPrefix(strings.ToLower(text))
}

// autoRunPrefix returns the auto-run name that name starts with, or "" if there is none. Excel ignores any suffix.
func autoRunPrefix(name string) string {
	for _, prefix := range []string{"auto_open", "auto_close", "auto_activate", "auto_deactivate"} {
		if strings.HasPrefix(name, prefix) {
			return prefix
		}
	}
	return ""
}

// biffReader iterates over the records of a workbook, starting at an offset.
type biffReader struct {
	w        *workbook
	offset   int64
	kind     int
	size     int
	count    int
	limitErr error // the limitError that ended the iteration, if any
}

func (w *workbook) recordsAt(off int64) *biffReader { return &biffReader{w: w, offset: off} }

// next advances to the next record. It returns false at the end of the stream or if a limit is exceeded.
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

// content returns the data of the current record, padded with zeros if the stream is truncated.
func (r *biffReader) content() []byte {
	b := make([]byte, r.size)
	_, _ = r.w.r.ReadAt(b, r.offset-int64(r.size))
	return b
}
