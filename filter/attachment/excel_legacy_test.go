package attachment

import (
	"strings"
	"testing"
)

func TestSheetsWithoutACompoundFileMayBeMacros(t *testing.T) {
	old := func(kind int, formula int) string {
		return biffRecord(0x0409, u16(0)+u16(kind)+u16(0)) + biffRecord(formula, strings.Repeat("\x00", 20)) + biffRecord(recordEOF, "")
	}
	macro := []string{"a.xls has macros in 1 module [old-macros]",
		"a.xls has macros that may run automatically: a name in a macro sheet cannot be read [auto-macros]"}
	sylk := "ID;PWXL;N;E\nP;PGeneral\nO;E\nNN;NAuto_open;ER1C1\nC;Y1;X1;K0;EEXEC(\"calc.exe\")\nE\n"
	for name, c := range map[string]struct {
		content string
		want    []string
	}{
		"a table of Excel 4":  {old(0x10, 0x0406), nil},
		"a macro of Excel 4":  {old(bofTypeMacro, 0x0406), macro},
		"a macro of Excel 97": {makeWorkbook(0x600, sheetTypeMacro, bofTypeMacro, biffRecord(recordFormula, "")), macro},
		"SYLK": {sylk, []string{"a.xls has macros in 1 module [old-macros]",
			"a.xls has a macro that runs when the document is opened: Auto_Open in a macro sheet [auto-macros]",
			"a.xls has a macro that starts programs: EXEC in a macro sheet [suspicious-macros]"}},
		"a table in SYLK":      {strings.Replace(sylk, "O;E\n", "", 1), nil},
		"a table of addresses": {"ID;PLZ;Ort\n1;10115;Berlin\n", nil},
	} {
		t.Run(name, func(t *testing.T) { wantUnordered(t, "a.xls", []byte(c.content), c.want...) })
	}
}
