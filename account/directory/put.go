package directory

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Apply writes the accounts. Item failures are reported in the results; the error is for storage failures. An
// account with a corrupt record can be overwritten only with AnyVersion.
func (c PutAccounts) Apply(tx kv.Tx, now mail.Time) ([]PutResult, error) {
	return c.ApplyWith(tx, now, nil)
}

// ApplyWith is like Apply, and also checks the accounts against the sending servers; see Reader.Servers.
func (c PutAccounts) ApplyWith(tx kv.Tx, now mail.Time, servers ServerIndex) ([]PutResult, error) {
	mailboxes := &mailboxChecker{dir: Reader{R: tx, Servers: servers}, allowance: c.Allowance, totals: map[mail.Login]*MailboxTotals{}}
	return putEach(tx, now, c.By, c.Items, func(tx kv.Tx, now mail.Time, log *auditLog, item PutAccount) (PutResult, error) {
		return c.putAccount(tx, now, log, mailboxes, item)
	})
}

func putEach[T any](tx kv.Tx, now mail.Time, by string, items []T, put func(kv.Tx, mail.Time, *auditLog, T) (PutResult, error)) ([]PutResult, error) {
	if len(items) > MaxBatch {
		return rejectOversizedBatch(len(items)), nil
	}
	log := auditLog{tx: tx, now: now, by: by}
	results := make([]PutResult, len(items))
	for i, item := range items {
		var err error
		if results[i], err = put(tx, now, &log, item); err != nil {
			return nil, err
		}
	}
	return results, nil
}

func (c PutAccounts) putAccount(tx kv.Tx, now mail.Time, log *auditLog, mailboxes *mailboxChecker, item PutAccount) (PutResult, error) {
	a, err := CheckAccount(item.Account)
	if err != nil {
		return putFailure(mail.Invalid, "account %s: %v", item.Account.Login, err).causedBy(err), nil
	}
	old, readErr := Reader{R: tx}.StoredAccount(a.Login)
	if readErr != nil && !mail.IsUndecodable(readErr) {
		return PutResult{}, readErr
	}
	var current uint64
	switch {
	case readErr != nil && item.IfVersion != AnyVersion:
		return putFailure(mail.Broken, "%v", readErr), nil
	case old != nil:
		current = old.Version
	}
	if p := checkVersion("account", string(a.Login), item.IfVersion, current); p.Reason != "" {
		return p, nil
	}
	if p, err := checkUnique(tx, &a); err != nil || p.Reason != "" {
		return p, err
	}
	if p, err := mailboxes.dir.checkAssigned(old, &a); err != nil || p.Reason != "" {
		return p, err
	}
	previous := *cmp.Or(old, &Account{})
	change, err := c.renumberingOf(tx, old, &a, item.Sync)
	if err != nil {
		return PutResult{}, err
	}
	if change != nil {
		change.apply(&previous.Route, &previous.FallbackRoute)
		change.apply(&a.Route, &a.FallbackRoute) // a billing system may repeat the old route with the new address
	}
	if err := a.CompleteRoutes(&previous, c.RouteBy); err != nil {
		return putFailure(mail.Denied, "account %s: %v", a.Login, err).causedBy(err), nil
	}
	if p, err := mailboxes.prepare(old, &a, now); err != nil || p.Reason != "" {
		return p, err
	}
	if a.IsMailbox() && c.Protocol.since(mailboxTotalsVersion) {
		if err := ensureMailboxTotals(tx, a.Owner); err != nil {
			return PutResult{}, err
		}
	}
	if readErr != nil {
		if current, err = discardDamagedAccount(tx, now, a.Login); err != nil {
			return PutResult{}, err
		}
	}
	if err := setSyncState(tx, a.Login, item.Sync); err != nil {
		return PutResult{}, err
	}
	if old != nil && sameAccount(a, *old) {
		return PutResult{Version: current}, nil
	}
	a.Created, a.MovedIn, a.Changed, a.Version = now, 0, now, current+1
	if old != nil {
		a.Created, a.MovedIn = old.Created, old.MovedIn
	}
	return PutResult{Version: a.Version, Created: old == nil}, c.store(log, old, &a, change)
}

// store writes an account that has been accepted, with the records that depend on it. old and change may be nil.
func (c PutAccounts) store(log *auditLog, old, a *Account, change *renumbering) error {
	if err := recordDeferral(log.tx, old, a, c.DeferUntil); err != nil {
		return err
	}
	if err := storeAccount(log, old, a, c.Protocol); err != nil || change == nil {
		return err
	}
	if err := change.record(log.tx, a.Login); err != nil {
		return err
	}
	return change.applyToDomains(log, a.Login)
}

// storeAccount replaces old, which may be nil, with a, updates the indexes and audits the change.
func storeAccount(log *auditLog, old, a *Account, protocol Protocol) error {
	if err := cmp.Or(indexAccount(log.tx, old, a), recordFormerAddresses(log.tx, log.now, old, a, protocol)); err != nil {
		return err
	}
	if err := log.tx.Set(accountKey(a.Login), kv.Encode(*a)); err != nil {
		return err
	}
	after := struct {
		*Account
		passwordChanges
	}{a, a.routing().passwordChanges(cmp.Or(old, &Account{}).routing())}
	return log.recordChange("account", string(a.Login), old, after)
}

// sameAccount reports whether a and b are equal apart from their times and versions.
func sameAccount(a, b Account) bool {
	a.Created, a.MovedIn, a.Changed, a.Version = b.Created, b.MovedIn, b.Changed, b.Version
	return reflect.DeepEqual(a, b)
}

// IsUnchangedBy reports whether a PutAccounts without a RouteSetter would keep the stored account a, which may be nil.
func (a *Account) IsUnchangedBy(next Account) bool {
	if a == nil {
		return false
	}
	next, err := CheckAccount(next)
	return err == nil && next.CompleteRoutes(a, RouteUnstated) == nil && sameAccount(next, *a)
}

// IsUnchangedBy is like Account.IsUnchangedBy, for PutDomains.
func (d *Domain) IsUnchangedBy(next Domain) bool {
	if d == nil {
		return false
	}
	next, err := CheckDomain(next)
	return err == nil && next.CompleteRoutes(d, RouteUnstated) == nil && next.HasSameSettings(d)
}

// checkUnique rejects a login, alias or RADIUS name that belongs to another account.
func checkUnique(tx kv.Reader, a *Account) (PutResult, error) {
	other, err := readOwner(tx, localPartKey(string(a.Login)))
	if err != nil {
		return PutResult{}, err
	}
	if other != "" && other != a.Login {
		return putFailure(mail.Exists, "account %s: the login is an alias of account %s", a.Login, other).inField("login"), nil
	}
	for _, s := range a.Aliases {
		other, err := readOwner(tx, localPartKey(s))
		if err != nil {
			return PutResult{}, err
		}
		if other != "" && other != a.Login {
			return putFailure(mail.Exists, "account %s: alias %s belongs to account %s", a.Login, s, other).inField("aliases"), nil
		}
	}
	if p, err := checkNotReserved(tx, accountNames(a)); err != nil || p.Reason != "" {
		return p, err
	}
	taken, err := Reader{R: tx}.takenUserNames(new(accountNames(a)))
	if err != nil {
		return PutResult{}, err
	}
	if len(taken) > 0 {
		return putFailure(mail.Exists, "account %s: %v", a.Login, taken[0]).causedBy(taken[0]), nil
	}
	return PutResult{}, nil
}

// indexAccount updates the indexes of an account's names for a change from old to a. Either may be nil.
func indexAccount(tx kv.Tx, old, a *Account) error {
	login := cmp.Or(a, old, &Account{}).Login
	var before, after []string
	if old != nil {
		before = localParts(old)
	}
	if a != nil {
		after = localParts(a)
	}
	old, a = cmp.Or(old, &Account{}), cmp.Or(a, &Account{})
	return cmp.Or(
		updateMailboxTotals(tx, old, a),
		updateIndex(tx, login, before, after, localPartKey),
		updateIndex(tx, login, mailboxIndexKeys(old), mailboxIndexKeys(a), func(key string) []byte { return []byte(key) }),
		updateIndex(tx, login, old.RelayNetworks, a.RelayNetworks, relayNetworkKey),
		updateIndex(tx, login, old.Addresses, a.Addresses, addressKey),
		updateIndex(tx, login, old.RADIUSNames, a.RADIUSNames, radiusNameKey))
}

func localParts(a *Account) []string { return append([]string{string(a.Login)}, a.Aliases...) }

func updateIndex[T comparable](tx kv.Tx, login mail.Login, before, after []T, key func(T) []byte) error {
	for _, v := range before {
		if slices.Contains(after, v) {
			continue
		}
		// If the index was once missing, two accounts may have the same alias. Keep the other account's entry.
		if holder, err := readOwner(tx, key(v)); err != nil || holder != login {
			if err != nil {
				return err
			}
			continue
		}
		if err := tx.Delete(key(v)); err != nil {
			return err
		}
	}
	for _, v := range after {
		if !slices.Contains(before, v) {
			if err := tx.Set(key(v), []byte(login)); err != nil {
				return err
			}
		}
	}
	return nil
}

// Apply writes the domains. It reports failures as PutAccounts.Apply does.
func (c PutDomains) Apply(tx kv.Tx, now mail.Time) ([]PutResult, error) {
	return putEach(tx, now, c.By, c.Items, c.putDomain)
}

func (c PutDomains) putDomain(tx kv.Tx, now mail.Time, log *auditLog, item PutDomain) (PutResult, error) {
	d, err := CheckDomain(item.Domain)
	if err != nil {
		return putFailure(mail.Invalid, "%v", err).causedBy(err), nil
	}
	old, err := domainTable.Get(tx, domainKey(d.Name))
	if err != nil {
		return PutResult{}, err
	}
	var current uint64
	if old != nil {
		current = old.Version
	}
	if p := checkVersion("domain", string(d.Name), item.IfVersion, current); p.Reason != "" {
		return p, nil
	}
	account, err := tx.Get(accountKey(d.Login))
	if err != nil {
		return PutResult{}, err
	}
	if account == nil {
		return putFailure(mail.NotFound, "domain %s: there is no account %s; add it first", d.Name, d.Login), nil
	}
	if a, err := accountTable.Decode(accountKey(d.Login), account); err == nil && a.IsMailbox() {
		return putFailure(mail.Invalid, "domain %s: %s is a mailbox; add the domain to its account %s", d.Name, a.Login, a.Owner), nil
	}
	if p, err := checkNotReserved(tx, Names{Login: d.Login, Domains: []mail.Domain{d.Name}}); err != nil || p.Reason != "" {
		return p, err
	}
	d.Created, d.Changed, d.Version = now, now, current+1
	if err := d.CompleteRoutes(old, c.RouteBy); err != nil {
		return putFailure(mail.Denied, "domain %s: %v", d.Name, err).causedBy(err), nil
	}
	if p, err := (Reader{R: tx}).prepareAddressRoutes(&d, old, now); err != nil || p.Reason != "" {
		return p, err
	}
	if old != nil {
		d.Created = old.Created
		if d.HasSameSettings(old) && d.CustomerRoute == old.CustomerRoute && d.PartnerRoute == old.PartnerRoute {
			return PutResult{Version: current}, nil
		}
	}
	if p, err := indexDomain(tx, old, &d); err != nil || p.Reason != "" {
		return p, err
	}
	return PutResult{Version: d.Version, Created: old == nil}, storeDomain(log, old, &d)
}

// storeDomain replaces old, which may be nil, with d and audits the change.
func storeDomain(log *auditLog, old, d *Domain) error {
	if err := log.tx.Set(domainKey(d.Name), kv.Encode(*d)); err != nil {
		return err
	}
	before, after := auditedChange(old, d)
	return log.recordChange("domain", string(d.Name), before, after)
}

// indexDomain updates the domain index and counts for a change from old to d. Either may be nil.
func indexDomain(tx kv.Tx, old, d *Domain) (PutResult, error) {
	if old != nil && d != nil && old.Login == d.Login {
		return PutResult{}, nil
	}
	if d != nil {
		n, err := domainCount(tx, d.Login)
		if err != nil {
			return PutResult{}, err
		}
		if n >= MaxDomains {
			return putFailure(mail.Limit, "domain %s: account %s has reached the limit of %d domains", d.Name, d.Login, n), nil
		}
		if err := tx.Set(domainIndexKey(d.Login, d.Name), nil); err != nil {
			return PutResult{}, err
		}
		if err := setDomainCount(tx, d.Login, n+1); err != nil {
			return PutResult{}, err
		}
	}
	if old == nil {
		return PutResult{}, nil
	}
	n, err := domainCount(tx, old.Login)
	if err != nil {
		return PutResult{}, err
	}
	if n == 0 {
		return PutResult{}, &mail.Error{Op: "directory", Kind: mail.Broken,
			Err: fmt.Errorf("account %s owns domain %s, but its domain count is 0", old.Login, old.Name)}
	}
	if err := tx.Delete(domainIndexKey(old.Login, old.Name)); err != nil {
		return PutResult{}, err
	}
	return PutResult{}, setDomainCount(tx, old.Login, n-1)
}

// Apply deletes the account, its index records and its presence. It returns mail.NotFound if the account does not
// exist, and mail.Conflict if it still has domains.
func (c RemoveAccount) Apply(tx kv.Tx, now mail.Time) error {
	old, err := Reader{R: tx}.StoredAccount(c.Login)
	if err != nil {
		return err
	}
	if old == nil {
		return errNoAccount(c.Login)
	}
	if err := (Reader{R: tx}).CheckNoDomains(c.Login); err != nil {
		return err
	}
	mailboxes, err := Reader{R: tx}.MailboxLogins(c.Login)
	if err != nil {
		return err
	}
	if len(mailboxes) > 0 {
		return mail.Failf(mail.Conflict, "account %s still has mailboxes (%d); remove them first", c.Login, len(mailboxes))
	}
	if err := indexAccount(tx, old, nil); err != nil {
		return err
	}
	if err := tx.Delete(accountKey(c.Login)); err != nil {
		return err
	}
	if err := deletePresence(tx, now, c.Login); err != nil {
		return err
	}
	log := auditLog{tx: tx, now: now, by: c.By}
	return log.recordChange("account", string(c.Login), old, (*Account)(nil))
}

// CheckNoDomains returns mail.Conflict if an account cannot be removed because it has domains.
func (r Reader) CheckNoDomains(login mail.Login) error {
	n, err := domainCount(r.R, login)
	if err == nil && n > 0 {
		err = mail.Failf(mail.Conflict, "account %s still has domains (%d); remove them or move them to another account first", login, n)
	}
	return err
}

// Apply deletes the domain and its index record. It returns mail.NotFound if the domain does not exist.
func (c RemoveDomain) Apply(tx kv.Tx, now mail.Time) error {
	old, err := domainTable.Get(tx, domainKey(c.Name))
	if err != nil {
		return err
	}
	if old == nil {
		return errNoDomain(c.Name)
	}
	if _, err := indexDomain(tx, old, nil); err != nil {
		return err
	}
	if err := tx.Delete(domainKey(c.Name)); err != nil {
		return err
	}
	log := auditLog{tx: tx, now: now, by: c.By}
	return log.recordChange("domain", string(c.Name), old, (*Domain)(nil))
}

func errNoAccount(login mail.Login) error {
	return mail.Failf(mail.NotFound, "there is no account %s", login)
}

func errNoDomain(name mail.Domain) error {
	return mail.Failf(mail.NotFound, "there is no domain %s", name)
}

// nameFields maps a kind of record to the API's field that names it.
var nameFields = map[string]string{"account": "login", "domain": "domain"}

// checkVersion returns a failure unless the version that the writer expects matches the current one. Version 0
// means that the record does not exist.
func checkVersion(kind, name string, want, current uint64) PutResult {
	switch {
	case want == AnyVersion || want == current:
		return PutResult{}
	case want == 0:
		const format = "%s %s already exists (version %d); to change it, run: bsmtpd %[1]s set %[2]s"
		return putFailure(mail.Exists, format, kind, name, current).inField(nameFields[kind])
	case current == 0:
		return putFailure(mail.NotFound, "there is no %s %s", kind, name)
	}
	return putFailure(mail.Conflict, "%s %s was changed concurrently (version %d, expected %d); reload it and try again", kind, name, current, want)
}

func putFailure(kind mail.Kind, format string, args ...any) PutResult {
	return PutResult{Kind: uint8(kind), Reason: fmt.Sprintf(format, args...)}
}

func rejectOversizedBatch(n int) []PutResult {
	results := make([]PutResult, n)
	for i := range results {
		results[i] = putFailure(mail.Limit, "too many items in one command: %d (limit %d)", n, MaxBatch)
	}
	return results
}
