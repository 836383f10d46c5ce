package textfile

import (
	"slices"
	"strings"
	"unicode"
)

// mostTitles is how many lines may stand above the one that names the columns: what the table is
// about, when it was made, units.
const mostTitles = 20

// Columns tells the line that names the columns from a title. names are in lower case.
type Columns func(names []string) bool

// With is Columns that have one of each of these sets of names.
func With(sets ...[]string) Columns {
	return func(names []string) bool {
		for _, set := range sets {
			if !slices.ContainsFunc(set, func(name string) bool { return slices.Contains(names, name) }) {
				return false
			}
		}
		return true
	}
}

// In reports whether a text begins as a table does whose columns are these.
func (c Columns) In(text string) bool {
	n := 0
	for line := range strings.Lines(text) {
		if c(namesIn(line)) {
			return true
		}
		if n++; n > mostTitles {
			break
		}
	}
	return false
}

func namesIn(line string) []string {
	var out []string
	for cell := range strings.SplitSeq(line, string(separator(line))) {
		out = append(out, columnName(strings.Trim(Trim(cell), `"`)))
	}
	return out
}

func columnName(cell string) string { return strings.ToLower(Trim(strings.Clone(cell))) }

// endOfFile is what DOS programs and "copy" on Windows put at the end.
const endOfFile = '\x1a'

// Trim takes off what nobody sees around a text: blanks of all kinds, and the marks that come with
// what is copied from a letter or a page.
func Trim(s string) string {
	return strings.TrimFunc(s, func(r rune) bool {
		return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) || r == endOfFile // Cf: byte-order marks, directions, joiners
	})
}

// YesOrNo understands what people write, and what spreadsheets make of it in their languages. Nothing
// at all is no.
func YesOrNo(s string) (yes, known bool) {
	s = strings.ToLower(Trim(s))
	if slices.Contains([]string{"", "no", "n", "false", "f", "0", "off", "nee", "neen", "onwaar", "uit", "falsch", "faux", "falso"}, s) {
		return false, true
	}
	return true, slices.Contains([]string{"yes", "y", "true", "t", "1", "on", "ja", "j", "waar", "aan", "wahr", "vrai", "verdadero", "vero"}, s)
}

// isFault reports what a spreadsheet has in the place of a value that it could not compute.
func isFault(s string) bool {
	return len(s) > 2 && s[0] == '#' && slices.Contains([]string{"N/A", "N/B", "NV", "REF!", "VERW!", "BEZUG!", "VALUE!", "WAARDE!", "WERT!", "VALEUR!",
		"NAME?", "NAAM?", "NOM?", "DIV/0!", "DEEL/0!", "NUM!", "GETAL!", "ZAHL!", "NULL!", "LEEG!", "####"}, s[1:])
}
