package textfile

import (
	"slices"
	"strings"
	"unicode"
)

// maxTitleLines is the maximum number of lines above the header row, such as a title, a date or units.
const maxTitleLines = 20

// HeaderMatcher reports whether a line is the header row rather than a title. names holds the line's cells in lower
// case.
type HeaderMatcher func(names []string) bool

// MatchColumns returns a HeaderMatcher that requires at least one name from each set.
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

// HasHeader reports whether text has a matching header row after at most maxTitleLines lines.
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

// dosEOF is the end-of-file marker that DOS programs and the Windows "copy" command append.
const dosEOF = '\x1a'

// Trim removes leading and trailing invisible characters: all kinds of white space, and the formatting characters
// that come with text copied from an email or a web page.
func Trim(s string) string {
	return strings.TrimFunc(s, func(r rune) bool {
		return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) || r == dosEOF // Cf includes byte order marks, direction marks and joiners
	})
}

// ParseBool parses the usual words for yes and no, including those of localized spreadsheets. The empty string is
// false. ok is false if s is not recognized.
func ParseBool(s string) (value, ok bool) {
	s = strings.ToLower(Trim(s))
	if slices.Contains([]string{"", "no", "n", "false", "f", "0", "off", "nee", "neen", "onwaar", "uit", "falsch", "faux", "falso"}, s) {
		return false, true
	}
	return true, slices.Contains([]string{"yes", "y", "true", "t", "1", "on", "ja", "j", "waar", "aan", "wahr", "vrai", "verdadero", "vero"}, s)
}

// isFormulaError reports whether s is a spreadsheet error value, such as #N/A.
func isFormulaError(s string) bool {
	return len(s) > 2 && s[0] == '#' && slices.Contains([]string{"N/A", "N/B", "NV", "REF!", "VERW!", "BEZUG!", "VALUE!", "WAARDE!", "WERT!", "VALEUR!",
		"NAME?", "NAAM?", "NOM?", "DIV/0!", "DEEL/0!", "NUM!", "GETAL!", "ZAHL!", "NULL!", "LEEG!", "####"}, s[1:])
}
