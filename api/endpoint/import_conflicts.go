package endpoint

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// Limits of one import, in addition to api.max_import.
const (
	maxImportKeys          = 2_000_000 // distinct accounts, domains, IP addresses, aliases and list entries
	maxCustomerImportKeys  = 50_000    // for customers and partners
	maxCustomerImportBytes = 8 << 20   // for customers and partners
)

// ImportedFile is a file that was received completely. Importers read it twice: first to find
// conflicting lines, then to apply the others.
type ImportedFile struct {
	Name      string
	data      []byte
	Conflicts conflictDetector
}

// Open returns a new reader positioned at the start of the file.
func (f *ImportedFile) Open() io.Reader { return bytes.NewReader(f.data) }

// WarnTo returns a function that reports ignored input to the client.
func (f *ImportedFile) WarnTo(p *Reporter) textfile.WarnFunc {
	return func(line int, text string) { p.Warn(fmt.Sprintf("%s:%d: %s", f.Name, line, text)) }
}

// ImportBuffered receives the whole request body before it calls apply, so an incomplete upload changes nothing.
func (s *Streamer) ImportBuffered(ctx context.Context, in *ImportQuery, apply func(*Reporter, *ImportedFile) error) (*huma.StreamResponse, error) {
	c := CallerOf(ctx)
	return s.ImportFile(in, func(p *Reporter, body io.Reader, name string) (err error) {
		file := &ImportedFile{Name: name, Conflicts: conflictDetector{limit: maxImportKeys, Keys: map[string]firstUse{}}}
		if c.Account != "" || c.Partner != "" {
			body, file.Conflicts.limit = http.MaxBytesReader(nil, io.NopCloser(body), maxCustomerImportBytes), maxCustomerImportKeys
		}
		file.data, err = io.ReadAll(body)
		if tooLarge := new(http.MaxBytesError); errors.As(err, &tooLarge) {
			p.Fail(fmt.Sprintf("%s: the file is too large, so nothing was imported; split it into parts of at most %s", name, mail.Size(tooLarge.Limit)))
			return nil
		}
		if err != nil {
			return Invalid(fmt.Errorf("the upload is incomplete, so nothing was imported: %w", err))
		}
		if err := reauthorize(ctx); err != nil {
			return err
		}
		return apply(p, file)
	})
}

// Assignment is the value that one line of an imported file assigns to one object.
type Assignment struct {
	Key   string // names the object, as in "account jansen"
	Value string // lines conflict if they have the same key and different values
}

// conflictDetector finds lines of one file that contradict each other.
type conflictDetector struct {
	limit int
	Keys  map[string]firstUse
	Found bool // there is at least one conflict
}

// firstUse records the first line with a key, and the first later line that contradicts it.
type firstUse struct {
	valueHash          [sha256.Size]byte
	line, conflictLine int // conflictLine is 0 if there is no conflict
}

// Add records a line's assignments during the first pass.
func (c *conflictDetector) Add(line int, assignments ...Assignment) error {
	for _, a := range assignments {
		value := sha256.Sum256([]byte(a.Value))
		first, seen := c.Keys[a.Key]
		switch {
		case !seen && len(c.Keys) >= c.limit:
			return mail.Fail(mail.Limit, fmt.Sprintf("the file has more than %d accounts, domains, addresses, aliases or entries, so nothing was imported; split it", c.limit))
		case !seen:
			c.Keys[a.Key] = firstUse{valueHash: value, line: line}
		case first.conflictLine == 0 && first.valueHash != value:
			first.conflictLine, c.Found = line, true
			c.Keys[a.Key] = first
		}
	}
	return nil
}

// Check returns an error that names the other line if any line of the file contradicts these assignments.
func (c *conflictDetector) Check(line int, assignments ...Assignment) error {
	for _, a := range assignments {
		first := c.Keys[a.Key]
		if first.conflictLine == 0 {
			continue
		}
		other := first.line
		if first.valueHash == sha256.Sum256([]byte(a.Value)) {
			other = first.conflictLine
		}
		if other == line {
			return fmt.Errorf("%s appears twice in this line with different values; keep one", a.Key)
		}
		return fmt.Errorf("line %d and line %d conflict: both are for %s, so neither is imported; keep one", min(line, other), max(line, other), a.Key)
	}
	return nil
}

// CheckRecord calls f.Conflicts.Check for an account or domain record, and wraps any error in a
// directory.LineError.
func (f *ImportedFile) CheckRecord(line int, assignments ...Assignment) error {
	if err := f.Conflicts.Check(line, assignments...); err != nil {
		return &directory.LineError{File: f.Name, Line: line, Err: err}
	}
	return nil
}
