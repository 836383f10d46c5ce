package directory

import (
	"errors"
	"fmt"
	"io"
	"iter"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// column describes one column of the account CSV format. List items are separated by spaces. A domain with its own
// route is written "domain=route". A domain that is not pushed is followed by its kind and addresses, as in
// "domain(mailbox:info:sales)". See also cutDomainRouting.
type column struct {
	name    string
	get     func(*Record) string
	set     func(*Record, string) error
	inherit func(dst, old *Account) // copies the stored value if the file lacks the column
}

// columns returns the CSV columns in export order. Their names must never change.
func columns() []column {
	return []column{
		{"login", func(r *Record) string { return string(r.Account.Login) },
			setLogin, func(_, _ *Account) {}},
		{"addresses", getAddresses, setAddresses, func(dst, old *Account) { dst.Addresses = old.Addresses }},
		{"plan", func(r *Record) string { return string(r.Account.Plan) },
			func(r *Record, s string) error { r.Account.Plan = normalizeEnum(Plan(s)); return nil }, func(dst, old *Account) { dst.Plan = old.Plan }},
		{"quota", func(r *Record) string { return strconv.FormatInt(r.Account.Quota, 10) }, setQuota, func(dst, old *Account) { dst.Quota = old.Quota }},
		{"contact", func(r *Record) string { return string(r.Account.Contact) },
			func(r *Record, s string) error { r.Account.Contact = mail.Address(s); return nil }, func(dst, old *Account) { dst.Contact = old.Contact }},
		{"locale", func(r *Record) string { return string(r.Account.Locale) },
			func(r *Record, s string) error { r.Account.Locale = normalizeEnum(Locale(s)); return nil }, func(dst, old *Account) { dst.Locale = old.Locale }},
		{"access", func(r *Record) string { return string(r.Account.Access) },
			func(r *Record, s string) error { r.Account.Access = normalizeEnum(Access(s)); return nil }, func(dst, old *Account) { dst.Access = old.Access }},
		{"inactive", func(r *Record) string { return formatReason(r.Account.Inactive) }, setInactive, func(dst, old *Account) { dst.Inactive = old.Inactive }},
		{"route", func(r *Record) string { return r.Account.Route.String() }, setRoute, func(dst, old *Account) { dst.Route = old.Route }},
		{"aliases", func(r *Record) string { return strings.Join(r.Account.Aliases, " ") },
			func(r *Record, s string) error { r.Account.Aliases = splitList(s); return nil }, func(dst, old *Account) { dst.Aliases = old.Aliases }},
		{"filtered", func(r *Record) string { return strconv.FormatBool(r.Account.Filtered) }, setFiltered, func(dst, old *Account) { dst.Filtered = old.Filtered }},
		{"domains", getDomains, setDomains, func(_, _ *Account) {}},
	}
}

func columnNames() []string { return namesOf(columns()) }

func namesOf(columns []column) []string {
	var names []string
	for _, c := range columns {
		names = append(names, c.name)
	}
	return names
}

// splitList splits s at commas, semicolons and white space, including the no-break spaces in text copied from a web
// page.
func splitList(s string) []string { return strings.FieldsFunc(s, isListSeparator) }

func isListSeparator(r rune) bool { return unicode.IsSpace(r) || r == ',' || r == ';' }

// setLogin sets the login, but rejects the label of a spreadsheet's totals row. Lowercase labels are accepted,
// because exported logins are in lower case.
func setLogin(r *Record, s string) error {
	if totalLabels := []string{"total", "totals", "totaal", "subtotal", "subtotaal", "sum", "som", "gesamt", "summe"}; s != strings.ToLower(s) && slices.Contains(totalLabels, strings.ToLower(s)) {
		return fmt.Errorf("%q looks like a totals row; remove the line, or write the login in lower case", s)
	}
	r.Account.Login = mail.Login(s)
	return nil
}

func getAddresses(r *Record) string {
	var list []string
	for _, a := range r.Account.Addresses {
		list = append(list, a.String())
	}
	return strings.Join(list, " ")
}

func setAddresses(r *Record, s string) error {
	for _, item := range splitList(s) {
		a, err := netip.ParseAddr(item)
		if err != nil {
			return fmt.Errorf("%q is not an IP address", item)
		}
		r.Account.Addresses = append(r.Account.Addresses, a)
	}
	return nil
}

func setQuota(r *Record, s string) error {
	if s == "" {
		return nil
	}
	n, err := mail.ParseQuota(s)
	r.Account.Quota = int64(n)
	return err
}

func setRoute(r *Record, s string) (err error) {
	r.Account.Route, err = nexthop.Parse(s)
	return err
}

func setFiltered(r *Record, s string) error {
	yes, known := textfile.ParseBool(s)
	if !known {
		return fmt.Errorf("%q is neither yes nor no", s)
	}
	r.Account.Filtered = yes
	return nil
}

func getDomains(r *Record) string {
	var list []string
	for _, d := range r.Domains {
		s := string(d.Name)
		if d.Subdomains {
			s += subdomainsMark
		}
		if d.BackupMX {
			s += backupMXMark
		}
		if d.Route != (nexthop.Route{}) {
			s += "=" + d.Route.String()
		}
		if d.FallbackRoute != (nexthop.Route{}) {
			s += "|" + d.FallbackRoute.String()
		}
		if !d.IsPushed() {
			s += "(" + strings.Join(append([]string{string(d.Kind)}, d.Addresses...), ":") + ")"
		}
		list = append(append(list, s), d.FormatAddressRoutes()...)
	}
	return strings.Join(list, " ")
}

// embeddedPassword matches a list of domains in which a route may contain a password.
var embeddedPassword = regexp.MustCompile(`:([^/]|/[^/]).*@`)

// setDomains parses the domains column. A separator can cut a password in a route into pieces that look harmless, so
// the error quotes nothing if there may be one.
func setDomains(r *Record, s string) error {
	err := parseDomains(r, s)
	if err != nil && embeddedPassword.MatchString(s) {
		return fmt.Errorf("item %d is invalid; write DOMAIN=ROUTE as in an export, and set a route's password with a domain import", len(r.Domains)+1)
	}
	return err
}

func parseDomains(r *Record, s string) error {
	for _, item := range splitList(s) {
		if last := len(r.Domains) - 1; last >= 0 { // address routes follow their domain
			if ok, err := r.Domains[last].parseAddressRoute(item); err != nil {
				return err
			} else if ok {
				r.domainFields[last] |= fieldAddressRoutes
				continue
			}
		}
		if len(r.Domains) == MaxDomains {
			return errTooManyDomains
		}
		item, kindSpec, hasKind := strings.Cut(item, "(")
		name, d, present, err := cutDomainRouting(item)
		if err != nil {
			return err
		}
		if strings.Contains(name, "@") {
			return fmt.Errorf("%q is an address, not a domain", name)
		}
		kindSpec, closed := strings.CutSuffix(kindSpec, ")")
		if hasKind && !closed {
			return fmt.Errorf("domain %s: write its kind and addresses without spaces or commas, for example (mailbox:info:sales)", name)
		}
		parts := strings.Split(kindSpec, ":")
		d.Name, d.Kind, d.Addresses = mail.Domain(name), importedKind(parts[0]), parts[1:]
		r.addDomain(d, present|(fieldKind|fieldAddresses).when(hasKind))
	}
	return nil
}

func csvRow(rec Record) []string {
	var out []string
	for _, c := range columns() {
		text := c.get(&rec)
		if c.name == "quota" { // get returns plain bytes for the API; files need a unit
			text = mail.Size(rec.Account.Quota).Exact()
		}
		out = append(out, text)
	}
	return out
}

// csvLayout describes the CSV form of a record type.
type csvLayout[T any] struct {
	schema textfile.Schema
	warn   textfile.WarnFunc

	// parser returns the function that parses a row. indexes maps cells to schema.Names, and fields is the set of
	// columns present.
	parser func(indexes []int, fields Fields) func(cells []string) (T, error)
}

// readCSV reads the records of a CSV file.
func readCSV[T any](r io.Reader, name string, layout csvLayout[T]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var zero T
		rows, err := textfile.NewReader(r, MaxRecordBytes, textfile.MatchColumns(layout.schema.Names[:1]))
		if errors.Is(err, io.EOF) {
			return
		}
		var indexes []int
		if err == nil {
			indexes, err = rows.Match(layout.schema, layout.warn)
		}
		if err != nil {
			yield(zero, toLineError(name, err))
			return
		}
		var fields Fields
		for _, i := range indexes {
			if i >= 0 {
				fields |= 1 << i
			}
		}
		parse := layout.parser(indexes, fields)
		for {
			line, cells, err := rows.Read()
			if errors.Is(err, io.EOF) {
				return
			}
			if err != nil {
				lineErr := toLineError(name, err)
				if !yield(zero, lineErr) || lineErr.Fatal {
					return
				}
				continue
			}
			rec, err := parse(cells)
			if err != nil {
				err = &LineError{File: name, Line: line, Err: err}
			}
			if !yield(withLine(rec, line), err) {
				return
			}
		}
	}
}

func toLineError(name string, err error) *LineError {
	var fileErr *textfile.Error
	if !errors.As(err, &fileErr) {
		return &LineError{File: name, Err: err, Fatal: true}
	}
	return &LineError{File: name, Line: fileErr.Line, Err: fileErr.Err, Fatal: fileErr.Fatal}
}

// accountSchema returns the schema of an account table. extra names the columns that go into Record.Filter.
func accountSchema(extra []string) textfile.Schema {
	return textfile.Schema{Names: slices.Concat(columnNames(), namesOf(optionalColumns()), namesOf(passwordColumns()), extra), Similar: map[string]string{
		"active": "inactive", "actief": "inactive", "enabled": "inactive", "disabled": "inactive", "status": "inactive",
		"ip": "addresses", "ipaddress": "addresses", "language": "locale", "transport": "route",
	}}
}

// accountParser reads rows with the columns of accountSchema.
func accountParser(indexes []int, fields Fields, extra []string) func([]string) (Record, error) {
	known := slices.Concat(columns(), optionalColumns(), passwordColumns())
	optionalFields := fields >> len(columns()) & allOptional
	return func(cells []string) (Record, error) {
		rec := Record{Fields: fields & AllFields(), optionalFields: optionalFields}
		for i, c := range indexes {
			switch {
			case c < 0:
			case c >= len(known):
				if rec.Filter == nil {
					rec.Filter = map[string]string{}
				}
				rec.Filter[extra[c-len(known)]] = cells[i]
			default:
				if err := known[c].set(&rec, cells[i]); err != nil {
					return Record{}, fmt.Errorf("column %s: %w", known[c].name, err)
				}
			}
		}
		rec.completeDomainRouting()
		return canonicalize(rec)
	}
}
