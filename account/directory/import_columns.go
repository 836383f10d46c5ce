package directory

import (
	"cmp"
	"fmt"
	"iter"
	"reflect"
	"slices"
	"strings"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail/nexthop"
)

// columns declares the fields of an account or user mailbox, in export order. Names and order must never change.
// The API converts each column to the field of wire.Account and wire.AccountPatch that has the same JSON name.
func (r *Record) columns() columns {
	a := &r.Account
	return columns{
		{name: "login", class: basic, field: &a.Login, set: r.setLogin},
		{name: "addresses", class: basic, field: &a.Addresses, set: r.setAddresses},
		{name: "plan", class: basic, field: &a.Plan},
		{name: "quota", class: basic, field: (*quotaJSON)(&a.Quota), set: r.setQuota},
		{name: "contact", class: basic, field: &a.Contact},
		{name: "locale", class: basic, field: &a.Locale},
		{name: "access", class: basic, field: &a.Access},
		{name: "inactive", class: basic, field: &a.Inactive, get: r.getInactive, set: r.setInactive,
			encode: r.encodeInactive, decode: r.decodeInactive},
		{name: "route", class: basic, field: &a.Route},
		{name: "aliases", class: basic, field: &a.Aliases},
		{name: "filtered", class: basic, field: &a.Filtered, decode: r.decodeFiltered},
		{name: "domains", class: basic, field: &r.Domains, get: r.getDomains, set: r.setDomains, decode: r.decodeDomains},
		{name: "fallback_route", field: &a.FallbackRoute},
		{name: "relay_networks", field: &a.RelayNetworks, set: r.setRelayNetworks, decode: r.decodeRelayNetworks},
		{name: "radius_names", field: &a.RADIUSNames, get: r.getRADIUSNames, set: r.setRADIUSNames},
		{name: "send_as", field: &a.SendAs},
		{name: "login_address", field: &a.NoLoginAddress, get: r.getLoginAddress, set: r.setLoginAddress,
			encode: r.encodeLoginAddress, decode: r.decodeLoginAddress},
		{name: "allowance", field: &a.Allowance, get: r.getAllowance, set: r.setAllowance},
		{name: "owner", field: &a.Owner},
		{name: "mail_addresses", field: &a.MailAddresses},
		{name: "when_full", class: appended, field: &a.WhenFull},
		{name: "outage_notice", class: appended, field: &a.OutageNotice},
		{name: "name", class: trailing, field: &a.Name},
		{name: "reference", class: trailing, field: &a.Reference},
		{name: "note", class: trailing, field: &a.Note},
		{name: "route_password", class: writeOnly, field: &r.Passwords.Route},
		{name: "fallback_route_password", class: writeOnly, field: &r.Passwords.Fallback},
		{name: "password_hash", class: onRequest, field: &r.PasswordHash},
		{name: "relay", class: writeOnly, field: &r.Relay},
		{name: "suspended", class: writeOnly, field: &r.Suspended},
	}
}

// columns declares the fields of a domain, like Record.columns. The state machine uses it in HasSameSettings.
func (r *DomainRecord) columns() columns {
	d := &r.Domain
	return columns{
		{name: "domain", class: basic, field: &d.Name},
		{name: "account", field: &d.Login},
		{name: "route", class: basic, field: &d.Route},
		{name: "kind", field: &d.Kind, set: r.setKind, rank: 2},
		{name: "addresses", field: &d.Addresses, rank: 2},
		{name: "delay_after", field: &r.Lifetimes.DelayAfter},
		{name: "max_age", field: &r.Lifetimes.MaxAge},
		{name: "subdomains", field: &d.Subdomains, mark: "+subdomains", rank: 1},
		{name: "fallback_route", field: &d.FallbackRoute},
		{name: "backup_mx", field: &d.BackupMX, mark: "+backup-mx", rank: 1},
		{name: "route_password", class: writeOnly, field: &r.Passwords.Route},
		{name: "fallback_route_password", class: writeOnly, field: &r.Passwords.Fallback},
		{name: "address_routes", field: &d.AddressRoutes, get: r.getAddressRoutes, set: r.setAddressRoutes, decode: r.decodeAddressRoutes},
	}
}

// column declares one field of a record. Parsing, export, merging and comparison are derived from it.
type column struct {
	name  string // in the CSV header, and the JSON key
	class columnClass
	field any    // a pointer into the record
	mark  string // for a domain's Boolean, the suffix that sets it in the domains column of an account
	rank  int    // differences are listed by rank, and then in table order

	// These replace the CSV and JSON syntax of the field's type. encode returns nil to omit the key.
	get    func() string
	set    func(cell string) error
	encode func() any
	decode func(value []byte) error
}

// columnClass determines when a column is exported.
type columnClass int

const (
	optional  columnClass = iota // omitted from JSON if empty, so that older builds can read the record
	basic                        // always exported; see Record.IsComplete
	appended                     // like optional, but after RecordWriter.LastColumns in a CSV file
	trailing                     // like optional, but last in a CSV file, so that the released columns keep their positions
	onRequest                    // see RecordWriter.Passwords
	writeOnly                    // never exported
)

func (c *column) value() reflect.Value { return reflect.ValueOf(c.field).Elem() }

// text returns the field as a CSV cell. List items are separated by spaces.
func (c *column) text() string {
	if c.get != nil {
		return c.get()
	}
	if field, ok := c.field.(**string); ok {
		return *cmp.Or(*field, new(""))
	}
	if c.value().Kind() != reflect.Slice {
		return fmt.Sprint(c.value())
	}
	var items []string
	for _, item := range c.value().Seq2() {
		items = append(items, fmt.Sprint(item))
	}
	return strings.Join(items, " ")
}

// parse sets the field from a CSV cell. Any type not named here must be a string or a list of strings, or have c.set.
func (c *column) parse(cell string) (err error) {
	if c.set != nil {
		return c.set(cell)
	}
	switch field := c.field.(type) {
	case *bool:
		*field, err = parseYesNo(cell)
	case **bool:
		*field = new(bool)
		**field, err = parseYesNo(cell)
	case *nexthop.Route:
		*field, err = nexthop.Parse(cell)
	case **string:
		*field = new(cell)
	default:
		v := c.value()
		if v.Kind() == reflect.String {
			v.SetString(cell)
			break
		}
		for _, item := range splitList(cell) {
			v.Set(reflect.Append(v, reflect.ValueOf(item).Convert(v.Type().Elem())))
		}
	}
	return err
}

func parseYesNo(s string) (bool, error) {
	yes, known := textfile.ParseBool(s)
	if !known {
		return false, fmt.Errorf("%q is neither yes nor no", s)
	}
	return yes, nil
}

// Field is one column of a Record, for conversion to and from other types.
type Field struct {
	Name  string
	Value reflect.Value // settable
	Basic bool          // a request that replaces the account clears the field if it omits it
}

// Fields iterates over the record's columns.
func (r *Record) Fields() iter.Seq[Field] {
	return func(yield func(Field) bool) {
		for _, c := range r.columns() {
			if !yield(Field{c.name, c.value(), c.class == basic}) {
				return
			}
		}
	}
}

// columns is the table of one record. The first column identifies the record.
type columns []column

// names returns the names of the columns in the given classes, or all names if there are no arguments.
func (cs columns) names(classes ...columnClass) (names []string) {
	for _, c := range cs {
		if len(classes) == 0 || slices.Contains(classes, c.class) {
			names = append(names, c.name)
		}
	}
	return names
}

// find returns the column with a name, or nil.
func (cs columns) find(name string) *column {
	for i := range cs {
		if cs[i].name == name {
			return &cs[i]
		}
	}
	return nil
}

// storedColumn is a column whose field is in the stored struct. Merging and comparing need no table of columns then, which
// would be built several times for each record of a file.
type storedColumn struct {
	name  string
	index int // of the field
}

type storedColumns []storedColumn

var accountColumns, domainColumns = findStoredColumns()

func findStoredColumns() (account, domain storedColumns) {
	find := func(cs columns, stored any) (found storedColumns) {
		for field, value := range reflect.ValueOf(stored).Elem().Fields() {
			if i := slices.IndexFunc(cs, func(c column) bool { return c.value().UnsafeAddr() == value.UnsafeAddr() }); i >= 0 {
				found = append(found, storedColumn{cs[i].name, field.Index[0]})
			}
		}
		return found
	}
	var a Record
	var d DomainRecord
	return find(a.columns(), &a.Account), find(d.columns(), &d.Domain)
}

// inherit copies the fields that are not present in a file from one struct to another. Both are pointers.
func (cs storedColumns) inherit(to, from any, present []string) {
	dst, src := reflect.ValueOf(to).Elem(), reflect.ValueOf(from).Elem()
	for _, c := range cs {
		if !slices.Contains(present, c.name) {
			dst.Field(c.index).Set(src.Field(c.index))
		}
	}
}

// Difference is a column whose value differs between two records.
type Difference struct{ Name, Old, New string }

// differences returns the changes from old as text, and then how the passwords of routes change, without revealing them.
func (cs columns) differences(old columns) (out []Difference) {
	var passwords []Difference
	for i := 1; i < len(cs); i++ {
		if reflect.DeepEqual(old[i].field, cs[i].field) { // much cheaper than formatting both
			continue
		}
		d := Difference{cs[i].name, old[i].text(), cs[i].text()}
		if d.Old != d.New {
			out = append(out, d)
		}
		if route, ok := cs[i].field.(*nexthop.Route); ok {
			former := *old[i].field.(*nexthop.Route)
			if change := PasswordChange(former, *route); change != "" {
				passwords = append(passwords, Difference{d.Name + "_password", PasswordChange(nexthop.Route{}, former), change})
			}
		}
	}
	slices.SortStableFunc(out, func(a, b Difference) int { return cs.find(a.Name).rank - cs.find(b.Name).rank })
	return append(out, passwords...)
}

func (a *Account) columns() columns { return (&Record{Account: *a}).columns() }
func (d *Domain) columns() columns  { return (&DomainRecord{Domain: *d}).columns() }

// Differences returns the columns that differ between old and a. If old is nil, a is compared with a default account.
func Differences(old, a *Account) []Difference {
	return a.columns().differences(cmp.Or(old, &Account{Plan: PlanFree, Locale: LocaleEN}).columns())
}

// DomainDifferences is like Differences, for a domain.
func DomainDifferences(old, d *Domain) []Difference {
	return d.columns().differences(cmp.Or(old, &Domain{}).columns())
}

// HasSameSettings reports whether two canonical domains are equal in every column but the name, including passwords.
func (d *Domain) HasSameSettings(o *Domain) bool {
	settings := *o
	domainColumns.inherit(&settings, d, []string{"domain"})
	return reflect.DeepEqual(&settings, o)
}

// DomainColumns returns the columns of a domain export, and the cell of each for a field that is not set.
func DomainColumns() (names []string, unset map[string]string) {
	cs := new(Domain).columns()
	unset = map[string]string{}
	for _, c := range cs {
		unset[c.name] = c.text()
	}
	return cs.names(basic, optional), unset
}
