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
	Position

	// Fields are the columns that the file has. Onto keeps the others as they are.
	Fields Fields

	// What the file says of the filter, for the account and for its domains by name; no
	// business of this package.
	Filter        map[string]string
	DomainFilters map[mail.Domain]map[string]string
	Lifetimes     map[mail.Domain]RawLifetimes

	domainFields     []Fields // of Domains: what the file says of each, by domainColumns
	inactiveNoReason bool     // inactive, for a reason that the file does not tell
}

// checkFilters finds what is wrong with what the file says of the filter.
func (r *Record) checkFilters(extra *ExtraColumns) error {
	if err := extra.check(r.Filter); err != nil {
		return err
	}
	for _, d := range r.Domains {
		if err := extra.check(r.DomainFilters[d.Name]); err != nil {
			return fmt.Errorf("domain %s: %w", d.Name, err)
		}
	}
	return nil
}

// Fields is a set of columns, by their place in columns.
type Fields uint32

// AllFields are those of a file that tells everything, as an exported one does.
func AllFields() Fields { return 1<<len(columns()) - 1 }

// IsComplete reports whether nothing of an account that is there already stays.
func (r *Record) IsComplete() bool { return r.Fields == AllFields() && !r.inactiveNoReason }

// defaultInactiveReason is why an account is inactive of which a file says no more than that.
const defaultInactiveReason = "closed"

// addDomain puts a domain into the record; told is what the file says of it.
func (r *Record) addDomain(d Domain, present Fields) {
	r.Domains = append(r.Domains, d)
	r.domainFields = append(r.domainFields, present)
}

// Merge is the account as it is after the record: what the file has no column for
// stays as it is in old; nil: there is none.
func (r *Record) Merge(old *Account) Account {
	a := r.Account
	if old == nil {
		return a
	}
	for i, c := range columns() {
		if r.Fields&(1<<i) == 0 {
			c.inherit(&a, old)
		}
	}
	if r.inactiveNoReason && old.Inactive != "" {
		a.Inactive = old.Inactive
	}
	return a
}

// MergeDomain is Onto for one of the record's domains. A file with all columns tells of
// routes by leaving them out, too; but not of kinds, for it may be older than they are.
func (r *Record) MergeDomain(i int, old *Domain) Domain {
	d := r.Domains[i]
	if i >= len(r.domainFields) {
		return d
	}
	present := r.domainFields[i] | fieldAccount
	if r.Fields == AllFields() {
		present |= fieldRoute
	}
	return mergeDomain(d, present, old)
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
		if before, after := c.get(&Record{Account: *a}), c.get(&Record{Account: *b}); before != after {
			out = append(out, Difference{c.name, before, after})
		}
	}
	return out
}

// canonicalize checks a record as a whole.
func canonicalize(rec Record) (Record, error) {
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

// reasonPrefix stands before a reason that would be read as something else.
const reasonPrefix = "inactive: "

// formatReason writes why an account is inactive so that setInactive reads it back.
func formatReason(reason string) string {
	if _, known := textfile.ParseBool(reason); reason != "" && (known || isStatusKeyword(reason) || isPlaceholder(reason) || strings.HasPrefix(reason, reasonPrefix)) {
		return reasonPrefix + reason
	}
	return reason
}

// isStatusKeyword reports the words of a column that says what the account is, not why.
func isStatusKeyword(s string) bool {
	return slices.Contains([]string{"active", "actief", "inactive", "inactief"}, strings.ToLower(s))
}

// isPlaceholder reports what people write where they have nothing to say, and a customer whose mail was
// refused for it would get a strange reason.
func isPlaceholder(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }) ||
		slices.Contains([]string{"none", "null", "nil", "nan", "n/a", "na", "nvt", "n.v.t.", "geen"}, strings.ToLower(s))
}

// setInactive reads yes, no or a reason.
func setInactive(r *Record, s string) error {
	if reason, marked := strings.CutPrefix(s, reasonPrefix); marked {
		r.Account.Inactive = reason
		return nil
	}
	yes, known := textfile.ParseBool(s)
	if isStatusKeyword(s) {
		yes, known = strings.HasPrefix(strings.ToLower(s), "in"), true
	}
	switch {
	case !known && isPlaceholder(s):
		return fmt.Errorf("%q is ambiguous; write yes, no, or the reason why the account is inactive", s)
	case !known:
		r.Account.Inactive = s
	case yes:
		r.Account.Inactive, r.inactiveNoReason = defaultInactiveReason, true
	}
	return nil
}
