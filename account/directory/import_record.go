package directory

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"bsmtpd/internal/kv"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// Record is one entry of an import or export file: an account and its domains, or a user mailbox. Each domain's
// Login is that of the account.
type Record struct {
	Account Account
	Domains []DomainRecord
	Source
	Index int // how many records precede it in the file; for the caller to set

	Filter    map[string]string // values of the ExtraColumns, or of the JSON object "filter"; this package does not interpret them
	Passwords RoutePasswords    // Merge applies these, because the routes may be the stored ones

	// The columns relay and suspended stand for sending servers and a suspension, so the account does not store them.
	// They are nil if the file does not specify them.
	Relay, Suspended *bool

	PasswordHash string // as the password import accepts it; empty for no change
	ByAddress    bool   // the file names a user mailbox by its address, so Account.Login is only the default login

	inactiveNoReason bool // the file marks the account inactive without giving a reason
}

// checkFilters validates the filter settings of the account and its domains.
func (r *Record) checkFilters(extra *ExtraColumns) error {
	if err := extra.check(r.Filter); err != nil {
		return err
	}
	for _, d := range r.Domains {
		if err := extra.check(d.Filter); err != nil {
			return fmt.Errorf("domain %s: %w", d.Domain.Name, err)
		}
	}
	return nil
}

// basicColumns names the account columns that every build exports. The other fields change only if a file names them,
// because files from older builds and from billing systems lack them, and must not stop the mail that depends on them.
var basicColumns = new(Record).columns().names(basic)

// MissingColumns returns the basicColumns that the file lacks.
func (r *Record) MissingColumns() []string {
	return slices.DeleteFunc(slices.Clone(basicColumns), func(name string) bool { return r.specifies(name) })
}

// ClearMissing makes Merge clear the MissingColumns instead of keeping their values.
func (r *Record) ClearMissing() { r.specify(basicColumns...) }

// IsComplete reports whether the record replaces every field of an existing account.
func (r *Record) IsComplete() bool { return r.specifies(basicColumns...) && !r.inactiveNoReason }

// defaultInactiveReason is used when a file marks an account inactive without giving a reason.
const defaultInactiveReason = "closed"

// Merge returns the account that results from importing r. Fields that the file lacks keep their values from old,
// which is nil for a new account.
func (r *Record) Merge(old *Account) Account {
	merged := *r
	if old != nil {
		merged.inherit(old)
	}
	r.Passwords.Apply(&merged.Account.Route, &merged.Account.FallbackRoute)
	return merged.Account
}

func (r *Record) inherit(old *Account) {
	a := &r.Account
	if a.Owner != "" { // the caller may have derived it from the address
		r.specify("owner")
	}
	accountColumns.inherit(a, old, r.present)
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
	d.specify("domain", "account")
	if r.specifies(basicColumns...) {
		d.specify("route")
	}
	return d.merge(old)
}

// canonicalize validates a record's account and domains and converts them to canonical form.
func canonicalize(rec Record) (Record, error) {
	a := &rec.Account
	a.Login = trimSpace(a.Login)
	a.Owner = trimSpace(a.Owner)
	a.Contact = mail.Address(idn.AddressToASCII(string(trimSpace(a.Contact))))
	a.Plan = normalizeEnum(a.Plan)
	a.Locale = normalizeEnum(a.Locale)
	a.Access = normalizeEnum(a.Access)
	a.SendAs = SendAsToASCII(a.SendAs)
	err := rec.checkAccount()
	if err != nil {
		return rec, err
	}
	for i := range rec.Domains {
		d := &rec.Domains[i].Domain
		d.Login, d.Name = a.Login, mail.Domain(idn.ToASCII(string(d.Name)))
		if *d, err = CheckDomain(*d); err != nil {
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

// getInactive formats Account.Inactive so that setInactive parses it back unchanged.
func (r *Record) getInactive() string {
	reason := r.Account.Inactive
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
func (r *Record) setInactive(s string) error {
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

// Fingerprint returns a text that two records share if they are equal apart from their domains.
func (r *Record) Fingerprint() string {
	return string(kv.Encode([]any{r.MissingColumns(), r.Account, r.Filter, r.Passwords, r.PasswordHash, r.Relay, r.Suspended}))
}

// ListsDomains reports whether the file has the domains column for this record.
func (r *Record) ListsDomains() bool { return r.specifies("domains") }

// StatesInactive reports whether the file has the inactive column for this record.
func (r *Record) StatesInactive() bool { return r.specifies("inactive") }
