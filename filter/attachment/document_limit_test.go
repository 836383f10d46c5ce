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
	padding := strings.Repeat(" ", maxNames)
	for name, tt := range map[string]struct {
		parts       []string
		limit, auto bool
	}{
		"no macro sheet":             {[]string{book, padding + auto}, false, false},
		"macro sheet first":          {[]string{sheet, "<x/>", book, padding + auto}, true, false},
		"macro sheet last":           {[]string{book, padding + auto, sheet, "<x/>"}, true, false},
		"name before the limit":      {[]string{book, auto + padding, sheet, "<x/>"}, true, true},
		"damaged part first":         {[]string{damaged, "\x01\x7f", book, padding + auto}, true, false},
		"damaged part, long formula": {[]string{damaged, "\x01\x7f", sheet, "<f>" + padding[:maxFormula] + "EXEC()</f>"}, true, false},
	} {
		found := lookAt("a.xlsx", []byte(office(t, tt.parts...)))
		limit := slices.ContainsFunc(found, func(f Finding) bool { return f.Limit })
		if limit != tt.limit || slices.Contains(classes(found), AutoMacros) != tt.auto || !tt.limit && len(found) > 0 {
			t.Errorf("%s: found %+v", name, found)
		}
	}
}

func TestDamagedPartDoesNotHideAnOpenDocumentLimit(t *testing.T) {
	l, f := new(Look), &file{names: []string{"a.odt"}, kind: new(kind)}
	script := io.NopCloser(strings.NewReader(strings.Repeat(" ", maxSource+1)))
	err := l.fails(f, l.openDocument(f, []part{
		{name: "Scripts/a.py", open: func() (io.ReadCloser, error) { return script, nil }},
		{name: "styles.xml", open: func() (io.ReadCloser, error) { return nil, io.ErrUnexpectedEOF }},
	}))
	if err != nil || len(l.found) != 1 || !l.found[0].Limit {
		t.Errorf("found %+v, error %v", l.found, err)
	}
}
