package attachment

import (
	"strings"
	"testing"
)

func record(kind int, content string) string { return u16(kind) + u16(len(content)) + content }

// aWorkbook has one sheet of a kind, and a name for cells.
func aWorkbook(version, kind, begin int, cells string, before ...string) string {
	head := record(recordBegin, u16(version)+u16(5)+strings.Repeat("\x00", 12)) + strings.Join(before, "")
	name := "\x00Macro1"
	if version < 0x600 {
		name = "Macro1"
	}
	named := func(at int) string {
		return record(recordSheet, u32(at)+"\x02"+string(rune(kind))+"\x06"+name) // hidden from users, too
	}
	end := record(recordEndOf, "")
	at := len(head + named(0) + end)
	return head + named(at) + end + record(recordBegin, u16(version)+u16(begin)+strings.Repeat("\x00", 12)) + cells + end
}

// autoOpen is the built-in name of cells that run when a workbook is opened.
var autoOpen = record(recordDefinedName, u16(0x20)+"\x00\x01"+strings.Repeat("\x00", 10)+"\x00\x01")

func TestSheetsThatAreMacrosAreFound(t *testing.T) {
	formula := record(recordFormula, strings.Repeat("\x00", 22))
	hasMacros, runs := "a.xls has macros in 1 module [old-macros]", "a.xls has a macro that runs when the document is opened: Auto_Open in a macro sheet [auto-macros]"
	for name, c := range map[string]struct {
		stream, content string
		want            []string
	}{
		"a plain sheet":              {"Workbook", aWorkbook(0x600, 0, 0x10, formula, autoOpen), nil},
		"an empty macro sheet":       {"Workbook", aWorkbook(0x600, macroSheet, macroBegin, "", autoOpen), nil},
		"a macro sheet":              {"Workbook", aWorkbook(0x600, macroSheet, macroBegin, formula), []string{hasMacros}},
		"one that calls itself cell": {"Workbook", aWorkbook(0x600, 0, macroBegin, formula), []string{hasMacros}},
		"one that runs":              {"Workbook", aWorkbook(0x600, macroSheet, macroBegin, formula, autoOpen), []string{hasMacros, runs}},
		"a name in letters": {"Workbook", aWorkbook(0x600, macroSheet, macroBegin, formula,
			record(recordDefinedName, u16(0)+"\x00\x0A"+strings.Repeat("\x00", 10)+"\x00Auto_Open1")), []string{hasMacros, runs}},
		"one that starts programs": {"Workbook", aWorkbook(0x600, macroSheet, macroBegin,
			formula+record(recordFormula, strings.Repeat("\x00", 22)+"\x17\x04\x00calc\x42\x01\x6E\x00")),
			[]string{hasMacros, "a.xls has a macro that starts programs: EXEC in a macro sheet [suspicious-macros]"}},
		"behind a chart": {"Workbook", aWorkbook(0x600, macroSheet, macroBegin,
			record(recordBegin, u16(0x600)+u16(0x20))+record(recordEndOf, "")+formula), []string{hasMacros}},
		"of Excel 95": {"Book", aWorkbook(0x500, macroSheet, macroBegin, formula), []string{hasMacros}},
		"VBA of Excel 95": {"Book", aWorkbook(0x500, moduleSheet, moduleBegin, ""), []string{hasMacros,
			"a.xls has macros that may run automatically: an Excel 5 or 95 module cannot be read [auto-macros]"}},
		"no workbook": {"Workbook", "something else", []string{"a.xls cannot be inspected: this Office document is damaged [unreadable-files]"}},
	} {
		t.Run(name, func(t *testing.T) {
			expect(t, "a.xls", made{streams: map[string]string{c.stream: c.content}}.bytes(), c.want...)
		})
	}
}

func TestAWorkbookThatOpensWithoutAQuestionIsNotEncrypted(t *testing.T) {
	locked := func(verifier int) string { return record(recordPassword, u16(0)+u16(0x1234)+u16(verifier)) }
	formula := record(recordFormula, strings.Repeat("\x00", 22))
	expect(t, "a.xls", made{streams: map[string]string{"Workbook": aWorkbook(0x600, 0, 0x10, formula, locked(xorVerifier(excelPassword)))}}.bytes())
	expect(t, "a.xls", made{streams: map[string]string{"Workbook": aWorkbook(0x600, 0, 0x10, formula, locked(xorVerifier("secret")))}}.bytes(),
		"a.xls is encrypted [encrypted-files]")
	expect(t, "a.xls", made{streams: map[string]string{"Workbook": aWorkbook(0x600, 0, macroBegin, formula, locked(xorVerifier(excelPassword)))}}.bytes(),
		"a.xls has macros in 1 module [old-macros]",
		"a.xls has macros that may run automatically: a macro sheet cannot be read [auto-macros]")
}
