package attachment

import (
	"bytes"
	"encoding/binary"
	"strings"
)

// Excel opens sheets that are no compound files, too, and these may be macros: those of Excel 2 to 4,
// and SYLK, a text. Old programs write both, as reports.

// isOldSheet reports whether a file begins as the sheets of Excel 2 to 4 do, or as later ones that
// somebody took out of their compound file.
func isOldSheet(f *file) bool {
	return begins("\x09\x00\x04\x00", "\x09\x02\x06\x00", "\x09\x04\x06\x00", "\x09\x08\x08\x00", "\x09\x08\x10\x00")(f)
}

// oldSheet looks for formulas in sheets that say that they are macros.
func (l *Look) oldSheet(f *file) error {
	content, err := l.all(f)
	if err != nil {
		return err
	}
	var m macros
	w := &workbook{d: &document{l: l, f: f}, r: bytes.NewReader(content)}
	inMacros := false
	for r := w.from(0); r.next(); {
		switch r.kind &^ 0x0E00 { // Excel 3 and 4 have numbers of their own for the same
		case recordBegin &^ 0x0E00:
			b := r.content()
			inMacros = len(b) >= 4 && binary.LittleEndian.Uint16(b[2:]) == macroBegin
		case recordFormula:
			if inMacros {
				m.modules, inMacros = m.modules+1, false
				m.hidden = "a name in a macro sheet"
			}
		}
		if r.over != nil {
			return r.over
		}
	}
	l.tell(f, OldMacros, &m)
	return l.room()
}

// isSYLK reports whether a file may be one. So may be a table of addresses (ID;PLZ;…); it has no
// lines that make it a macro.
func isSYLK(f *file) bool { return begins("ID;P")(f) }

// sylk looks for the lines of a macro sheet: an option, and cells with expressions
// (outflank.nl/upload/sylksum.txt).
func (l *Look) sylk(f *file) error {
	content, err := l.all(f)
	if err != nil {
		return err
	}
	var m macros
	option, code := false, false
	for line := range bytes.Lines(content) {
		fields := strings.Split(strings.ToLower(strings.TrimSpace(string(line[:min(len(line), maxSYLK)]))), ";")
		for _, field := range fields[1:] {
			switch {
			case fields[0] == "o" && field == "e":
				option = true
			case fields[0] == "c" && strings.HasPrefix(field, "e"):
				code = true
				if word, _ := cutWord(field[1:]); formulas[word] != nil {
					m.finds(formulas[word], "a macro sheet")
				}
			case fields[0] == "nn" && strings.HasPrefix(field, "n"):
				if s := autoOf("", autoName(field[1:])); s != nil {
					m.finds(s, "a macro sheet")
				}
			}
		}
	}
	if option && code {
		m.modules = 1
		l.tell(f, OldMacros, &m)
	}
	return l.room()
}

// maxSYLK is how much of a line is looked at. Excel takes 260 letters.
const maxSYLK = 4096
