package attachment

import (
	"strings"
	"testing"
)

func biffRecord(kind int, content string) string { return u16(kind) + u16(len(content)) + content }

// makeWorkbook returns a workbook stream with one sheet of the given type. globals are additional workbook records,
// such as a defined name.
func makeWorkbook(version, kind, bofType int, cells string, globals ...string) string {
	head := biffRecord(recordBOF, u16(version)+u16(5)+strings.Repeat("\x00", 12)) + strings.Join(globals, "")
	name := "\x00Macro1"
	if version < 0x600 {
		name = "Macro1"
	}
	boundSheet := func(off int) string {
		return biffRecord(recordBoundSheet, u32(off)+"\x02"+string(rune(kind))+"\x06"+name) // a hidden sheet
	}
	end := biffRecord(recordEOF, "")
	off := len(head + boundSheet(0) + end)
	return head + boundSheet(off) + end + biffRecord(recordBOF, u16(version)+u16(bofType)+strings.Repeat("\x00", 12)) + cells + end
}

// autoOpenRecord defines the built-in name Auto_Open, whose cells run when the workbook is opened.
var autoOpenRecord = biffRecord(recordDefinedName, u16(0x20)+"\x00\x01"+strings.Repeat("\x00", 10)+"\x00\x01")

func TestSheetsThatAreMacrosAreFound(t *testing.T) {
	formula := biffRecord(recordFormula, strings.Repeat("\x00", 22))
	hasMacros, runs := "a.xls has macros in 1 module [old-macros]", "a.xls has a macro that runs when the document is opened: Auto_Open in a macro sheet [auto-macros]"
	for name, c := range map[string]struct {
		stream, content string
		want            []string
	}{
		"a plain sheet":              {"Workbook", makeWorkbook(0x600, 0, 0x10, formula, autoOpenRecord), nil},
		"an empty macro sheet":       {"Workbook", makeWorkbook(0x600, sheetTypeMacro, bofTypeMacro, "", autoOpenRecord), nil},
		"a macro sheet":              {"Workbook", makeWorkbook(0x600, sheetTypeMacro, bofTypeMacro, formula), []string{hasMacros}},
		"macros posing as worksheet": {"Workbook", makeWorkbook(0x600, 0, bofTypeMacro, formula), []string{hasMacros}},
		"an auto-run macro sheet":    {"Workbook", makeWorkbook(0x600, sheetTypeMacro, bofTypeMacro, formula, autoOpenRecord), []string{hasMacros, runs}},
		"an auto-run name as text": {"Workbook", makeWorkbook(0x600, sheetTypeMacro, bofTypeMacro, formula,
			biffRecord(recordDefinedName, u16(0)+"\x00\x0A"+strings.Repeat("\x00", 10)+"\x00Auto_Open1")), []string{hasMacros, runs}},
		"a macro sheet that starts programs": {"Workbook", makeWorkbook(0x600, sheetTypeMacro, bofTypeMacro,
			formula+biffRecord(recordFormula, strings.Repeat("\x00", 22)+"\x17\x04\x00calc\x42\x01\x6E\x00")),
			[]string{hasMacros, "a.xls has a macro that starts programs: EXEC in a macro sheet [suspicious-macros]"}},
		"behind a chart": {"Workbook", makeWorkbook(0x600, sheetTypeMacro, bofTypeMacro,
			biffRecord(recordBOF, u16(0x600)+u16(0x20))+biffRecord(recordEOF, "")+formula), []string{hasMacros}},
		"of Excel 95": {"Book", makeWorkbook(0x500, sheetTypeMacro, bofTypeMacro, formula), []string{hasMacros}},
		"VBA of Excel 95": {"Book", makeWorkbook(0x500, sheetTypeModule, bofTypeModule, ""), []string{hasMacros,
			"a.xls has macros that may run automatically: an Excel 5 or 95 module cannot be read [auto-macros]"}},
		"no workbook": {"Workbook", "something else", []string{"a.xls cannot be inspected: this Office document is damaged [unreadable-files]"}},
	} {
		t.Run(name, func(t *testing.T) {
			wantUnordered(t, "a.xls", cfbBuilder{streams: map[string]string{c.stream: c.content}}.bytes(), c.want...)
		})
	}
}

func TestWorkbookWithDefaultPasswordIsNotEncrypted(t *testing.T) {
	filePass := func(verifier int) string { return biffRecord(recordFilePass, u16(0)+u16(0x1234)+u16(verifier)) }
	formula := biffRecord(recordFormula, strings.Repeat("\x00", 22))
	wantUnordered(t, "a.xls", cfbBuilder{streams: map[string]string{"Workbook": makeWorkbook(0x600, 0, 0x10, formula, filePass(xorVerifier(excelDefaultPassword)))}}.bytes())
	wantUnordered(t, "a.xls", cfbBuilder{streams: map[string]string{"Workbook": makeWorkbook(0x600, 0, 0x10, formula, filePass(xorVerifier("secret")))}}.bytes(),
		"a.xls is encrypted [encrypted-files]")
	wantUnordered(t, "a.xls", cfbBuilder{streams: map[string]string{"Workbook": makeWorkbook(0x600, 0, bofTypeMacro, formula, filePass(xorVerifier(excelDefaultPassword)))}}.bytes(),
		"a.xls has macros in 1 module [old-macros]",
		"a.xls has macros that may run automatically: a macro sheet cannot be read [auto-macros]")
}
