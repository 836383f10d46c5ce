package textfile

import (
	"bufio"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// Reader reads records of cells that are separated by commas, semicolons, tabs or
// bars, whichever the first line has.
type Reader struct {
	csv          *csv.Reader
	limiter      *RecordLimiter
	names        []string // of the columns; empty: one without a name
	skippedLines int      // lines before those that csv sees

	hasTitles  bool            // text above the header row was skipped
	knownNames map[string]bool // folded column names, to recognize a second header row
	ignored    []bool          // by column
	hideValues bool            // errors must not quote cells
}

// Error says where a table is wrong.
type Error struct {
	Line int
	Err  error
	// Fatal: what follows cannot be read either.
	Fatal bool
}

func (e *Error) Error() string { return fmt.Sprintf("line %d: %v", e.Line, e.Err) }

// Unwrap gives the cause.
func (e *Error) Unwrap() error { return e.Err }

// NewReader reads the line that names the columns: the first that has them, for people write titles
// above, or the first at all where none has. most bounds a record in bytes. io.EOF: there is none. Any
// other error is an *Error.
func NewReader(r io.Reader, maxBytes int, isHeader HeaderMatcher) (*Reader, error) {
	t := &Reader{limiter: NewRecordLimiter(NewDecoder(r), maxBytes)}
	in := bufio.NewReader(t.limiter)
	headerLine, rest, err := t.readHeader(in, isHeader)
	if err != nil {
		return nil, err
	}
	t.csv = csv.NewReader(io.MultiReader(strings.NewReader(headerLine), strings.NewReader(rest), in))
	t.csv.Comma = detectSeparator(headerLine)
	t.csv.FieldsPerRecord = -1 // told with our own words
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

// readHeader gives the line that names the columns, and what was read behind it. Excel may write "sep=;" above.
func (t *Reader) readHeader(in *bufio.Reader, isHeader HeaderMatcher) (headerLine, rest string, err error) {
	var lines []string // from the first on that holds anything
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

// IsSepDirective reports whether a line only tells Excel what stands between the columns, as "sep=;".
func IsSepDirective(line string) bool {
	return strings.HasPrefix(strings.ToLower(strings.Trim(Trim(line), `"`)), "sep=")
}

// detectSeparator is what stands most often between the names of the columns.
func detectSeparator(header string) rune {
	best, bestCount := ',', 0
	for _, sep := range ",;\t|" {
		if n := strings.Count(header, string(sep)); n > bestCount {
			best, bestCount = sep, n
		}
	}
	return best
}

// Names gives the columns in lower case.
func (t *Reader) Names() []string { return t.names }

// HeaderLine is the line that names the columns.
func (t *Reader) HeaderLine() int { return t.skippedLines + 1 }

// Read gives the next record that holds anything: its line, and one cell for each of
// Names, without space around it and as a Writer was given it. io.EOF: there is none. Any other error is an *Error.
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

// HideValues keeps cells out of errors, for a table that contains passwords.
func (t *Reader) HideValues() { t.hideValues = true }

// quote returns a cell as an error may show it.
func (t *Reader) quote(cell string) string {
	if t.hideValues {
		return "a value"
	}
	return strconv.Quote(cell)
}

// parseCells fits the fields of a record to the columns; nil: all are empty.
func (t *Reader) parseCells(fields []string) ([]string, error) {
	var out []string
	for i, f := range fields {
		s := Trim(strings.Clone(f))
		text := unescapeCell(s)
		if err := checkCell(s); err != nil && text == s && (i >= len(t.ignored) || !t.ignored[i]) {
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
		case !utf8.ValidString(s):
			return nil, fmt.Errorf("column %s: %s is not UTF-8 text; save the file as \"CSV UTF-8\", or convert it with iconv", t.names[i], t.quote(s))
		case t.names[i] == "" && s != "":
			return nil, fmt.Errorf("%s is in column %d, which has no header", t.quote(s), i+1)
		}
	}
	return out, nil
}

// checkCell says what a program has made of a cell that was to hold something else. A Writer puts a ' in
// front of texts that are meant to be so.
func checkCell(s string) error {
	switch {
	case isFormulaError(s):
		return fmt.Errorf("%s is a spreadsheet formula error; enter the actual value", s)
	case isDoubleEncoded(s):
		return fmt.Errorf("%q is garbled because UTF-8 was read as another encoding; in Excel, open the file with Data, From Text/CSV", s)
	}
	return nil
}

// wrapError says where an error is. After a misplaced quote the next line can be read,
// after anything else (the disk, the network, the budget) nothing can.
func (t *Reader) wrapError(err error) *Error {
	var p *csv.ParseError
	if !errors.As(err, &p) {
		return &Error{Line: 0, Err: err, Fatal: true}
	}
	isQuoteErr := errors.Is(p.Err, csv.ErrQuote) || errors.Is(p.Err, csv.ErrBareQuote)
	return &Error{Line: t.skippedLines + p.Line, Err: p.Err, Fatal: !isQuoteErr}
}

// RecordLimiter is a reader that bounds what one record may take: a parser would gather a text
// whose quote never closes until memory ends.
type RecordLimiter struct {
	r                io.Reader
	limit, remaining int
}

// NewRecordLimiter gives each record at most so many bytes.
func NewRecordLimiter(r io.Reader, maxBytes int) *RecordLimiter {
	return &RecordLimiter{r, maxBytes, maxBytes}
}

// Reset begins a record.
func (l *RecordLimiter) Reset() { l.remaining = l.limit }

func (l *RecordLimiter) Read(p []byte) (int, error) {
	if l.remaining <= 0 {
		return 0, fmt.Errorf("the record is longer than %dMiB; check for an unclosed quote", l.limit>>20)
	}
	n, err := l.r.Read(p[:min(len(p), l.remaining)])
	l.remaining -= n
	return n, err
}
