package attachment

import (
	"io"
	"slices"
	"strings"
	"testing"
)

func TestWorkbookLimitMattersOnlyWithMacroSheets(t *testing.T) {
	const book, sheet, auto = "xl/workbook.xml", "xl/macrosheets/sheet1.xml", `<definedName name="_xlnm.Auto_Open"/>`
	const damaged = "xl/macrosheets/sheet2.bin"
	padding := strings.Repeat(" ", maxWorkbookSize)
	for name, tt := range map[string]struct {
		parts       []string
		limit, auto bool
	}{
		"no macro sheet":             {[]string{book, padding + auto}, false, false},
		"macro sheet first":          {[]string{sheet, "<x/>", book, padding + auto}, true, false},
		"macro sheet last":           {[]string{book, padding + auto, sheet, "<x/>"}, true, false},
		"name before the limit":      {[]string{book, auto + padding, sheet, "<x/>"}, true, true},
		"damaged part first":         {[]string{damaged, "\x01\x7f", book, padding + auto}, true, false},
		"damaged part, long formula": {[]string{damaged, "\x01\x7f", sheet, "<f>" + padding[:maxFormulaSize] + "EXEC()</f>"}, true, false},
	} {
		findings := inspectBytes("a.xlsx", []byte(makeOOXML(t, tt.parts...)))
		limit := slices.ContainsFunc(findings, func(f Finding) bool { return f.Limit })
		if limit != tt.limit || slices.Contains(findingClasses(findings), AutoMacros) != tt.auto || !tt.limit && len(findings) > 0 {
			t.Errorf("%s: found %+v", name, findings)
		}
	}
}

func TestDamagedPartDoesNotHideAnOpenDocumentLimit(t *testing.T) {
	ins, f := new(Inspector), &file{names: []string{"a.odt"}, typ: new(fileType)}
	script := io.NopCloser(strings.NewReader(strings.Repeat(" ", maxSourceSize+1)))
	err := ins.reportError(f, ins.inspectODF(f, []documentPart{
		{name: "Scripts/a.py", open: func() (io.ReadCloser, error) { return script, nil }},
		{name: "styles.xml", open: func() (io.ReadCloser, error) { return nil, io.ErrUnexpectedEOF }},
	}))
	if err != nil || len(ins.findings) != 1 || !ins.findings[0].Limit {
		t.Errorf("found %+v, error %v", ins.findings, err)
	}
}
