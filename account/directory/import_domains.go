package directory

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// DomainRecord is one domain in a domain file, or in the Record of its account.
type DomainRecord struct {
	Domain Domain
	Source
	Filter    map[string]string // as in Record
	Lifetimes RawLifetimes
	Passwords RoutePasswords
}

// RawLifetimes holds a domain's delay warning and queue lifetime as written in a file. This package does not
// interpret them. A field is nil if the file does not specify it.
type RawLifetimes struct {
	DelayAfter *string
	MaxAge     *string
}

// fillMissing replaces nil fields with "", which clears the setting. It is for complete records that omit empty
// values.
func (l RawLifetimes) fillMissing() RawLifetimes {
	return RawLifetimes{DelayAfter: cmp.Or(l.DelayAfter, new("")), MaxAge: cmp.Or(l.MaxAge, new(""))}
}

// ExtraColumns describes additional import columns that another package defines and validates.
type ExtraColumns struct {
	Names []string
	Check func(map[string]string) error
	Warn  textfile.WarnFunc // receives notices about unknown columns

	// SkipsNext may be nil. If it returns true, ReadRecords yields an empty record instead of parsing the next one.
	SkipsNext func() bool
}

func (e *ExtraColumns) check(values map[string]string) error {
	if len(values) == 0 || e.Check == nil {
		return nil
	}
	return e.Check(values)
}

// merge returns the domain with its passwords, and with the fields that the file lacks copied from old, which may be nil.
func (r *DomainRecord) merge(old *Domain) Domain {
	d := r.Domain
	domainColumns.inherit(&d, cmp.Or(old, &Domain{}), r.present)
	if !r.specifies("addresses") {
		d.SetKind(d.Kind) // only a mailbox domain inherits addresses
	}
	r.Passwords.Apply(&d.Route, &d.FallbackRoute)
	return d
}

// ReadDomains iterates over the domains in a file. It reports errors as ReadRecords does.
func ReadDomains(r io.Reader, name string, format Format, extra ExtraColumns) iter.Seq2[DomainRecord, error] {
	check := func(rec DomainRecord, err error) (DomainRecord, error) {
		if err == nil {
			err = extra.check(rec.Filter)
		}
		return rec, err
	}
	similar := map[string]string{"login": "account", "customer": "account", "owner": "account", "transport": "route", "type": "kind"}
	parseRow := func(row csvRow) (DomainRecord, error) { return check(parseDomainRow(row)) }
	layout := csvLayout[DomainRecord]{new(Domain).columns().names(), similar, extra, parseRow}
	return readFile(r, name, format, layout, func(line []byte) (DomainRecord, error) { return check(parseDomainJSON(line)) })
}

// Merge returns the domain that results from importing r. Fields that the file lacks keep their values from old. If
// old is nil, the domain is new and the file must name its account.
func (r *DomainRecord) Merge(old *Domain) (Domain, error) {
	d := r.merge(old)
	if d.Login == "" {
		return d, fmt.Errorf("domain %s is new; specify its owner in the account column", d.Name)
	}
	return CheckDomain(d)
}

func parseDomainRow(row csvRow) (DomainRecord, error) {
	rec := DomainRecord{Filter: row.filter}
	rec.specify(row.names...)
	cs := rec.columns()
	if err := cmp.Or(cs[:2].parseRow(row), rec.checkNames()); err != nil { // address routes need the canonical name
		return rec, err
	}
	err := cs[2:].parseRow(row)
	return rec, err
}

func parseDomainJSON(line []byte) (rec DomainRecord, err error) {
	nulls, err := rec.decode(line)
	if err != nil {
		return rec, err
	}
	for _, name := range []string{"account", "route"} {
		if rec.isListOutput() || slices.Contains(nulls, name) {
			rec.specify(name)
		}
	}
	if rec.isListOutput() {
		rec.Lifetimes = rec.Lifetimes.fillMissing()
	}
	rec.Domain.Addresses = splitList(strings.Join(rec.Domain.Addresses, " "))
	if err := rec.checkNames(); err != nil {
		return rec, err
	}
	if err := rec.setKind(string(rec.Domain.Kind)); err != nil {
		return rec, fmt.Errorf("column kind: %w", err)
	}
	return rec, nil
}

// checkNames converts the name and account in a domain file to canonical form.
func (r *DomainRecord) checkNames() (err error) {
	d := &r.Domain
	d.Name, err = mail.ParseDomain(idn.ToASCII(string(d.Name)))
	if err != nil || !r.specifies("account") {
		return err
	}
	if d.Login == "" {
		return errors.New("the account column is empty; to stop accepting mail for a domain, run: bsmtpd domain remove")
	}
	if d.Login, err = mail.ParseLogin(string(d.Login)); err != nil {
		return fmt.Errorf("column account: %w", err)
	}
	return nil
}

func (r *DomainRecord) setKind(s string) (err error) {
	r.Domain.Kind, err = ParseKind(string(importedKind(s)))
	return err
}

func (r *DomainRecord) getAddressRoutes() string {
	return strings.Join(r.Domain.FormatAddressRoutes(), " ")
}

func (r *DomainRecord) setAddressRoutes(s string) error {
	for i, item := range splitList(s) {
		if ok, err := r.Domain.parseAddressRoute(item); !ok || err != nil { // the item is not quoted, because it may contain a password
			return fmt.Errorf("item %d: %w", i+1, cmp.Or(err, fmt.Errorf("write it as NAME@%s=ROUTE", r.Domain.Name)))
		}
	}
	return nil
}

// Fingerprint returns a text that two records share if they are equal.
func (r *DomainRecord) Fingerprint() string {
	return string(kv.Encode([]any{r.Domain, r.Filter, r.Passwords, r.Lifetimes}))
}
