package textfile

import (
	"slices"
	"strings"
	"unicode"
)

// maxTitleLines is how many lines may stand above the one that names the columns: what the table is
// about, when it was made, units.
const maxTitleLines = 20

// HeaderMatcher tells the line that names the columns from a title. names are in lower case.
type HeaderMatcher func(names []string) bool

// MatchColumns is Columns that have one of each of these sets of names.
func MatchColumns(sets ...[]string) HeaderMatcher {
	return func(names []string) bool {
		for _, set := range sets {
			if !slices.ContainsFunc(set, func(name string) bool { return slices.Contains(names, name) }) {
				return false
			}
		}
		return true
	}
}

// HasHeader reports whether a text begins as a table does whose columns are these.
func (m HeaderMatcher) HasHeader(text string) bool {
	n := 0
	for line := range strings.Lines(text) {
		if m(parseColumnNames(line)) {
			return true
		}
		if n++; n > maxTitleLines {
			break
		}
	}
	return false
}

func parseColumnNames(line string) []string {
	var out []string
	for cell := range strings.SplitSeq(line, string(detectSeparator(line))) {
		out = append(out, columnName(strings.Trim(Trim(cell), `"`)))
	}
	return out
}

func columnName(cell string) string { return strings.ToLower(Trim(strings.Clone(cell))) }

// dosEOF is what DOS programs and "copy" on Windows put at the end.
const dosEOF = '\x1a'

// Trim takes off what nobody sees around a text: blanks of all kinds, and the marks that come with
// what is copied from a letter or a page.
func Trim(s string) string {
	return strings.TrimFunc(s, func(r rune) bool {
		return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) || r == dosEOF // Cf: byte-order marks, directions, joiners
	})
}

// ParseBool understands what people write, and what spreadsheets make of it in their languages. Nothing
// at all is no.
func ParseBool(s string) (value, ok bool) {
	s = strings.ToLower(Trim(s))
	if slices.Contains([]string{"", "no", "n", "false", "f", "0", "off", "nee", "neen", "onwaar", "uit", "falsch", "faux", "falso"}, s) {
		return false, true
	}
	return true, slices.Contains([]string{"yes", "y", "true", "t", "1", "on", "ja", "j", "waar", "aan", "wahr", "vrai", "verdadero", "vero"}, s)
}

// isFormulaError reports what a spreadsheet has in the place of a value that it could not compute.
func isFormulaError(s string) bool {
	return len(s) > 2 && s[0] == '#' && slices.Contains([]string{"N/A", "N/B", "NV", "REF!", "VERW!", "BEZUG!", "VALUE!", "WAARDE!", "WERT!", "VALEUR!",
		"NAME?", "NAAM?", "NOM?", "DIV/0!", "DEEL/0!", "NUM!", "GETAL!", "ZAHL!", "NULL!", "LEEG!", "####"}, s[1:])
}
