package textfile

import (
	"bufio"
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// Reader reads a table whose cells are separated by commas, semicolons, tabs or vertical bars. It detects the
// separator from the header row.
type Reader struct {
	csv          *csv.Reader
	limiter      *RecordLimiter
	names        []string // column names; "" for an unnamed column
	skippedLines int      // lines skipped before the input of csv
	lastLine     int      // where the last record starts

	hasTitles  bool            // text above the header row was skipped
	knownNames map[string]bool // folded column names, to recognize a second header row
	ignored    []bool          // by column
	hideValues bool            // errors must not quote cells
}

// Error is an error at a specific line of the input.
type Error struct {
	Line int
	Err  error
	// Fatal means that the rest of the input cannot be read either.
	Fatal bool
}

// Error returns the line number and the underlying error's text.
func (e *Error) Error() string { return fmt.Sprintf("line %d: %v", e.Line, e.Err) }

// Unwrap returns the underlying error.
func (e *Error) Unwrap() error { return e.Err }

// maxSeparators limits the cells of a record, each of which takes about 100 bytes to parse even if it is empty.
const maxSeparators = 500_000

// NewReader reads the header row and returns a Reader for the records. Titles may precede the header, so it is the
// first line that isHeader accepts or, failing that, the first non-empty line. maxBytes limits the size of a
// record. The error is io.EOF if the input is empty, and otherwise an *Error.
func NewReader(r io.Reader, maxBytes int, isHeader HeaderMatcher) (*Reader, error) {
	t := &Reader{limiter: NewRecordLimiter(NewDecoder(r), maxBytes)}
	t.limiter.maxSeparators = maxSeparators
	in := bufio.NewReader(t.limiter)
	headerLine, rest, err := t.readHeader(in, isHeader)
	if err != nil {
		return nil, err
	}
	t.csv = csv.NewReader(io.MultiReader(strings.NewReader(headerLine), strings.NewReader(rest), in))
	t.csv.Comma = detectSeparator(headerLine)
	t.csv.FieldsPerRecord = -1 // parseCells checks the count, with a clearer message
	t.csv.TrimLeadingSpace = t.csv.Comma != '\t'
	t.csv.ReuseRecord = true
	header, err := t.csv.Read()
	if err != nil {
		lineErr := t.wrapError(err)
		lineErr.Line, lineErr.Fatal = t.skippedLines+1, true
		return nil, lineErr
	}
	for _, h := range header {
		t.names = append(t.names, columnName(h))
	}
	for len(t.names) > 0 && t.names[len(t.names)-1] == "" {
		t.names = t.names[:len(t.names)-1]
	}
	t.knownNames, t.ignored = map[string]bool{}, make([]bool, len(t.names))
	for _, name := range t.names {
		t.knownNames[foldName(name)] = true
	}
	return t, nil
}

// readHeader returns the header row, and any text after it that was read ahead. It skips Excel's "sep=;" line.
func (t *Reader) readHeader(in *bufio.Reader, isHeader HeaderMatcher) (headerLine, rest string, err error) {
	var lines []string // starting with the first non-empty line
	size := 0
	for len(lines) <= maxTitleLines && size < t.limiter.limit {
		t.limiter.Reset()
		line, err := in.ReadString('\n')
		switch text := Trim(line); {
		case len(lines) == 0 && (strings.Trim(text, ",;\t|") == "" || IsSepDirective(text)):
			if err == nil {
				t.skippedLines++
				continue
			}
		case isHeader != nil && isHeader(parseColumnNames(line)):
			t.skippedLines += len(lines)
			t.hasTitles = slices.ContainsFunc(lines, func(s string) bool { return Trim(s) != "" && s[0] != '#' })
			return line, "", nil
		default:
			lines = append(lines, line)
			size += len(line)
		}
		if len(lines) == 0 && errors.Is(err, io.EOF) {
			return "", "", io.EOF
		}
		if len(lines) == 0 || len(lines) == 1 && err != nil && !errors.Is(err, io.EOF) {
			return "", "", &Error{Line: t.skippedLines + 1, Err: err, Fatal: true}
		}
		if err != nil || isHeader == nil {
			break
		}
	}
	return lines[0], strings.Join(lines[1:], ""), nil
}

// IsSepDirective reports whether line is an Excel separator directive, such as "sep=;".
func IsSepDirective(line string) bool {
	return strings.HasPrefix(strings.ToLower(strings.Trim(Trim(line), `"`)), "sep=")
}

// detectSeparator returns the separator that occurs most often in the header row. The default is a comma.
func detectSeparator(header string) rune {
	best, bestCount := ',', 0
	for _, sep := range ",;\t|" {
		if n := strings.Count(header, string(sep)); n > bestCount {
			best, bestCount = sep, n
		}
	}
	return best
}

// Names returns the column names in lower case.
func (t *Reader) Names() []string { return t.names }

// HeaderLine returns the line number of the header row.
func (t *Reader) HeaderLine() int { return t.skippedLines + 1 }

// Read returns the next non-empty record and its line number. There is one cell for each of Names, trimmed and with
// Writer's escaping removed. The error is io.EOF at the end of the input, and otherwise an *Error.
func (t *Reader) Read() (line int, cells []string, err error) {
	for {
		t.limiter.Reset()
		fields, err := t.csv.Read()
		if errors.Is(err, io.EOF) {
			return 0, nil, io.EOF
		}
		if err != nil {
			return 0, nil, t.wrapError(err)
		}
		line, _ := t.csv.FieldPos(0)
		line += t.skippedLines
		t.lastLine = line
		if t.isSQLDecoration(fields) {
			continue
		}
		if cells, err = t.parseCells(fields); err != nil {
			return 0, nil, &Error{Line: line, Err: err}
		}
		if cells == nil {
			continue
		}
		repeated, err := t.checkHeader(line, cells)
		if err != nil {
			return 0, nil, err
		}
		if !repeated {
			return line, cells, nil
		}
	}
}

// sqlDecoration matches the rules and row counts that mysql and psql print around a table.
var sqlDecoration = regexp.MustCompile(`^([-+]{3,}|\(\d+ rows?\)|\d+ rows? in set\b.*)\s*$`)

func (t *Reader) isSQLDecoration(fields []string) bool {
	return t.csv.Comma == '|' && len(fields) == 1 && sqlDecoration.MatchString(fields[0])
}

// HideValues keeps cells out of errors, for a table that contains passwords.
func (t *Reader) HideValues() { t.hideValues = true }

// quote formats a cell for an error message, respecting HideValues.
func (t *Reader) quote(cell string) string {
	if t.hideValues {
		return "a value"
	}
	return strconv.Quote(cell)
}

// parseCells trims and validates the fields of a record, and returns one cell per column. It returns nil if all
// fields are empty.
func (t *Reader) parseCells(fields []string) ([]string, error) {
	out := make([]string, 0, len(fields))
	for i, f := range fields {
		text, err := unescapeCell(Trim(strings.Clone(f)))
		isIgnored := i < len(t.ignored) && t.ignored[i]
		if err != nil && !isIgnored {
			if t.hideValues {
				err = errors.New("a spreadsheet has damaged the value; export it again")
			}
			return nil, fmt.Errorf("column %d: %w", i+1, err)
		}
		out = append(out, text)
	}
	nonEmpty := func(s string) bool { return s != "" }
	if !slices.ContainsFunc(out, nonEmpty) {
		return nil, nil
	}
	if len(out) < len(t.names) || slices.ContainsFunc(out[len(t.names):], nonEmpty) {
		return nil, fmt.Errorf("the record has %d fields, but the header row has %d columns", len(out), len(t.names))
	}
	out = out[:len(t.names)]
	for i, s := range out {
		switch {
		case t.ignored[i]:
		case !utf8.ValidString(s), strings.HasSuffix(s, "\ufffd"): // the latter ends UTF-16 that was cut off
			return nil, fmt.Errorf("column %s: %s is not UTF-8 text; save the file as \"CSV UTF-8\", or convert it with iconv", t.names[i], t.quote(s))
		case t.names[i] == "" && s != "":
			return nil, fmt.Errorf("%s is in column %d, which has no header", t.quote(s), i+1)
		}
	}
	return out, nil
}

// checkCell returns an error if a spreadsheet has evidently corrupted a cell. A Writer marks such text as
// intentional by prefixing it with an apostrophe.
func checkCell(s string) error {
	if isFormulaError(s) {
		return fmt.Errorf("%s is a spreadsheet formula error; enter the actual value", s)
	}
	return nil
}

// wrapError converts err to an *Error. After a misplaced quote, reading can continue with the next line. Anything
// else, such as an I/O error or an oversized record, is fatal.
func (t *Reader) wrapError(err error) *Error {
	var p *csv.ParseError
	if !errors.As(err, &p) {
		return &Error{Line: max(t.lastLine, t.HeaderLine()) + 1, Err: err, Fatal: true}
	}
	isQuoteErr := errors.Is(p.Err, csv.ErrQuote) || errors.Is(p.Err, csv.ErrBareQuote)
	return &Error{Line: t.skippedLines + p.Line, Err: p.Err, Fatal: !isQuoteErr}
}

// TooLongError means that a line, record or message exceeds its size limit. The rest of the input cannot be read.
type TooLongError struct {
	What  string // such as "line"
	Limit int
	Unit  string // of Limit; empty for bytes
}

// Error implements error.
func (e *TooLongError) Error() string {
	switch {
	case e.Unit != "":
		return fmt.Sprintf("the %s is longer than %d %s", e.What, e.Limit, e.Unit)
	case e.Limit%(1<<20) == 0:
		return fmt.Sprintf("the %s is longer than %dMiB", e.What, e.Limit>>20)
	case e.Limit%(1<<10) == 0:
		return fmt.Sprintf("the %s is longer than %dKiB", e.What, e.Limit>>10)
	}
	return fmt.Sprintf("the %s is longer than %d bytes", e.What, e.Limit)
}

// RecordLimiter is a reader that limits the bytes read for one record. Without it, an unclosed quote would make a
// parser buffer input until memory runs out.
type RecordLimiter struct {
	r                io.Reader
	limit, remaining int

	separators, maxSeparators int // of a table's cells; 0 for no limit
}

// NewRecordLimiter returns a RecordLimiter that allows maxBytes per record.
func NewRecordLimiter(r io.Reader, maxBytes int) *RecordLimiter {
	return &RecordLimiter{r: r, limit: maxBytes, remaining: maxBytes}
}

// Reset restores the full limit, for the start of a new record.
func (l *RecordLimiter) Reset() { l.remaining, l.separators = l.limit, 0 }

// Read implements io.Reader. It fails once the current record has reached the limit.
func (l *RecordLimiter) Read(p []byte) (int, error) {
	if l.remaining <= 0 {
		return 0, fmt.Errorf("%w; check for an unclosed quote", &TooLongError{What: "record", Limit: l.limit})
	}
	n, err := l.r.Read(p[:min(len(p), l.remaining)])
	l.remaining -= n
	if l.maxSeparators > 0 {
		for _, separator := range []string{",", ";", "\t", "|"} {
			l.separators += bytes.Count(p[:n], []byte(separator))
		}
		if l.separators > l.maxSeparators {
			return 0, &TooLongError{What: "record", Limit: l.maxSeparators, Unit: "cells"}
		}
	}
	return n, err
}
