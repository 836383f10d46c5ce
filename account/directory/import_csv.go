package directory

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// splitList splits s at commas, semicolons and white space, including the no-break spaces in text copied from a web
// page.
func splitList(s string) []string { return strings.FieldsFunc(s, isListSeparator) }

func isListSeparator(r rune) bool { return unicode.IsSpace(r) || r == ',' || r == ';' }

// setLogin sets the login, but rejects the label of a spreadsheet's totals row. Lowercase labels are accepted,
// because exported logins are in lower case.
func (r *Record) setLogin(s string) error {
	if totalLabels := []string{"total", "totals", "totaal", "subtotal", "subtotaal", "sum", "som", "gesamt", "summe"}; s != strings.ToLower(s) && slices.Contains(totalLabels, strings.ToLower(s)) {
		return fmt.Errorf("%q looks like a totals row; remove the line, or write the login in lower case", s)
	}
	r.Account.Login = mail.Login(s)
	return nil
}

func (r *Record) setAddresses(s string) error {
	for _, item := range splitList(s) {
		a, err := netip.ParseAddr(item)
		if err != nil {
			return fmt.Errorf("%q is not an IP address", item)
		}
		r.Account.Addresses = append(r.Account.Addresses, a)
	}
	return nil
}

func (r *Record) setQuota(s string) error {
	if s == "" {
		return nil
	}
	n, err := mail.ParseQuota(s)
	r.Account.Quota = int64(n)
	return err
}

func (r *Record) setRelayNetworks(s string) (err error) {
	r.Account.RelayNetworks, err = ParseRelayNetworks(splitList(s))
	return err
}

func (r *Record) getRADIUSNames() string { return formatRADIUSNames(r.Account.RADIUSNames) }

func (r *Record) setRADIUSNames(s string) (err error) {
	r.Account.RADIUSNames, err = ParseRADIUSNames(s)
	return err
}

// getDomains formats the domains column. Each domain is "NAME[+MARK...][=ROUTE][|FALLBACK][(KIND[:ADDRESS...])]",
// followed by its address routes.
func (r *Record) getDomains() string {
	var list []string
	for _, rec := range r.Domains {
		d := &rec.Domain
		s := string(d.Name)
		for _, c := range rec.columns() {
			if c.mark != "" && c.value().Bool() {
				s += c.mark
			}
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
func (r *Record) setDomains(s string) error {
	err := r.parseDomains(s)
	if err != nil && embeddedPassword.MatchString(s) {
		return fmt.Errorf("item %d is invalid; write DOMAIN=ROUTE as in an export, and set a route's password with a domain import", len(r.Domains)+1)
	}
	return err
}

func (r *Record) parseDomains(s string) error {
	for _, item := range splitList(s) {
		if last := len(r.Domains) - 1; last >= 0 { // address routes follow their domain
			if ok, err := r.Domains[last].Domain.parseAddressRoute(item); err != nil {
				return err
			} else if ok {
				r.Domains[last].specify("address_routes")
				continue
			}
		}
		if len(r.Domains) == MaxDomains {
			return errTooManyDomains
		}
		d, err := parseDomainItem(item)
		if err != nil {
			return err
		}
		r.Domains = append(r.Domains, d)
	}
	return nil
}

// parseDomainItem parses one domain in the format of getDomains.
func parseDomainItem(item string) (rec DomainRecord, err error) {
	cs := rec.columns()
	item, kindSpec, hasKind := strings.Cut(item, "(")
	for _, part := range []struct{ separator, column string }{{"|", "fallback_route"}, {"=", "route"}} {
		if before, route, found := strings.Cut(item, part.separator); found {
			item = before
			err = cmp.Or(cs.find(part.column).parse(route), err)
			rec.specify(part.column)
		}
	}
	name := strings.ToLower(item)
	for range strings.Count(name, "+") { // the marks may have any order
		for _, c := range cs {
			if c.mark != "" && strings.HasSuffix(name, c.mark) {
				name = strings.TrimSuffix(name, c.mark)
				c.value().SetBool(true)
				rec.specify(c.name)
			}
		}
	}
	rec.Domain.Name = mail.Domain(name)
	kindSpec, closed := strings.CutSuffix(kindSpec, ")")
	switch {
	case err != nil:
		return rec, fmt.Errorf("domain %s: %w", name, err)
	case strings.Contains(name, "@"):
		return rec, fmt.Errorf("%q is an address, not a domain", name)
	case hasKind && !closed:
		return rec, fmt.Errorf("domain %s: write its kind and addresses without spaces or commas, for example (mailbox:info:sales)", name)
	case hasKind:
		parts := strings.Split(kindSpec, ":")
		rec.Domain.Kind = importedKind(parts[0])
		rec.Domain.Addresses = parts[1:]
		rec.specify("kind", "addresses")
	}
	return rec, nil
}

// csvRow is one row of a CSV file.
type csvRow struct {
	names  []string // the column of each cell
	cells  []string
	filter map[string]string // the cells of the ExtraColumns
}

// parseRow sets the fields that a row has cells for.
func (cs columns) parseRow(row csvRow) error {
	for i, name := range row.names {
		if c := cs.find(name); c != nil {
			if err := c.parse(row.cells[i]); err != nil {
				return fmt.Errorf("column %s: %w", name, err)
			}
		}
	}
	return nil
}

// csvLayout describes the CSV form of a record type.
type csvLayout[T any] struct {
	names   []string
	similar map[string]string // see textfile.Schema
	extra   ExtraColumns
	parse   func(csvRow) (T, error)
}

// readCSV reads the records of a CSV file.
func readCSV[T any](r io.Reader, name string, layout csvLayout[T]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var zero T
		schema := textfile.Schema{Names: slices.Concat(layout.names, layout.extra.Names), Similar: layout.similar,
			Exact: []string{"name", "note", "reference", "relay"}}
		rows, err := textfile.NewReader(r, MaxRecordBytes, textfile.MatchColumns(schema.Names[:1]))
		if errors.Is(err, io.EOF) {
			return
		}
		var indexes []int
		if err == nil {
			indexes, err = rows.Match(schema, layout.extra.Warn)
		}
		if err != nil {
			yield(zero, toLineError(name, err))
			return
		}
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
			row := csvRow{names: make([]string, 0, len(cells)), cells: make([]string, 0, len(cells)), filter: map[string]string{}}
			for i, index := range indexes {
				switch {
				case index >= len(layout.names):
					row.filter[schema.Names[index]] = cells[i]
				case index >= 0:
					row.names = append(row.names, schema.Names[index])
					row.cells = append(row.cells, cells[i])
				}
			}
			rec, err := layout.parse(row)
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

func parseAccountRow(row csvRow) (Record, error) {
	rec := Record{Filter: row.filter}
	rec.specify(row.names...)
	if err := rec.columns().parseRow(row); err != nil {
		return Record{}, err
	}
	// In an export, a domain lacks a mark or fallback only if it has none. The columns show which build wrote the file.
	if rec.specifies(basicColumns...) && rec.specifies("fallback_route", "relay_networks") {
		for i := range rec.Domains {
			rec.Domains[i].specify("subdomains", "fallback_route")
			if rec.specifies("radius_names") {
				rec.Domains[i].specify("backup_mx")
			}
		}
	}
	return canonicalize(rec)
}
