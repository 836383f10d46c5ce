package directory

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"iter"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// MaxRecordBytes bounds one record of a file; an account with MaxDomains domains
// fits.
const MaxRecordBytes = 4 << 20

// Format is how accounts stand in a file.
type Format string

// The formats. CSV has a first line with the names of its columns, in any order;
// JSONLines has one object per line. Both carry an account together with its
// domains, under the same names.
const (
	FormatCSV       Format = "csv"
	FormatJSONLines Format = "jsonl"
)

// LineError says where a file is wrong.
type LineError struct {
	File string
	Line int
	Err  error
	// Fatal: what follows cannot be read either.
	Fatal bool
}

// Error is "FILE:LINE: what is wrong".
func (e *LineError) Error() string { return fmt.Sprintf("%s:%d: %v", e.File, e.Line, e.Err) }

// Unwrap gives the cause.
func (e *LineError) Unwrap() error { return e.Err }

// Position is where a record stands in its file.
type Position struct{ Line int }

func (p *Position) setLine(line int) { p.Line = line }

// withLine is a record of a file with its line, which also an error that is found later can name.
func withLine[T any](rec T, line int) T {
	if p, ok := any(&rec).(interface{ setLine(int) }); ok {
		p.setLine(line)
	}
	return rec
}

// ReadRecords reads accounts with their domains; name stands for the file in
// errors. A wrong record is given as a *LineError, and reading goes on with the
// next unless it is Fatal. What is given passes CheckAccount, CheckDomain and others.Check.
func ReadRecords(r io.Reader, name string, format Format, extra ExtraColumns) iter.Seq2[Record, error] {
	check := func(rec Record, err error) (Record, error) {
		if err == nil {
			err = rec.checkFilters(&extra)
		}
		return rec, err
	}
	parse := func(line []byte) (Record, error) { return check(parseJSON(line, extra.Names)) }
	if format != FormatJSONLines {
		layout := csvLayout[Record]{accountSchema(extra.Names), extra.Warn, func(indexes []int, fields Fields) func([]string) (Record, error) {
			parseRow := accountParser(indexes, fields, extra.Names)
			return func(cells []string) (Record, error) { return check(parseRow(cells)) }
		}}
		return readFile(r, name, format, layout, parse)
	}
	in := bufio.NewReaderSize(textfile.NewDecoder(r), 64<<10)
	if isLegacyExport(in) {
		return readJSON(in, name, func(line []byte) (Record, error) { return check(parseLegacyJSON(line, extra.Names)) })
	}
	return readJSON(in, name, parse)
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
	csv          *textfile.Writer
	json         *json.Encoder
	extraColumns []string
	wroteHeader  bool
}

// NewRecordWriter writes to w in a format that ReadRecords reads. others are the names of those
// of Record.Filter.
func NewRecordWriter(w io.Writer, format Format, extra []string) (*RecordWriter, error) {
	switch format {
	case FormatCSV:
		return &RecordWriter{csv: textfile.NewWriter(w), extraColumns: extra}, nil
	case FormatJSONLines:
		enc := json.NewEncoder(w)
		enc.SetEscapeHTML(false)
		return &RecordWriter{json: enc}, nil
	}
	return nil, mail.Fail(mail.Invalid, fmt.Sprintf("format %q is unknown; use csv or jsonl", format))
}

// Write adds a record.
func (w *RecordWriter) Write(rec Record) error {
	if w.json != nil {
		return w.json.Encode(toRecordJSON(rec))
	}
	if err := w.writeHeader(); err != nil {
		return err
	}
	row := csvRow(rec)
	for _, name := range w.extraColumns {
		row = append(row, rec.Filter[name])
	}
	return w.csv.Write(row)
}

func (w *RecordWriter) writeHeader() error {
	if w.wroteHeader {
		return nil
	}
	w.wroteHeader = true
	return w.csv.Write(append(columnNames(), w.extraColumns...))
}

// Flush writes what is still held back; a CSV file without records gets its
// column names.
func (w *RecordWriter) Flush() error {
	if w.csv == nil {
		return nil
	}
	if err := w.writeHeader(); err != nil {
		return err
	}
	return w.csv.Flush()
}
