package directory

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"iter"
	"strconv"
	"strings"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/mail/nexthop"
)

// DomainRecord is one domain read from an import file.
type DomainRecord struct {
	Domain Domain
	Position
	Extra     map[string]string // values of the ExtraColumns, or of the JSON object "filter"
	Lifetimes RawLifetimes
	Passwords RoutePasswords
	fields    Fields // the domainColumns present in the file
}

// RawLifetimes holds a domain's delay warning and queue lifetime as written in a file. This package does not
// interpret them. A field is nil if the file does not specify it.
type RawLifetimes struct {
	DelayAfter *string `json:"delay_after,omitempty"`
	MaxAge     *string `json:"max_age,omitempty"`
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
}

func (e *ExtraColumns) check(values map[string]string) error {
	if len(values) == 0 || e.Check == nil {
		return nil
	}
	return e.Check(values)
}

// domainColumns returns the names of the CSV columns and JSON fields of a domain file.
func domainColumns() []string {
	return []string{"domain", "account", "route", "kind", "addresses", "delay_after", "max_age", "subdomains", "fallback_route",
		"backup_mx", "route_password", "fallback_route_password", "address_routes"}
}

// The Fields bits that correspond to domainColumns.
const (
	fieldAccount Fields = 2 << iota
	fieldRoute
	fieldKind
	fieldAddresses
	fieldDelayAfter
	fieldMaxAge
	fieldSubdomains
	fieldFallback
	fieldBackupMX
	_ // the passwords
	_
	fieldAddressRoutes
)

func (f Fields) when(cond bool) Fields {
	if cond {
		return f
	}
	return 0
}

// mergeDomain returns d with the fields that are not in present copied from old, and with the passwords. old
// is nil for a new domain.
func mergeDomain(d Domain, present Fields, passwords RoutePasswords, old *Domain) Domain {
	if old == nil {
		old = &Domain{Login: d.Login, Route: d.Route}
	}
	if present&fieldAccount == 0 {
		d.Login = old.Login
	}
	if present&fieldRoute == 0 {
		d.Route = old.Route
	}
	if present&fieldFallback == 0 {
		d.FallbackRoute = old.FallbackRoute
	}
	if present&fieldSubdomains == 0 {
		d.Subdomains = old.Subdomains
	}
	if present&fieldBackupMX == 0 {
		d.BackupMX = old.BackupMX
	}
	if present&fieldAddressRoutes == 0 {
		d.AddressRoutes = old.AddressRoutes
	}
	if present&fieldKind == 0 {
		d.Kind = old.Kind
	}
	if present&fieldAddresses == 0 && d.Kind == KindMailbox {
		d.Addresses = old.Addresses
	}
	passwords.Apply(&d.Route, &d.FallbackRoute)
	return d
}

// ReadDomains iterates over the domains in a file. It reports errors as ReadRecords does.
func ReadDomains(r io.Reader, name string, format Format, extra ExtraColumns) iter.Seq2[DomainRecord, error] {
	check := func(rec DomainRecord, err error) (DomainRecord, error) {
		if err == nil {
			err = extra.check(rec.Extra)
		}
		return rec, err
	}
	schema := textfile.Schema{Names: append(domainColumns(), extra.Names...), Similar: map[string]string{
		"login": "account", "customer": "account", "owner": "account", "transport": "route", "type": "kind",
	}}
	layout := csvLayout[DomainRecord]{schema, extra.Warn, func(indexes []int, fields Fields) func([]string) (DomainRecord, error) {
		parse := domainParser(indexes, fields, extra.Names)
		return func(cells []string) (DomainRecord, error) { return check(parse(cells)) }
	}}
	return readFile(r, name, format, layout, func(line []byte) (DomainRecord, error) { return check(parseDomainJSON(line)) })
}

// Merge returns the domain that results from importing r. Fields that the file lacks keep their values from old. If
// old is nil, the domain is new and the file must name its account.
func (r *DomainRecord) Merge(old *Domain) (Domain, error) {
	d := mergeDomain(r.Domain, r.fields, r.Passwords, old)
	if d.Login == "" {
		return d, fmt.Errorf("domain %s is new; specify its owner in the account column", d.Name)
	}
	return CheckDomain(d)
}

func domainParser(indexes []int, fields Fields, extra []string) func([]string) (DomainRecord, error) {
	numBuiltin := len(domainColumns())
	return func(cells []string) (DomainRecord, error) {
		var row domainCells
		extraValues := map[string]string{}
		for i, c := range indexes {
			switch {
			case c >= numBuiltin:
				extraValues[extra[c-numBuiltin]] = cells[i]
			case c >= 0:
				row[c] = cells[i]
			}
		}
		rec, err := newDomainRecord(row, fields)
		rec.Extra = extraValues
		return rec, err
	}
}

func parseDomainJSON(line []byte) (DomainRecord, error) {
	var j domainJSON
	if err := unmarshalStrict(line, &j); err != nil {
		return DomainRecord{}, err
	}
	d, present := j.domain()
	row := domainCells{string(j.Name), string(j.Login), d.Route.String(), string(d.Kind), strings.Join(d.Addresses, " "),
		7: strconv.FormatBool(d.Subdomains), 8: d.FallbackRoute.String(), 9: strconv.FormatBool(d.BackupMX),
		10: j.RoutePasswords.Route, 11: j.RoutePasswords.Fallback}
	fields := presentFields(line, domainColumns())&(fieldAccount|fieldRoute) | present
	if j.Created != nil && j.Changed != nil { // output of "bsmtpd domain list -o json"; see recordJSON.isListOutput
		fields |= fieldAccount | fieldRoute
		j.RawLifetimes = j.RawLifetimes.fillMissing()
	}
	rec, err := newDomainRecord(row, fields)
	rec.Extra, rec.Lifetimes, rec.Domain.AddressRoutes = j.Filter, j.RawLifetimes, d.AddressRoutes
	return rec, err
}

// domainCells holds one value for each of domainColumns.
type domainCells [13]string

func newDomainRecord(row domainCells, fields Fields) (rec DomainRecord, err error) {
	rec = DomainRecord{Domain: Domain{Name: mail.Domain(row[0])}, Passwords: RoutePasswords{row[10], row[11]}, fields: fields}
	if rec.Domain.Name, err = mail.ParseDomain(idn.ToASCII(row[0])); err != nil {
		return rec, err
	}
	if fields&fieldAccount != 0 {
		if row[1] == "" {
			return rec, errors.New("the account column is empty; to stop accepting mail for a domain, run: bsmtpd domain remove")
		}
		if rec.Domain.Login, err = mail.ParseLogin(row[1]); err != nil {
			return rec, fmt.Errorf("column account: %w", err)
		}
	}
	if rec.Domain.Route, err = nexthop.Parse(row[2]); err != nil {
		return rec, fmt.Errorf("column route: %w", err)
	}
	if rec.Domain.Kind, err = ParseKind(string(importedKind(row[3]))); err != nil {
		return rec, fmt.Errorf("column kind: %w", err)
	}
	var known bool
	if rec.Domain.Subdomains, known = textfile.ParseBool(row[7]); !known {
		return rec, fmt.Errorf("column subdomains: %q is neither yes nor no", row[7])
	}
	if rec.Domain.FallbackRoute, err = nexthop.Parse(row[8]); err != nil {
		return rec, fmt.Errorf("column fallback_route: %w", err)
	}
	if rec.Domain.BackupMX, known = textfile.ParseBool(row[9]); !known {
		return rec, fmt.Errorf("column backup_mx: %q is neither yes nor no", row[9])
	}
	if row[4] != "" {
		rec.Domain.Addresses = splitList(row[4])
	}
	for i, item := range splitList(row[12]) {
		if ok, err := rec.Domain.parseAddressRoute(item); !ok || err != nil { // the item is not quoted, because it may contain a password
			return rec, fmt.Errorf("column address_routes: item %d: %w", i+1, cmp.Or(err, fmt.Errorf("write it as NAME@%s=ROUTE", rec.Domain.Name)))
		}
	}
	if fields&fieldDelayAfter != 0 {
		rec.Lifetimes.DelayAfter = &row[5]
	}
	if fields&fieldMaxAge != 0 {
		rec.Lifetimes.MaxAge = &row[6]
	}
	return rec, nil
}
