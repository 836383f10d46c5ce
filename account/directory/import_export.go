package directory

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"slices"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// MaxRecordBytes limits one record of an import file. It is enough for an account with MaxDomains domains.
const MaxRecordBytes = 4 << 20

// Format is an import or export file format.
type Format string

// The file formats. FormatCSV has a header row that names the columns, in any order. FormatJSONLines has one object
// per line. In both, a record is an account with its domains, and the field names are the same.
const (
	FormatCSV       Format = "csv"
	FormatJSONLines Format = "jsonl"
)

// LineError is an error at a specific line of an import file.
type LineError struct {
	File string
	Line int
	Err  error
	// Fatal reports that the rest of the file cannot be read.
	Fatal bool
}

// Error returns "FILE:LINE: message".
func (e *LineError) Error() string { return fmt.Sprintf("%s:%d: %v", e.File, e.Line, e.Err) }

// Unwrap returns the underlying error.
func (e *LineError) Unwrap() error { return e.Err }

// Source describes where a record is in its file, and which of its fields the file specifies.
type Source struct {
	Line    int
	present []string // names of columns
}

func (s *Source) setLine(line int) { s.Line = line }

// specify marks columns as present in the file. It does not affect copies of s.
func (s *Source) specify(names ...string) {
	if !s.specifies(names...) {
		s.present = slices.Concat(s.present, names)
	}
}

// specifies reports whether all these columns are present in the file.
func (s *Source) specifies(names ...string) bool {
	return !slices.ContainsFunc(names, func(name string) bool { return !slices.Contains(s.present, name) })
}

// isListOutput reports whether the record comes from "bsmtpd account list -o json" or "bsmtpd domain list -o json",
// which is complete but omits empty fields.
func (s *Source) isListOutput() bool { return s.specifies("created", "changed") }

// withLine returns rec with its line number set, so that errors found later can cite it.
func withLine[T any](rec T, line int) T {
	if p, ok := any(&rec).(interface{ setLine(int) }); ok {
		p.setLine(line)
	}
	return rec
}

// ReadRecords iterates over the accounts and their domains in a file. name identifies the file in errors. An
// invalid record yields a *LineError, and iteration continues unless Fatal is set. Every record yielded without an
// error has passed CheckAccount, CheckDomain and extra.Check.
func ReadRecords(r io.Reader, name string, format Format, extra ExtraColumns) iter.Seq2[Record, error] {
	parse := checked(&extra, func(line []byte) (Record, error) { return parseJSON(line, extra.Names) })
	if format != FormatJSONLines {
		similar := map[string]string{
			"active": "inactive", "actief": "inactive", "enabled": "inactive", "disabled": "inactive", "status": "inactive",
			"ip": "addresses", "ipaddress": "addresses", "language": "locale", "transport": "route",
		}
		return readFile(r, name, format, csvLayout[Record]{new(Record).columns().names(), similar, extra, checked(&extra, parseAccountRow)}, parse)
	}
	in := bufio.NewReaderSize(textfile.NewDecoder(r), 64<<10)
	if isLegacyExport(in) {
		return readJSON(in, name, checked(&extra, func(line []byte) (Record, error) { return parseLegacyJSON(line, extra.Names) }))
	}
	return readJSON(in, name, parse)
}

// checked adds extra.SkipsNext and extra.Check to a parser of records.
func checked[T any](extra *ExtraColumns, parse func(T) (Record, error)) func(T) (Record, error) {
	return func(input T) (Record, error) {
		if extra.SkipsNext != nil && extra.SkipsNext() {
			return Record{}, nil
		}
		rec, err := parse(input)
		if err == nil {
			err = rec.checkFilters(extra)
		}
		return rec, err
	}
}

func readFile[T any](r io.Reader, name string, format Format, layout csvLayout[T], parse func([]byte) (T, error)) iter.Seq2[T, error] {
	switch format {
	case FormatCSV:
		return readCSV(r, name, layout)
	case FormatJSONLines:
		return readJSON(r, name, parse)
	}
	return func(yield func(T, error) bool) {
		var zero T
		yield(zero, &LineError{File: name, Fatal: true, Err: fmt.Errorf("format %q is unknown; use csv or jsonl", format)})
	}
}

// RecordWriter writes a file of accounts. Call Flush at the end.
type RecordWriter struct {
	Passwords bool // a CSV file gets a column for Record.PasswordHash

	csv          *textfile.Writer
	json         *json.Encoder
	extraColumns []string
	header       []string // nil until it has been written

	LastColumns     []string // the keys of Record.Filter to write after the optional CSV columns
	AppendedColumns []string // those to write after the appended CSV columns
}

// NewRecordWriter returns a writer whose output ReadRecords can read. extra names the keys of Record.Filter to
// write as CSV columns.
func NewRecordWriter(w io.Writer, format Format, extra []string) (*RecordWriter, error) {
	switch format {
	case FormatCSV:
		return &RecordWriter{csv: textfile.NewWriter(w), extraColumns: extra}, nil
	case FormatJSONLines:
		enc := json.NewEncoder(w)
		enc.SetEscapeHTML(false)
		return &RecordWriter{json: enc}, nil
	}
	return nil, mail.Failf(mail.Invalid, "format %q is unknown; use csv or jsonl", format)
}

// Write adds a record.
func (w *RecordWriter) Write(rec Record) error {
	if w.json != nil {
		return w.json.Encode(rec.columns().withFilter(&rec.Filter))
	}
	if err := w.writeHeader(); err != nil {
		return err
	}
	cs := rec.columns()
	cs.find("quota").get = mail.Size(rec.Account.Quota).Exact // differences are in plain bytes, but files need a unit
	row := make([]string, len(w.header))
	for i, name := range w.header {
		row[i] = rec.Filter[name]
		if c := cs.find(name); c != nil {
			row[i] = c.text()
		}
	}
	return w.csv.Write(row)
}

func (w *RecordWriter) writeHeader() error {
	if w.header != nil {
		return nil
	}
	cs := new(Record).columns()
	w.header = slices.Concat(basicColumns, w.extraColumns, cs.names(optional), w.LastColumns)
	if w.Passwords {
		w.header = append(w.header, cs.names(onRequest)...)
	}
	w.header = slices.Concat(w.header, cs.names(appended), w.AppendedColumns, cs.names(trailing))
	return w.csv.Write(w.header)
}

// Flush writes any buffered data. A CSV file without records still gets its header row.
func (w *RecordWriter) Flush() error {
	if w.csv == nil {
		return nil
	}
	if err := w.writeHeader(); err != nil {
		return err
	}
	return w.csv.Flush()
}
