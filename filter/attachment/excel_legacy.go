package attachment

import (
	"bytes"
	"encoding/binary"
	"strings"
)

// Excel also opens two formats that are not compound files and can contain macros: the BIFF sheets of Excel 2 to 4,
// and the text format SYLK. Old applications still export reports in both.

// isBIFF reports whether f starts like an Excel 2 to 4 sheet, or like a later workbook stream extracted from its
// compound file.
func isBIFF(f *file) bool {
	return hasMagic("\x09\x00\x04\x00", "\x09\x02\x06\x00", "\x09\x04\x06\x00", "\x09\x08\x08\x00", "\x09\x08\x10\x00")(f)
}

// inspectBIFF reports the macro sheets in a BIFF file that contain formulas.
func (ins *Inspector) inspectBIFF(f *file) error {
	content, err := ins.readAll(f)
	if err != nil {
		return err
	}
	var m macroSummary
	w := &workbook{d: &oleDocument{ins: ins, f: f}, r: bytes.NewReader(content)}
	inMacroSheet := false
	for r := w.recordsAt(0); r.next(); {
		switch r.kind &^ 0x0E00 { // mask the version bits that Excel 3 and 4 add to record types
		case recordBOF &^ 0x0E00:
			b := r.content()
			inMacroSheet = len(b) >= 4 && binary.LittleEndian.Uint16(b[2:]) == bofTypeMacro
		case recordFormula:
			if inMacroSheet {
				m.modules, inMacroSheet = m.modules+1, false
				m.unreadable = "a name in a macro sheet"
			}
		}
		if r.limitErr != nil {
			return r.limitErr
		}
	}
	ins.reportMacros(f, OldMacros, &m)
	return ins.checkLimits()
}

// isSYLK reports whether f may be a SYLK file. An address list with the header "ID;PLZ;…" also matches, but has no
// macro records.
func isSYLK(f *file) bool { return hasMagic("ID;P")(f) }

// inspectSYLK reports a SYLK file that has both the macro sheet option and cells with expressions
// (outflank.nl/upload/sylksum.txt).
func (ins *Inspector) inspectSYLK(f *file) error {
	content, err := ins.readAll(f)
	if err != nil {
		return err
	}
	var m macroSummary
	isMacroSheet, hasFormula := false, false
	for line := range bytes.Lines(content) {
		fields := strings.Split(strings.ToLower(strings.TrimSpace(string(line[:min(len(line), maxSYLKLine)]))), ";")
		for _, field := range fields[1:] {
			switch {
			case fields[0] == "o" && field == "e":
				isMacroSheet = true
			case fields[0] == "c" && strings.HasPrefix(field, "e"):
				hasFormula = true
				if word, _ := cutWord(field[1:]); formulaIndicators[word] != nil {
					m.addIndicator(formulaIndicators[word], "a macro sheet")
				}
			case fields[0] == "nn" && strings.HasPrefix(field, "n"):
				if ind := matchAutoRun("", autoRunPrefix(field[1:])); ind != nil {
					m.addIndicator(ind, "a macro sheet")
				}
			}
		}
	}
	if isMacroSheet && hasFormula {
		m.modules = 1
		ins.reportMacros(f, OldMacros, &m)
	}
	return ins.checkLimits()
}

// maxSYLKLine limits the bytes examined in each line. Excel accepts 260 characters.
const maxSYLKLine = 4096
