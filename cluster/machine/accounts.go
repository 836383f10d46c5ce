package machine

import (
	"errors"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/events"
	"bsmtpd/account/inbox"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/move"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/account/relay/registration"
	"bsmtpd/cluster/schema"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/record"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// The handlers in this file keep the other state packages in step with the directory. A new account starts without
// records in them, and its records are deleted when it is removed.

// putPolicy changes the filter settings of an account or of one of its domains, and audits the change.
func putPolicy(tx *txn, c policy.Put) (policy.PutResult, error) {
	dir := directory.Reader{R: tx.Tx}
	account, err := dir.Account(c.Scope.Login)
	if err != nil {
		return policy.PutResult{}, err
	}
	if c.Scope.Domain != "" && account != nil {
		d, err := dir.Domain(c.Scope.Domain)
		if err != nil {
			return policy.PutResult{}, err
		}
		if d == nil || d.Login != c.Scope.Login {
			account = nil
		}
	}
	if account == nil {
		return policy.PutResult{}, mail.Failf(mail.NotFound, "there is no %s of account %s", c.Scope, c.Scope.Login)
	}
	res, err := c.Apply(tx.Tx)
	activated := false
	if err == nil && tx.Since(15) {
		activated, err = c.MarkEnforced(tx.Tx, res)
	}
	if err != nil || !activated && res.Before.String() == res.After.String() {
		return res, err
	}
	object := "account/" + string(c.Scope.Login)
	if c.Scope.Domain != "" {
		object = "domain/" + string(c.Scope.Domain)
	}
	return res, tx.writeAudit(directory.AuditRecord{By: c.By, Action: "filter set", Object: object, Before: res.Before.String(), After: res.After.String()})
}

func removeAccount(tx *txn, c directory.RemoveAccount) error {
	if tx.Since(move.Version) {
		if err := move.CheckRemovable(tx.Tx, c.Login); err != nil {
			return err
		}
	}
	if c.Purge {
		if done, err := purgeMailboxMail(tx, c); err != nil || !done {
			return err
		}
	}
	if done, err := deleteMailboxes(tx, c); err != nil || !done {
		return err
	}
	if tx.Since(move.Version) {
		if err := move.DeleteAccount(tx.Tx, c.Login); err != nil {
			return err
		}
	}
	return deleteAccount(tx, c)
}

// checkNoMail returns mail.Conflict if an account has queued, stored or quarantined mail.
func checkNoMail(tx *txn, login mail.Login) error {
	u, err := quota.Get(tx.Tx, login)
	if err != nil {
		return err
	}
	if u.Messages > 0 {
		return mail.Failf(mail.Conflict, "account %s still holds %d messages (%s); deliver, bounce or remove them first: bsmtpd queue list --account %s",
			login, u.Messages, mail.Size(u.Bytes), login)
	}
	quarantine, _, err := spool.Reader{R: tx.Tx}.Queue(spool.QuarantineQueue(login))
	if err = mail.IgnoreUndecodable(err); err == nil && quarantine.Messages > 0 {
		err = mail.Failf(mail.Conflict, "account %s still has %d messages in quarantine; remove them first: bsmtpd quarantine remove --account %s",
			login, quarantine.Messages, login)
	}
	return err
}

// deleteAccount deletes a user mailbox, or an account that has none, without regard to moves.
func deleteAccount(tx *txn, c directory.RemoveAccount) error {
	if err := checkNoMail(tx, c.Login); err != nil {
		return err
	}
	if err := deleteVotes(tx, c.Login); err != nil {
		return err
	}
	if tx.Since(directory.ReassignmentVersion) {
		if err := directory.RecordAccountLoss(tx.Tx, tx.Now, c.Login); err != nil {
			return err
		}
	}
	if err := errors.Join(c.Apply(tx.Tx, tx.Now), tx.history.DeleteAccount(c.Login), folders.DeleteAccount(tx.Tx, c.Login), tx.PurgeDeleted(c.Login)); err != nil {
		return err
	}
	featureErr := tx.ifAllSupport(12, func() error { return port25.DeleteAccount(tx.Tx, c.Login) })
	if tx.feeds != nil {
		featureErr = errors.Join(featureErr, events.DeleteAccount(tx.Tx, c.Login))
	}
	if err := errors.Join(learned.DeleteAccount(tx.Tx, c.Login), featureErr); err != nil {
		return err
	}
	if err := tx.ifAllSupport(13, func() error { return removeAccountRules(tx, c.Login, c.By) }); err != nil {
		return err
	}
	if tx.Since(14) {
		if err := purgeRemovedDomains(&tx.Txn, c.Login); err != nil {
			return err
		}
	}
	if tx.Since(15) {
		if err := errors.Join(directory.RetireLogin(tx.Tx, c.Login), directory.DeleteAccountAudit(tx.Tx, c.Login)); err != nil {
			return err
		}
	}
	if tx.Since(19) {
		if err := registration.DeleteAccount(tx.Tx, c.Login); err != nil {
			return err
		}
	}
	if err := tx.endInboxLinks(c.Login, nil); err != nil {
		return err
	}
	for _, q := range []spool.QueueName{spool.AccountQueue(c.Login), spool.MailboxQueue(c.Login), spool.QuarantineQueue(c.Login)} {
		if err := tx.DeleteQueue(q); err != nil {
			return err
		}
	}
	deleteRelay := relay.PurgeAccount
	if c.KeepUsage {
		deleteRelay = relay.DeleteAccount
	}
	return errors.Join(policy.DeleteSettings(tx.Tx, policy.Scope{Login: c.Login}), lists.DeleteAccount(tx.Tx, tx.Now, c.Login), deleteRelay(tx.Tx, c.Login), deleteDeclared(tx, c.Login))
}

// deleteDeclared deletes an account's records of the kinds that are declared record.Deleted. It skips a kind while a
// member may not know it, because that member would keep the records.
func deleteDeclared(tx *txn, login mail.Login) (err error) {
	const firstGated = 12 // removals have always deleted the older kinds, whatever the members support
	for _, k := range schema.Kinds {
		if k.Removal != record.Deleted {
			continue
		}
		remove := func() (err error) {
			for _, keys := range schema.AccountKeys(k, login) {
				err = errors.Join(err, kv.DeleteAll(tx.Tx, keys))
			}
			return err
		}
		switch {
		case k.Since >= firstGated && k.Since < FirstStampedProtocol:
			err = errors.Join(err, tx.ifAllSupport(k.Since, remove))
		case k.Since < firstGated || tx.Since(k.Since):
			err = errors.Join(err, remove())
		}
	}
	return err
}

// putAccounts creates or updates accounts.
func putAccounts(tx *txn, c directory.PutAccounts) ([]directory.PutResult, error) {
	return putAccountsWithDefaults(tx, c, policy.NewAccountDefaults())
}

// putAccountsWithDefaults gives each new account the filter defaults, and purges the records left by earlier accounts
// with the same login.
func putAccountsWithDefaults(tx *txn, c directory.PutAccounts, defaults policy.Settings) ([]directory.PutResult, error) {
	c.Protocol = tx.directoryProtocol()
	if tx.Since(directory.DeferralVersion) {
		c.DeferUntil = tx.Now.Add(tx.Settings.TrashRetention)
	}
	results, err := putAccountsAndRenumber(tx, c)
	if err == nil {
		err = endInactiveAccountSessions(tx, c, results)
	}
	if err == nil {
		err = endLinksOfMailboxes(tx, c, results)
	}
	var created []mail.Login
	for i, p := range results {
		if err != nil || !p.Created {
			continue
		}
		var a directory.Account
		if a, err = directory.CheckAccount(c.Items[i].Account); err == nil { // cannot fail for an accepted item
			err = errors.Join(learned.PurgeDeletedAccount(tx.Tx, tx.Now, a.Login), relay.PurgeAccount(tx.Tx, a.Login))
			if tx.Since(policy.AccountDefaultsVersion) && !a.IsMailbox() {
				err = errors.Join(err, policy.InitAccount(tx.Tx, a.Login, defaults))
			}
			created = append(created, a.Login)
		}
	}
	if err != nil || len(created) == 0 {
		return results, err
	}
	return results, tx.ifAllSupport(12, func() (err error) {
		for _, login := range created {
			err = errors.Join(err, catalog.DeleteUsage(tx.Tx, login))
		}
		return err
	})
}

// putDomains creates or updates domains. A domain that moves to another account is detached from its former owner.
// A domain that returns to a former owner gets its retained data back.
func putDomains(tx *txn, c directory.PutDomains) ([]directory.PutResult, error) {
	var moved []*directory.Domain
	var names []mail.Domain
	var stale []*directory.Domain
	wasBackup := map[policy.Scope]bool{}
	for _, it := range c.Items[:min(len(c.Items), directory.MaxBatch)] {
		d, err := directory.CheckDomain(it.Domain)
		if err != nil {
			continue
		}
		old, err := tx.domain(d.Name)
		if err != nil {
			return nil, err
		}
		names = append(names, d.Name)
		if old != nil && slices.ContainsFunc(old.Routes(), (*nexthop.Route).IsStale) {
			stale = append(stale, old)
		}
		if old != nil && old.BackupMX {
			wasBackup[policy.Scope{Login: old.Login, Domain: old.Name}] = true
		}
		// A domain may be listed twice. Detaching it twice would discard its retained data.
		if old != nil && old.Login != d.Login && !(tx.Since(14) && slices.ContainsFunc(moved, func(o *directory.Domain) bool { return o.Name == old.Name })) {
			moved = append(moved, old)
		}
	}
	results, err := c.Apply(tx.Tx, tx.Now)
	if err != nil {
		return nil, err
	}
	for _, old := range moved {
		d, err := tx.domain(old.Name)
		if err == nil && d != nil && d.Login != old.Login {
			err = detachDomain(tx, old, c.By)
		}
		if err != nil {
			return nil, err
		}
	}
	for _, old := range stale { // the route may have been corrected
		if err := tx.retryQueue(old.Login); err != nil {
			return nil, err
		}
	}
	if tx.Since(14) {
		err = restoreDomains(tx, c, results)
	}
	if err == nil && tx.Since(policy.WhenReachableVersion) {
		err = updateDomainDefaults(tx, names, wasBackup)
	}
	if err == nil {
		err = endLinksOfDomains(tx, c, results)
	}
	return results, err
}

// updateDomainDefaults changes the filter defaults of the named domains that have become a backup MX, or are no longer one.
func updateDomainDefaults(tx *txn, names []mail.Domain, wasBackup map[policy.Scope]bool) error {
	for _, name := range names {
		d, err := tx.domain(name)
		if err != nil {
			return err
		}
		if d == nil {
			continue
		}
		switch scope := (policy.Scope{Login: d.Login, Domain: name}); {
		case d.BackupMX == wasBackup[scope]:
		case d.BackupMX:
			err = policy.SetDefaults(tx.Tx, scope, policy.BackupMXDefaults())
		default:
			err = policy.SetDefaults(tx.Tx, scope, nil)
		}
		if mail.IgnoreUndecodable(err) != nil {
			return err
		}
	}
	return nil
}

func removeDomain(tx *txn, c directory.RemoveDomain) error {
	old, err := tx.domain(c.Name)
	if err != nil {
		return err
	}
	if err := c.Apply(tx.Tx, tx.Now); err != nil || old == nil {
		return err
	}
	if tx.Since(directory.DeferralVersion) {
		if err := directory.RecordRemoval(tx.Tx, old, tx.Now, tx.Now.Add(tx.Settings.TrashRetention)); err != nil {
			return err
		}
	}
	return detachDomain(tx, old, c.By)
}

// detachDomain deletes the records that an account has for a domain it no longer owns. From protocol version 14 on,
// it first saves the restorable ones with retainDomain, and removes the domain's user mailboxes.
func detachDomain(tx *txn, d *directory.Domain, by string) error {
	if tx.Since(14) {
		lost := directory.AccountDomain{Login: d.Login, Name: d.Name}
		mailboxes, err := removeDomainMailboxes(tx, lost, by)
		if err == nil {
			err = retainDomain(tx, d, mailboxes)
		}
		if err != nil {
			return err
		}
	}
	if tx.Since(sources.Version) {
		if err := sources.Delete(tx.Tx, sources.Key{Login: d.Login, Domain: d.Name}); err != nil {
			return err
		}
	}
	if err := tx.endInboxLinks(d.Login, func(link *inbox.Link) bool { return link.Domain == d.Name }); err != nil {
		return err
	}
	return errors.Join(learned.DeleteDomain(tx.Tx, tx.Now, d.Login, d.Name), policy.DeleteSettings(tx.Tx, policy.Scope{Login: d.Login, Domain: d.Name}),
		relay.DeleteDomain(tx.Tx, d.Login, d.Name), deleteMirror(tx, d),
		tx.ifAllSupport(13, func() error { return tx.DeleteLifetimes(spool.AccountQueue(d.Login), d.Name) }),
		tx.ifAllSupport(12, func() error { return findings.DeleteDomain(tx.Tx, findings.Key{Login: d.Login, Domain: d.Name}) }))
}

// directory returns the directory, with the rules for IP addresses of the command's protocol version.
func (tx *txn) directory() directory.Reader { return relay.Directory(tx.Tx, tx.Protocol) }

// directoryProtocol returns the command's protocol version, which is 1 for an entry that carries none.
func (tx *txn) directoryProtocol() directory.Protocol { return directory.Protocol(max(tx.Protocol, 1)) }

// domain returns the named domain, or nil if it does not exist or its record does not decode.
func (tx *txn) domain(name mail.Domain) (*directory.Domain, error) {
	d, err := directory.Reader{R: tx.Tx}.Domain(name)
	if mail.IsUndecodable(err) {
		return nil, nil
	}
	return d, err
}

// resolveSubdomains sets tx.HostedName until the returned function is called. That function stores a failed lookup
// in errp, so that the command does not take effect with a wrong answer.
func (tx *txn) resolveSubdomains(errp *error) (done func()) {
	var lookupErr error
	tx.HostedName = directory.Reader{R: tx.Tx}.HostedNames(&lookupErr)
	return func() {
		if tx.HostedName = nil; lookupErr != nil {
			*errp = lookupErr
		}
	}
}

// learnSenders updates the reputations of sender domains and the correspondents of accounts.
func learnSenders(tx *txn, c learned.LearnSenders) error {
	return c.Apply(tx.Tx, tx.Now, tx.ownerCheck())
}

// ownerCheck returns a function that reports whether an account owns a domain or, if the domain is empty, whether
// the account exists. Results are cached, because one command carries many updates for few accounts.
func (tx *txn) ownerCheck() learned.OwnershipFunc {
	type pair struct {
		login  mail.Login
		domain mail.Domain
	}
	cache := map[pair]bool{}
	return func(login mail.Login, domain mail.Domain) (owned bool, err error) {
		key := pair{login, domain}
		if owned, ok := cache[key]; ok {
			return owned, nil
		}
		if domain == "" {
			var a *directory.Account
			a, err = directory.Reader{R: tx.Tx}.Account(login)
			owned = a != nil
		} else {
			var d *directory.Domain
			d, err = directory.Reader{R: tx.Tx}.DomainFor(domain)
			owned = d != nil && d.Login == login
		}
		if mail.IsUndecodable(err) {
			err = nil
		}
		cache[key] = owned
		return owned, err
	}
}

// changeRecipients edits a domain's recipient list or resets its recipient cache, and audits the change.
func changeRecipients(tx *txn, c learned.ChangeRecipients) (learned.ChangeResult, error) {
	d, err := directory.Reader{R: tx.Tx}.Domain(c.Domain)
	if err != nil {
		return learned.ChangeResult{}, err
	}
	if d == nil {
		return learned.ChangeResult{}, mail.Failf(mail.NotFound, "there is no domain %s", c.Domain)
	}
	if tx.Since(sources.Version) {
		if c, err = sources.MergeChange(tx.Tx, d.Login, c); err != nil {
			return learned.ChangeResult{}, err
		}
	}
	res, err := c.Apply(tx.Tx, tx.Now, d.Login)
	if err != nil {
		return res, err
	}
	action := "recipients set"
	if c.ForgetAll || len(c.Forget) > 0 {
		action = "recipients reset"
	}
	return res, tx.audit(c.By, action, "domain/"+string(c.Domain), auditJSON(map[string]any{
		"added": res.Added, "removed": res.Removed, "listed": res.Listed, "forgotten": res.Forgotten, "all forgotten": c.ForgetAll}), "")
}

// putLists changes allowlist and blocklist entries. It rejects an entry whose account does not exist or does not
// own the entry's domain.
func putLists(tx *txn, c lists.Put) ([]lists.PutResult, error) {
	res, err := c.Apply(tx.Tx, tx.Now, directory.Reader{R: tx.Tx}.CheckOwner)
	if err != nil {
		return nil, err
	}
	return res, auditLists(tx, c, res)
}
