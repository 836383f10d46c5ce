package api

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
	maxImportKeys         = 2_000_000 // distinct accounts, domains, IP addresses, aliases and list entries
	maxCustomerImportKeys = 50_000    // for customers and partners
	maxCustomerImport     = 8 << 20   // bytes, likewise
)

// importedFile is a file that was received completely. Importers read it twice: first to find
// conflicting lines, then to apply the others.
type importedFile struct {
	name      string
	data      []byte
	conflicts conflicts
}

func (f *importedFile) open() io.Reader { return bytes.NewReader(f.data) }

// warnTo returns a function that reports ignored input to the client.
func (f *importedFile) warnTo(p *reporter) textfile.Warn {
	return func(line int, text string) { p.warn(fmt.Sprintf("%s:%d: %s", f.name, line, text)) }
}

// importWhole receives the whole request body before it calls apply, so an incomplete upload changes nothing.
func (s *Server) importWhole(ctx context.Context, in *ImportQuery, apply func(*reporter, *importedFile) error) (*huma.StreamResponse, error) {
	c := callerOf(ctx)
	return s.importFile(in, func(p *reporter, body io.Reader, name string) (err error) {
		file := &importedFile{name: name, conflicts: conflicts{limit: maxImportKeys, keys: map[string]firstUse{}}}
		if c.Account != "" || c.Partner != "" {
			body, file.conflicts.limit = http.MaxBytesReader(nil, io.NopCloser(body), maxCustomerImport), maxCustomerImportKeys
		}
		file.data, err = io.ReadAll(body)
		if large := new(http.MaxBytesError); errors.As(err, &large) {
			p.fail(fmt.Sprintf("%s: the file is too large, so nothing was imported; split it into parts of at most %s", name, mail.Size(large.Limit)))
			return nil
		}
		if err != nil {
			return invalid(fmt.Errorf("the upload is incomplete, so nothing was imported: %w", err))
		}
		if err := reauthorize(ctx); err != nil {
			return err
		}
		return apply(p, file)
	})
}

// assignment is what one line says about one object.
type assignment struct {
	key   string // names the object, as in "account jansen"
	value string // lines conflict if they have the same key and different values
}

// conflicts finds lines of one file that contradict each other.
type conflicts struct {
	limit int
	keys  map[string]firstUse
	found bool // there is at least one conflict
}

// firstUse records the first line with a key, and the first later line that contradicts it.
type firstUse struct {
	value       [sha256.Size]byte
	line, other int // other is 0 if there is no conflict
}

// add records a line's assignments during the first pass.
func (c *conflicts) add(line int, all ...assignment) error {
	for _, a := range all {
		value := sha256.Sum256([]byte(a.value))
		first, seen := c.keys[a.key]
		switch {
		case !seen && len(c.keys) >= c.limit:
			return mail.Fail(mail.Limit, fmt.Sprintf("the file has more than %d accounts, domains, addresses, aliases or entries, so nothing was imported; split it", c.limit))
		case !seen:
			c.keys[a.key] = firstUse{value: value, line: line}
		case first.other == 0 && first.value != value:
			first.other, c.found = line, true
			c.keys[a.key] = first
		}
	}
	return nil
}

// check returns an error that names the other line if any line of the file contradicts these assignments.
func (c *conflicts) check(line int, all ...assignment) error {
	for _, a := range all {
		first := c.keys[a.key]
		if first.other == 0 {
			continue
		}
		other := first.line
		if first.value == sha256.Sum256([]byte(a.value)) {
			other = first.other
		}
		if other == line {
			return fmt.Errorf("%s appears twice in this line with different values; keep one", a.key)
		}
		return fmt.Errorf("line %d and line %d conflict: both are for %s, so neither is imported; keep one", min(line, other), max(line, other), a.key)
	}
	return nil
}

// checkRecord is conflicts.check for a record of accounts or domains.
func (f *importedFile) checkRecord(line int, all ...assignment) error {
	if err := f.conflicts.check(line, all...); err != nil {
		return &directory.LineError{File: f.name, Line: line, Err: err}
	}
	return nil
}

// accountAssignments describes a record. An account may have a line for each of its domains if the
// other columns are equal.
func accountAssignments(rec *directory.Record) []assignment {
	out := []assignment{{"account " + string(rec.Account.Login), fmt.Sprintf("%d %q %q", rec.Fields, directory.Differences(nil, &rec.Account), rec.Filter)}}
	for i := range rec.Domains {
		d := &rec.Domains[i]
		out = append(out, domainAssignment(d, rec.Filters[d.Name], rec.Ages[d.Name]))
	}
	for _, ip := range rec.Account.Addresses {
		out = append(out, assignment{"address " + ip.String(), string(rec.Account.Login)})
	}
	for _, alias := range rec.Account.Aliases {
		out = append(out, assignment{"alias " + alias, string(rec.Account.Login)})
	}
	return out
}

func domainAssignment(d *directory.Domain, filter map[string]string, ages directory.AgesText) assignment {
	value := fmt.Sprintf("%q %q %q %q %q", d.Login, d.Route.String(), d.Kind, d.Addresses, filter)
	for _, age := range []*string{ages.DelayAfter, ages.MaxAge} {
		if value += ","; age != nil {
			value += fmt.Sprintf("%q", *age)
		}
	}
	return assignment{"domain " + string(d.Name), value}
}
