package directory

import (
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Disabling an account or user mailbox, and removing a domain, can be undone. Their mail is therefore deferred for
// spool.trash_retention before it is rejected; see Destination.DeferUntil.

// DeferralVersion is the first protocol version that records these periods.
const DeferralVersion = 26

var deferralTable = kv.Table[mail.Time]{Prefix: deferralPrefix}

// recordDeferral starts the period of an account that changes from old, which may be nil, to disabled. It ends the
// period of an account that is enabled. It does nothing if until is 0.
func recordDeferral(tx kv.Tx, old, a *Account, until mail.Time) error {
	wasDisabled := old != nil && old.Inactive != ""
	isDisabled := a.Inactive != ""
	switch key := joinKey(deferralPrefix, string(a.Login)); {
	case isDisabled == wasDisabled, until == 0:
		return nil
	case isDisabled:
		return deferralTable.Put(tx, key, until)
	default:
		return tx.Delete(key)
	}
}

// DeferUntil returns the time until which mail for a disabled account or user mailbox is deferred. If both a mailbox and
// its owner are disabled, the earlier time applies. The result is 0 for a removed mailbox, or if no time is recorded.
func (r Reader) DeferUntil(a *Account) (mail.Time, error) {
	if a.Inactive == "" || a.Removed != 0 {
		return 0, nil
	}
	var until mail.Time
	for _, login := range []mail.Login{a.Login, a.Owner} {
		stored, err := r.StoredAccount(login)
		if err != nil {
			return 0, err
		}
		if stored == nil || stored.Inactive == "" {
			continue
		}
		own, err := deferralTable.GetOrZero(r.R, joinKey(deferralPrefix, string(login)))
		if own == 0 {
			return 0, mail.IgnoreUndecodable(err)
		}
		if until == 0 || own < until {
			until = own
		}
	}
	return until, nil
}

// RecordRemoval starts the period of a removed domain. Its record is a RemovedDomain without a login, so that it can be
// found by name and outlasts the account.
func RecordRemoval(tx kv.Tx, d *Domain, now, until mail.Time) error {
	name := AccountDomain{Name: d.Name}
	previous, err := Reader{R: tx}.RemovedDomain(name)
	if err != nil {
		return err
	}
	if previous != nil {
		if err := DeleteRemoved(tx, *previous); err != nil {
			return err
		}
	}
	removed := RemovedDomain{AccountDomain: name, Removed: now, Until: until, Subdomains: d.Subdomains}
	return removed.Retain(tx, RetainedData{})
}

// domainDeferUntil returns the time until which mail for a domain that is not hosted is deferred, or 0.
func (r Reader) domainDeferUntil(name mail.Domain) (until mail.Time, err error) {
	for rest := string(name); rest != ""; _, rest, _ = strings.Cut(rest, ".") {
		removed, err := r.RemovedDomain(AccountDomain{Name: mail.Domain(rest)})
		if err != nil {
			return 0, err
		}
		if removed == nil {
			continue
		}
		if removed.Name == name || removed.Subdomains {
			until = max(until, removed.Until)
		}
	}
	return until, nil
}
