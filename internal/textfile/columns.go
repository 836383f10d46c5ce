package textfile

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
)

// WarnFunc receives a notice about input that was ignored. A nil WarnFunc discards it.
type WarnFunc func(line int, text string)

// Schema describes the columns that an importer understands.
type Schema struct {
	Names []string // the first is required

	// Similar maps other systems' names to one of Names. Their values may mean something else, so
	// Match treats such a column as a misspelling.
	Similar map[string]string

	// Exact lists those of Names that no other name resembles. They are common words, which are often part of the
	// name of an unrelated column.
	Exact []string
}

// Resembles reports whether an unknown name may be meant for known. A name that begins with # never is.
func (s Schema) Resembles(name, known string) bool {
	if strings.HasPrefix(name, "#") || slices.Contains(s.Exact, known) {
		return false
	}
	return s.Similar[foldName(name)] == known || resembles(name, known)
}

// Match returns each column's index in schema.Names, or -1 if the column is ignored. Case, spaces,
// hyphens and underscores do not matter. A column that resembles a missing one is a fatal *Error,
// because ignoring it would drop values that were meant to be imported.
func (t *Reader) Match(schema Schema, warn WarnFunc) ([]int, error) {
	fail := func(format string, args ...any) ([]int, error) {
		return nil, &Error{Line: t.HeaderLine(), Err: fmt.Errorf(format, args...), Fatal: true}
	}
	index := map[string]int{}
	for i, name := range schema.Names {
		index[foldName(name)], t.knownNames[foldName(name)] = i, true
	}
	indexes, present := make([]int, len(t.names)), make([]bool, len(schema.Names))
	for i, name := range t.names {
		k, known := index[foldName(name)]
		switch {
		case !known || strings.HasPrefix(name, "#"):
			indexes[i] = -1
		case present[k]:
			return fail("column %q appears twice", schema.Names[k])
		default:
			indexes[i], present[k] = k, true
		}
	}
	for i, name := range t.names {
		if indexes[i] >= 0 || name == "" {
			continue
		}
		for k, known := range schema.Names {
			if !present[k] && schema.Resembles(name, known) {
				return fail("column %q is unknown but resembles %q, so nothing was read; rename it and check its values, or put # before its name to ignore it", name, known)
			}
		}
		t.Ignore(i)
	}
	if !present[0] {
		return fail("the column %s is missing", schema.Names[0])
	}
	t.WarnIgnored(warn)
	return indexes, nil
}

// Ignore makes Read return the cells of a column without validating them.
func (t *Reader) Ignore(column int) { t.ignored[column] = true }

// WarnIgnored reports the title lines and the ignored columns.
func (t *Reader) WarnIgnored(warn WarnFunc) {
	if warn == nil {
		return
	}
	if t.hasTitles {
		warn(t.HeaderLine(), "the text above this header row is ignored")
	}
	for i, name := range t.names {
		if t.ignored[i] {
			warn(t.HeaderLine(), fmt.Sprintf("column %q is ignored", name))
		}
	}
}

// foldName returns the form in which column names are compared.
func foldName(name string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) || unicode.Is(unicode.Pd, r) || r == '_' {
			return -1
		}
		return unicode.ToLower(r)
	}, name)
}

// resembles reports whether name is a misspelling of known, or contains it as in "quota (MB)".
func resembles(name, known string) bool {
	words := func(s string) string {
		return " " + strings.Join(strings.FieldsFunc(s, func(r rune) bool { return !unicode.IsLetter(r) }), " ") + " "
	}
	if strings.Contains(words(name), words(known)) {
		return true
	}
	name, known = foldName(name), foldName(known)
	maxEdits := 1
	if len(known) > 5 {
		maxEdits = 2
	}
	return len(name) <= len(known)+maxEdits && EditDistance(name, known) <= maxEdits
}

// checkHeader recognizes the header row of a second table that was appended to the first.
// It returns true if the row repeats the first header and can be skipped.
func (t *Reader) checkHeader(line int, cells []string) (repeated bool, err error) {
	names := 0
	for _, cell := range cells {
		if cell == "" {
			continue
		}
		if !t.knownNames[foldName(cell)] {
			return false, nil
		}
		names++
	}
	same := slices.EqualFunc(cells, t.names, func(cell, name string) bool { return foldName(cell) == foldName(name) })
	switch {
	case same && len(cells) == 1:
		return false, &Error{Line: line, Err: fmt.Errorf("%q may be a repeated header or a value; remove the line, or add a second column", t.names[0])}
	case !same && names > 1:
		return false, &Error{Line: line, Fatal: true, Err: fmt.Errorf("a second table starts here with different columns from line %d and was not read; import it as a separate file", t.HeaderLine())}
	}
	return same, nil
}

// EditDistance returns the number of single-byte edits and swaps of adjacent bytes that turn a into b.
func EditDistance(a, b string) int {
	rows := make([][]int, len(a)+1)
	for i := range rows {
		rows[i] = make([]int, len(b)+1)
		rows[i][0] = i
	}
	for j := range rows[0] {
		rows[0][j] = j
	}
	for i := 1; i <= len(a); i++ {
		for j := 1; j <= len(b); j++ {
			cost := 1
			if a[i-1] == b[j-1] {
				cost = 0
			}
			d := min(rows[i-1][j]+1, rows[i][j-1]+1, rows[i-1][j-1]+cost)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				d = min(d, rows[i-2][j-2]+1)
			}
			rows[i][j] = d
		}
	}
	return rows[len(a)][len(b)]
}
