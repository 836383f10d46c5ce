package directory

import (
	"errors"
	"fmt"
	"io"
	"iter"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// column is one column of the CSV form. Lists stand with spaces between their
// items; a domain with a route of its own is "domain=route", and one that is not pushed has its
// kind and addresses behind that: "domain(box:info:sales)".
type column struct {
	name string
	get  func(*Record) string
	set  func(*Record, string) error
	keep func(to, old *Account) // for what a file does not say
}

// columns are the names that files carry for ever, in the order of writing.
func columns() []column {
	return []column{
		{"login", func(r *Record) string { return string(r.Account.Login) },
			setLogin, func(_, _ *Account) {}},
		{"addresses", getAddresses, setAddresses, func(to, old *Account) { to.Addresses = old.Addresses }},
		{"plan", func(r *Record) string { return string(r.Account.Plan) },
			func(r *Record, s string) error { r.Account.Plan = word(Plan(s)); return nil }, func(to, old *Account) { to.Plan = old.Plan }},
		{"quota", func(r *Record) string { return strconv.FormatInt(r.Account.Quota, 10) }, setQuota, func(to, old *Account) { to.Quota = old.Quota }},
		{"contact", func(r *Record) string { return string(r.Account.Contact) },
			func(r *Record, s string) error { r.Account.Contact = mail.Address(s); return nil }, func(to, old *Account) { to.Contact = old.Contact }},
		{"locale", func(r *Record) string { return string(r.Account.Locale) },
			func(r *Record, s string) error { r.Account.Locale = word(Locale(s)); return nil }, func(to, old *Account) { to.Locale = old.Locale }},
		{"access", func(r *Record) string { return string(r.Account.Access) },
			func(r *Record, s string) error { r.Account.Access = word(Access(s)); return nil }, func(to, old *Account) { to.Access = old.Access }},
		{"inactive", func(r *Record) string { return reasonText(r.Account.Inactive) }, setInactive, func(to, old *Account) { to.Inactive = old.Inactive }},
		{"route", func(r *Record) string { return r.Account.Route.String() }, setRoute, func(to, old *Account) { to.Route = old.Route }},
		{"aliases", func(r *Record) string { return strings.Join(r.Account.Aliases, " ") },
			func(r *Record, s string) error { r.Account.Aliases = words(s); return nil }, func(to, old *Account) { to.Aliases = old.Aliases }},
		{"filtered", func(r *Record) string { return strconv.FormatBool(r.Account.Filtered) }, setFiltered, func(to, old *Account) { to.Filtered = old.Filtered }},
		{"domains", getDomains, setDomains, func(_, _ *Account) {}},
	}
}

func columnNames() []string {
	var names []string
	for _, c := range columns() {
		names = append(names, c.name)
	}
	return names
}

// words splits a list as people write it. Some blanks do not break, and come with what is copied from a page.
func words(s string) []string {
	return strings.FieldsFunc(s, func(r rune) bool { return unicode.IsSpace(r) || r == ',' || r == ';' })
}

// setLogin keeps the sums of a spreadsheet from becoming customers. An export has logins in small letters.
func setLogin(r *Record, s string) error {
	if sums := []string{"total", "totals", "totaal", "subtotal", "subtotaal", "sum", "som", "gesamt", "summe"}; s != strings.ToLower(s) && slices.Contains(sums, strings.ToLower(s)) {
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
	for _, w := range words(s) {
		a, err := netip.ParseAddr(w)
		if err != nil {
			return fmt.Errorf("%q is not an IP address", w)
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
	r.Account.Route, err = ParseRoute(s)
	return err
}

func setFiltered(r *Record, s string) error {
	yes, known := textfile.YesOrNo(s)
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
		if d.Route != (Route{}) {
			s += "=" + d.Route.String()
		}
		if !d.Pushed() {
			s += "(" + strings.Join(append([]string{string(d.Kind)}, d.Addresses...), ":") + ")"
		}
		list = append(list, s)
	}
	return strings.Join(list, " ")
}

func setDomains(r *Record, s string) error {
	for _, w := range words(s) {
		w, box, hasKind := strings.Cut(w, "(")
		name, text, routed := strings.Cut(w, "=")
		route, err := ParseRoute(text)
		if err != nil {
			return fmt.Errorf("domain %s: %w", name, err)
		}
		box, closed := strings.CutSuffix(box, ")")
		if hasKind && !closed {
			return fmt.Errorf("domain %s: write its kind and addresses without spaces or commas, for example (box:info:sales)", name)
		}
		parts := strings.Split(box, ":")
		r.add(Domain{Name: mail.Domain(name), Route: route, Kind: DomainKind(parts[0]), Addresses: parts[1:]},
			toldRoute.when(routed)|(toldKind|toldAddresses).when(hasKind))
	}
	return nil
}

func csvRow(rec Record) []string {
	var out []string
	for _, c := range columns() {
		text := c.get(&rec)
		if c.name == "quota" { // which calls tell in octets
			text = mail.Size(rec.Account.Quota).Exact()
		}
		out = append(out, text)
	}
	return out
}

// table describes the CSV form of a record type.
type table[T any] struct {
	schema textfile.Schema
	warn   textfile.Warn

	// parser returns the function that reads a row. at maps cells to schema.Names, and fields is the set of those present.
	parser func(at []int, fields Fields) func(cells []string) (T, error)
}

// readTable reads the records of a CSV file.
func readTable[T any](r io.Reader, name string, form table[T]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var none T
		rows, err := textfile.NewReader(r, MaxRecordBytes, textfile.With(form.schema.Names[:1]))
		if errors.Is(err, io.EOF) {
			return
		}
		var at []int
		if err == nil {
			at, err = rows.Match(form.schema, form.warn)
		}
		if err != nil {
			yield(none, inFile(name, err))
			return
		}
		var fields Fields
		for _, i := range at {
			if i >= 0 {
				fields |= 1 << i
			}
		}
		parse := form.parser(at, fields)
		for {
			line, cells, err := rows.Read()
			if errors.Is(err, io.EOF) {
				return
			}
			if err != nil {
				bad := inFile(name, err)
				if !yield(none, bad) || bad.Fatal {
					return
				}
				continue
			}
			rec, err := parse(cells)
			if err != nil {
				err = &LineError{File: name, Line: line, Err: err}
			}
			if !yield(placed(rec, line), err) {
				return
			}
		}
	}
}

func inFile(name string, err error) *LineError {
	var at *textfile.Error
	if !errors.As(err, &at) {
		return &LineError{File: name, Err: err, Fatal: true}
	}
	return &LineError{File: name, Line: at.Line, Err: at.Err, Fatal: at.Fatal}
}

// accountSchema lists the columns of a table of accounts; others are those of Record.Filter.
func accountSchema(others []string) textfile.Schema {
	return textfile.Schema{Names: append(columnNames(), others...), Similar: map[string]string{
		"active": "inactive", "actief": "inactive", "enabled": "inactive", "disabled": "inactive", "status": "inactive",
		"ip": "addresses", "ipaddress": "addresses", "language": "locale", "transport": "route",
	}}
}

// accountParser reads rows with the columns of accountSchema.
func accountParser(at []int, fields Fields, others []string) func([]string) (Record, error) {
	known := columns()
	return func(cells []string) (Record, error) {
		rec := Record{Fields: fields & AllFields()}
		for i, c := range at {
			switch {
			case c < 0:
			case c >= len(known):
				if rec.Filter == nil {
					rec.Filter = map[string]string{}
				}
				rec.Filter[others[c-len(known)]] = cells[i]
			default:
				if err := known[c].set(&rec, cells[i]); err != nil {
					return Record{}, fmt.Errorf("column %s: %w", known[c].name, err)
				}
			}
		}
		return canonical(rec)
	}
}
