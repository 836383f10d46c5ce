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
	csv    *csv.Reader
	budget *Budget
	names  []string // of the columns; empty: one without a name
	above  int      // lines before those that csv sees

	titles  bool            // text above the header row was skipped
	known   map[string]bool // folded column names, to recognize a second header row
	ignored []bool          // by column
	hidden  bool            // errors must not quote cells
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
func NewReader(r io.Reader, most int, has Columns) (*Reader, error) {
	t := &Reader{budget: NewBudget(Text(r), most)}
	in := bufio.NewReader(t.budget)
	first, rest, err := t.first(in, has)
	if err != nil {
		return nil, err
	}
	t.csv = csv.NewReader(io.MultiReader(strings.NewReader(first), strings.NewReader(rest), in))
	t.csv.Comma = separator(first)
	t.csv.FieldsPerRecord = -1 // told with our own words
	t.csv.TrimLeadingSpace = t.csv.Comma != '\t'
	t.csv.ReuseRecord = true
	head, err := t.csv.Read()
	if err != nil {
		bad := t.place(err)
		bad.Line, bad.Fatal = t.above+1, true
		return nil, bad
	}
	for _, h := range head {
		t.names = append(t.names, columnName(h))
	}
	for len(t.names) > 0 && t.names[len(t.names)-1] == "" {
		t.names = t.names[:len(t.names)-1]
	}
	t.known, t.ignored = map[string]bool{}, make([]bool, len(t.names))
	for _, name := range t.names {
		t.known[fold(name)] = true
	}
	return t, nil
}

// first gives the line that names the columns, and what was read behind it. Excel may write "sep=;" above.
func (t *Reader) first(in *bufio.Reader, has Columns) (first, rest string, err error) {
	var lines []string // from the first on that holds anything
	size := 0
	for len(lines) <= mostTitles && size < t.budget.most {
		t.budget.Refill()
		line, err := in.ReadString('\n')
		switch text := Trim(line); {
		case len(lines) == 0 && (strings.Trim(text, ",;\t|") == "" || IsSeparator(text)):
			if err == nil {
				t.above++
				continue
			}
		case has != nil && has(namesIn(line)):
			t.above += len(lines)
			t.titles = slices.ContainsFunc(lines, func(s string) bool { return Trim(s) != "" && s[0] != '#' })
			return line, "", nil
		default:
			lines = append(lines, line)
			size += len(line)
		}
		if len(lines) == 0 && errors.Is(err, io.EOF) {
			return "", "", io.EOF
		}
		if len(lines) == 0 || len(lines) == 1 && err != nil && !errors.Is(err, io.EOF) {
			return "", "", &Error{Line: t.above + 1, Err: err, Fatal: true}
		}
		if err != nil || has == nil {
			break
		}
	}
	return lines[0], strings.Join(lines[1:], ""), nil
}

// IsSeparator reports whether a line only tells Excel what stands between the columns, as "sep=;".
func IsSeparator(line string) bool {
	return strings.HasPrefix(strings.ToLower(strings.Trim(Trim(line), `"`)), "sep=")
}

// separator is what stands most often between the names of the columns.
func separator(head string) rune {
	best, most := ',', 0
	for _, sep := range ",;\t|" {
		if n := strings.Count(head, string(sep)); n > most {
			best, most = sep, n
		}
	}
	return best
}

// Names gives the columns in lower case.
func (t *Reader) Names() []string { return t.names }

// HeadLine is the line that names the columns.
func (t *Reader) HeadLine() int { return t.above + 1 }

// Read gives the next record that holds anything: its line, and one cell for each of
// Names, without space around it and as a Writer was given it. io.EOF: there is none. Any other error is an *Error.
func (t *Reader) Read() (line int, cells []string, err error) {
	for {
		t.budget.Refill()
		fields, err := t.csv.Read()
		if errors.Is(err, io.EOF) {
			return 0, nil, io.EOF
		}
		if err != nil {
			return 0, nil, t.place(err)
		}
		line, _ := t.csv.FieldPos(0)
		line += t.above
		if cells, err = t.cells(fields); err != nil {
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
func (t *Reader) HideValues() { t.hidden = true }

// quote returns a cell as an error may show it.
func (t *Reader) quote(cell string) string {
	if t.hidden {
		return "a value"
	}
	return strconv.Quote(cell)
}

// cells fits the fields of a record to the columns; nil: all are empty.
func (t *Reader) cells(fields []string) ([]string, error) {
	var out []string
	for i, f := range fields {
		s := Trim(strings.Clone(f))
		text := unquoted(s)
		if err := damage(s); err != nil && text == s && (i >= len(t.ignored) || !t.ignored[i]) {
			if t.hidden {
				err = errors.New("a spreadsheet has damaged the value; export it again")
			}
			return nil, fmt.Errorf("column %d: %w", i+1, err)
		}
		out = append(out, text)
	}
	filled := func(s string) bool { return s != "" }
	if !slices.ContainsFunc(out, filled) {
		return nil, nil
	}
	if len(out) < len(t.names) || slices.ContainsFunc(out[len(t.names):], filled) {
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

// damage says what a program has made of a cell that was to hold something else. A Writer puts a ' in
// front of texts that are meant to be so.
func damage(s string) error {
	switch {
	case isFault(s):
		return fmt.Errorf("%s is a spreadsheet formula error; enter the actual value", s)
	case isTwiceEncoded(s):
		return fmt.Errorf("%q is garbled because UTF-8 was read as another encoding; in Excel, open the file with Data, From Text/CSV", s)
	}
	return nil
}

// place says where an error is. After a misplaced quote the next line can be read,
// after anything else (the disk, the network, the budget) nothing can.
func (t *Reader) place(err error) *Error {
	var p *csv.ParseError
	if !errors.As(err, &p) {
		return &Error{Line: 0, Err: err, Fatal: true}
	}
	quote := errors.Is(p.Err, csv.ErrQuote) || errors.Is(p.Err, csv.ErrBareQuote)
	return &Error{Line: t.above + p.Line, Err: p.Err, Fatal: !quote}
}

// Budget is a reader that bounds what one record may take: a parser would gather a text
// whose quote never closes until memory ends.
type Budget struct {
	r          io.Reader
	most, left int
}

// NewBudget gives each record at most so many bytes.
func NewBudget(r io.Reader, most int) *Budget { return &Budget{r, most, most} }

// Refill begins a record.
func (b *Budget) Refill() { b.left = b.most }

func (b *Budget) Read(p []byte) (int, error) {
	if b.left <= 0 {
		return 0, fmt.Errorf("the record is longer than %dMiB; check for an unclosed quote", b.most>>20)
	}
	n, err := b.r.Read(p[:min(len(p), b.left)])
	b.left -= n
	return n, err
}
