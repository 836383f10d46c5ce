package directory

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// DomainRecord is a domain as a file tells of it.
type DomainRecord struct {
	Domain Domain
	Place
	Others map[string]string // what the file says in other columns, or in the object "filter"
	Ages   AgesText
	fields Fields // of domainColumns
}

// AgesText is what a file says of how long a domain's mail waits, which is no business of this package; nil: nothing.
type AgesText struct {
	DelayAfter *string `json:"delay_after,omitempty"`
	MaxAge     *string `json:"max_age,omitempty"`
}

// whole is for a row that leaves out what is empty: an age that it does not name is none.
func (a AgesText) whole() AgesText {
	return AgesText{DelayAfter: cmp.Or(a.DelayAfter, new("")), MaxAge: cmp.Or(a.MaxAge, new(""))}
}

// Others are columns that another package knows.
type Others struct {
	Names []string
	Check func(map[string]string) error
	Warn  textfile.Warn // receives notices about unknown columns
}

func (o *Others) check(set map[string]string) error {
	if len(set) == 0 || o.Check == nil {
		return nil
	}
	return o.Check(set)
}

// domainColumns are the names of the columns, and of the fields in JSON.
func domainColumns() []string {
	return []string{"domain", "account", "route", "kind", "addresses", "delay_after", "max_age"}
}

// Those columns as Fields.
const (
	toldAccount Fields = 2 << iota
	toldRoute
	toldKind
	toldAddresses
	toldDelayAfter
	toldMaxAge
)

func (f Fields) when(is bool) Fields {
	if is {
		return f
	}
	return 0
}

// onto takes from old what a file has not told of a domain; nil: it is new.
func onto(d Domain, told Fields, old *Domain) Domain {
	if old == nil {
		old = &Domain{Login: d.Login, Route: d.Route}
	}
	if told&toldAccount == 0 {
		d.Login = old.Login
	}
	if told&toldRoute == 0 {
		d.Route = old.Route
	}
	if told&toldKind == 0 {
		d.Kind = old.Kind
	}
	if told&toldAddresses == 0 && d.Kind == KindBox {
		d.Addresses = old.Addresses
	}
	return d
}

// ReadDomains reads domains from a file, in the manner of ReadRecords.
func ReadDomains(r io.Reader, name string, format Format, others Others) iter.Seq2[DomainRecord, error] {
	check := func(rec DomainRecord, err error) (DomainRecord, error) {
		if err == nil {
			err = others.check(rec.Others)
		}
		return rec, err
	}
	schema := textfile.Schema{Names: append(domainColumns(), others.Names...), Similar: map[string]string{
		"login": "account", "customer": "account", "owner": "account", "transport": "route", "type": "kind",
	}}
	form := table[DomainRecord]{schema, others.Warn, func(at []int, fields Fields) func([]string) (DomainRecord, error) {
		parse := domainParser(at, fields, others.Names)
		return func(cells []string) (DomainRecord, error) { return check(parse(cells)) }
	}}
	return readFile(r, name, format, form, func(line []byte) (DomainRecord, error) { return check(parseDomainJSON(line)) })
}

// Onto is the domain as it is after the record: what the file has no column for stays as
// it is in old; nil: there is none, and the file must say whose it is.
func (r *DomainRecord) Onto(old *Domain) (Domain, error) {
	d := onto(r.Domain, r.fields, old)
	if d.Login == "" {
		return d, fmt.Errorf("domain %s is new; specify its owner in the account column", d.Name)
	}
	return CheckDomain(d)
}

func domainParser(at []int, fields Fields, others []string) func([]string) (DomainRecord, error) {
	own := len(domainColumns())
	return func(cells []string) (DomainRecord, error) {
		var text domainText
		said := map[string]string{}
		for i, c := range at {
			switch {
			case c >= own:
				said[others[c-own]] = cells[i]
			case c >= 0:
				text[c] = cells[i]
			}
		}
		rec, err := newDomainRecord(text, fields)
		rec.Others = said
		return rec, err
	}
}

func parseDomainJSON(line []byte) (DomainRecord, error) {
	var j domainJSON
	if err := strictJSON(line, &j); err != nil {
		return DomainRecord{}, err
	}
	d, told := j.domain()
	text := domainText{string(j.Name), string(j.Login), d.Route.String(), string(d.Kind), strings.Join(d.Addresses, " ")}
	fields := fieldsGiven(line, domainColumns())&(toldAccount|toldRoute) | told
	if j.Created != nil && j.Changed != nil { // a whole row of "bsmtpd domain list -o json", as in recordJSON
		fields |= toldAccount | toldRoute
		j.AgesText = j.AgesText.whole()
	}
	rec, err := newDomainRecord(text, fields)
	rec.Others, rec.Ages = j.Filter, j.AgesText
	return rec, err
}

// domainText are the cells of domainColumns.
type domainText [7]string

func newDomainRecord(text domainText, fields Fields) (rec DomainRecord, err error) {
	rec = DomainRecord{Domain: Domain{Name: mail.Domain(text[0])}, fields: fields}
	if rec.Domain.Name, err = mail.ParseDomain(idn.ToASCII(text[0])); err != nil {
		return rec, err
	}
	if fields&toldAccount != 0 {
		if text[1] == "" {
			return rec, errors.New("the account column is empty; to stop accepting mail for a domain, run: bsmtpd domain remove")
		}
		if rec.Domain.Login, err = mail.ParseLogin(text[1]); err != nil {
			return rec, fmt.Errorf("column account: %w", err)
		}
	}
	if rec.Domain.Route, err = ParseRoute(text[2]); err != nil {
		return rec, fmt.Errorf("column route: %w", err)
	}
	if rec.Domain.Kind, err = ParseKind(text[3]); err != nil {
		return rec, fmt.Errorf("column kind: %w", err)
	}
	if text[4] != "" {
		rec.Domain.Addresses = words(text[4])
	}
	if fields&toldDelayAfter != 0 {
		rec.Ages.DelayAfter = &text[5]
	}
	if fields&toldMaxAge != 0 {
		rec.Ages.MaxAge = &text[6]
	}
	return rec, nil
}
