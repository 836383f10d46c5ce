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

// Record is one entry of an import or export file: an account and its domains, or a user mailbox. Each domain's
// Login is that of the account.
type Record struct {
	Account Account
	Domains []Domain
	Position
	Index int // how many records precede it in the file; for the caller to set

	// Fields is the set of columns present in the file. Merge leaves the others unchanged.
	Fields Fields

	// Filter settings for the account and, by name, for its domains. This package does not interpret them.
	Filter        map[string]string
	DomainFilters map[mail.Domain]map[string]string
	Lifetimes     map[mail.Domain]RawLifetimes

	// Merge and MergeDomain apply these, because the routes may be the stored ones.
	Passwords       RoutePasswords
	DomainPasswords map[mail.Domain]RoutePasswords

	PasswordHash string // as the password import accepts it; empty for no change
	ByAddress    bool   // the file names a user mailbox by its address, so Account.Login is only the default login

	optionalFields   Fields   // the optionalColumns present in the file
	domainFields     []Fields // for each of Domains, the domainColumns present in the file
	inactiveNoReason bool     // the file marks the account inactive without giving a reason
}

// checkFilters validates the filter settings of the account and its domains.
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

// Fields is a bit set of columns, indexed by their position in columns or domainColumns.
type Fields uint32

// AllFields returns the set of all account columns, as found in an export.
func AllFields() Fields { return 1<<len(columns()) - 1 }

// IsComplete reports whether the record replaces every field of an existing account.
func (r *Record) IsComplete() bool { return r.Fields == AllFields() && !r.inactiveNoReason }

// defaultInactiveReason is used when a file marks an account inactive without giving a reason.
const defaultInactiveReason = "closed"

// addDomain appends a domain to the record. present is the set of its fields that the file specifies.
func (r *Record) addDomain(d Domain, present Fields) {
	r.Domains = append(r.Domains, d)
	r.domainFields = append(r.domainFields, present)
}

// Merge returns the account that results from importing r. Fields that the file lacks keep their values from old,
// which is nil for a new account.
func (r *Record) Merge(old *Account) Account {
	a := r.Account
	if old != nil {
		r.inherit(&a, old)
	}
	r.Passwords.Apply(&a.Route, &a.FallbackRoute)
	return a
}

func (r *Record) inherit(a, old *Account) {
	for i, c := range columns() {
		if r.Fields&(1<<i) == 0 {
			c.inherit(a, old)
		}
	}
	for i, c := range optionalColumns() {
		if r.optionalFields&(1<<i) == 0 {
			c.inherit(a, old)
		}
	}
	if a.Removed = old.Removed; a.IsMailbox() && a.Quota == 0 {
		a.Quota = old.Quota
	}
	if r.inactiveNoReason && old.Inactive != "" {
		a.Inactive = old.Inactive
	}
}

// MergeDomain is like Merge for r.Domains[i]. In a file with all columns, an omitted route clears the route. An
// omitted kind stays unchanged, because the file may predate domain kinds.
func (r *Record) MergeDomain(i int, old *Domain) Domain {
	d := r.Domains[i]
	if i >= len(r.domainFields) {
		return d
	}
	present := r.domainFields[i] | fieldAccount
	if r.Fields == AllFields() {
		present |= fieldRoute
	}
	return mergeDomain(d, present, r.DomainPasswords[d.Name], old)
}

// Difference is a column whose value differs between two accounts.
type Difference struct{ Name, Old, New string }

// Differences returns the columns that differ between a and b, with their values as text. If a is nil, b is
// compared with a default account.
func Differences(a, b *Account) (out []Difference) {
	if a == nil {
		a = &Account{Login: b.Login, Plan: PlanFree, Locale: LocaleEN}
	}
	for _, c := range append(columns(), optionalColumns()...) {
		if before, after := c.get(&Record{Account: *a}), c.get(&Record{Account: *b}); before != after {
			out = append(out, Difference{c.name, before, after})
		}
	}
	return out
}

// canonicalize validates a record's account and domains and converts them to canonical form.
func canonicalize(rec Record) (Record, error) {
	rec.Account.Contact = mail.Address(idn.AddressToASCII(string(rec.Account.Contact)))
	err := rec.checkAccount()
	if err != nil {
		return rec, err
	}
	a := &rec.Account
	for i, d := range rec.Domains {
		d.Login, d.Name = a.Login, mail.Domain(idn.ToASCII(string(d.Name)))
		if rec.Domains[i], err = CheckDomain(d); err != nil {
			return rec, err
		}
	}
	return rec, nil
}

// errTooManyDomains rejects a record before its domains are held in memory.
var errTooManyDomains = fmt.Errorf("too many domains for one account (limit %d)", MaxDomains)

// importedKind converts "mailbox", the manual's name for KindMailbox. It leaves other text to ParseKind.
func importedKind(s string) DomainKind {
	if normalizeEnum(s) == "mailbox" {
		return KindMailbox
	}
	return DomainKind(s)
}

// reasonPrefix escapes a reason in the inactive column that would otherwise be parsed as a keyword.
const reasonPrefix = "inactive: "

// formatReason formats Account.Inactive so that setInactive parses it back unchanged.
func formatReason(reason string) string {
	if _, known := textfile.ParseBool(reason); reason != "" && (known || isStatusKeyword(reason) || isPlaceholder(reason) || strings.HasPrefix(reason, reasonPrefix)) {
		return reasonPrefix + reason
	}
	return reason
}

// isStatusKeyword reports whether s is "active" or "inactive", in English or Dutch, rather than a reason.
func isStatusKeyword(s string) bool {
	return slices.Contains([]string{"active", "actief", "inactive", "inactief"}, strings.ToLower(s))
}

// isPlaceholder reports whether s is filler for an empty cell, such as "-" or "n/a". Taken as a reason, it would
// make the account reject mail with a meaningless reply.
func isPlaceholder(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }) ||
		slices.Contains([]string{"none", "null", "nil", "nan", "n/a", "na", "nvt", "n.v.t.", "geen"}, strings.ToLower(s))
}

// setInactive parses the inactive column, which holds yes, no or a reason.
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
