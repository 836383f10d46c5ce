package directory

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// Record is an account with its domains, one record of a file. The domains' Login
// is the account's.
type Record struct {
	Account Account
	Domains []Domain
	Place

	// Fields are the columns that the file has. Onto keeps the others as they are.
	Fields Fields

	// What the file says of the filter, for the account and for its domains by name; no
	// business of this package.
	Filter  map[string]string
	Filters map[mail.Domain]map[string]string
	Ages    map[mail.Domain]AgesText

	told   []Fields // of Domains: what the file says of each, by domainColumns
	closed bool     // inactive, for a reason that the file does not tell
}

// checkFilters finds what is wrong with what the file says of the filter.
func (r *Record) checkFilters(others *Others) error {
	if err := others.check(r.Filter); err != nil {
		return err
	}
	for _, d := range r.Domains {
		if err := others.check(r.Filters[d.Name]); err != nil {
			return fmt.Errorf("domain %s: %w", d.Name, err)
		}
	}
	return nil
}

// Fields is a set of columns, by their place in columns.
type Fields uint32

// AllFields are those of a file that tells everything, as an exported one does.
func AllFields() Fields { return 1<<len(columns()) - 1 }

// Whole reports whether nothing of an account that is there already stays.
func (r *Record) Whole() bool { return r.Fields == AllFields() && !r.closed }

// closedReason is why an account is inactive of which a file says no more than that.
const closedReason = "closed"

// add puts a domain into the record; told is what the file says of it.
func (r *Record) add(d Domain, told Fields) {
	r.Domains = append(r.Domains, d)
	r.told = append(r.told, told)
}

// Onto is the account as it is after the record: what the file has no column for
// stays as it is in old; nil: there is none.
func (r *Record) Onto(old *Account) Account {
	a := r.Account
	if old == nil {
		return a
	}
	for i, c := range columns() {
		if r.Fields&(1<<i) == 0 {
			c.keep(&a, old)
		}
	}
	if r.closed && old.Inactive != "" {
		a.Inactive = old.Inactive
	}
	return a
}

// DomainOnto is Onto for one of the record's domains. A file with all columns tells of
// routes by leaving them out, too; but not of kinds, for it may be older than they are.
func (r *Record) DomainOnto(i int, old *Domain) Domain {
	d := r.Domains[i]
	if i >= len(r.told) {
		return d
	}
	told := r.told[i] | toldAccount
	if r.Fields == AllFields() {
		told |= toldRoute
	}
	return onto(d, told, old)
}

// Difference is a column that has another value.
type Difference struct{ Name, Old, New string }

// Differences tells what is another in b than in a, as files write it; nil for a: all
// that b has.
func Differences(a, b *Account) (out []Difference) {
	if a == nil {
		a = &Account{Login: b.Login, Plan: PlanFree, Locale: LocaleEN}
	}
	for _, c := range columns() {
		if was, is := c.get(&Record{Account: *a}), c.get(&Record{Account: *b}); was != is {
			out = append(out, Difference{c.name, was, is})
		}
	}
	return out
}

// canonical checks a record as a whole.
func canonical(rec Record) (Record, error) {
	rec.Account.Contact = mail.Address(idn.AddressToASCII(string(rec.Account.Contact)))
	a, err := CheckAccount(rec.Account)
	if err != nil {
		return rec, err
	}
	rec.Account = a
	if len(rec.Domains) > MaxDomains {
		return rec, fmt.Errorf("account %s: too many domains: %d (limit %d)", a.Login, len(rec.Domains), MaxDomains)
	}
	for i, d := range rec.Domains {
		d.Login, d.Name = a.Login, mail.Domain(idn.ToASCII(string(d.Name)))
		if rec.Domains[i], err = CheckDomain(d); err != nil {
			return rec, err
		}
	}
	return rec, nil
}

// reasonMark stands before a reason that would be read as something else.
const reasonMark = "inactive: "

// reasonText writes why an account is inactive so that setInactive reads it back.
func reasonText(reason string) string {
	if _, known := textfile.YesOrNo(reason); reason != "" && (known || isState(reason) || isNothing(reason) || strings.HasPrefix(reason, reasonMark)) {
		return reasonMark + reason
	}
	return reason
}

// isState reports the words of a column that says what the account is, not why.
func isState(s string) bool {
	return slices.Contains([]string{"active", "actief", "inactive", "inactief"}, strings.ToLower(s))
}

// isNothing reports what people write where they have nothing to say, and a customer whose mail was
// refused for it would get a strange reason.
func isNothing(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }) ||
		slices.Contains([]string{"none", "null", "nil", "nan", "n/a", "na", "nvt", "n.v.t.", "geen"}, strings.ToLower(s))
}

// setInactive reads yes, no or a reason.
func setInactive(r *Record, s string) error {
	if reason, marked := strings.CutPrefix(s, reasonMark); marked {
		r.Account.Inactive = reason
		return nil
	}
	yes, known := textfile.YesOrNo(s)
	if isState(s) {
		yes, known = strings.HasPrefix(strings.ToLower(s), "in"), true
	}
	switch {
	case !known && isNothing(s):
		return fmt.Errorf("%q is ambiguous; write yes, no, or the reason why the account is inactive", s)
	case !known:
		r.Account.Inactive = s
	case yes:
		r.Account.Inactive, r.closed = closedReason, true
	}
	return nil
}
