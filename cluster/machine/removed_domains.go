package machine

import (
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/relay"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// A domain that leaves an account keeps its DKIM keys, forwards, address routes, recipient list, filter settings
// and mirror for spool.trash_retention. They are restored if the domain returns to the same account. See
// doc/design/queue.md.

// retainDomain saves a domain's data before detachDomain deletes the active records.
// mailboxes is the number of user mailboxes that were removed with it.
func retainDomain(tx *txn, domain *directory.Domain, mailboxes int) error {
	d := directory.AccountDomain{Login: domain.Login, Name: domain.Name}
	previous, err := directory.Reader{R: tx.Tx}.RemovedDomain(d)
	if err == nil && previous != nil {
		err = purgeRetained(&tx.Txn, *previous)
	}
	if err != nil || tx.Settings.TrashRetention == 0 {
		return err
	}
	created, err := tx.accountCreated(d.Login)
	if mail.IgnoreUndecodable(err) != nil {
		return err
	}
	filter, err := policy.Reader{R: tx.Tx}.Settings(policy.Scope{Login: d.Login, Domain: d.Name})
	if mail.IgnoreUndecodable(err) != nil {
		return err
	}
	relayData, err := relay.Reader{R: tx.Tx}.DomainRecords(d.Login, d.Name)
	if err != nil {
		return err
	}
	enforcedKey := policy.Scope{Login: d.Login, Domain: d.Name}.EnforcedKey() // exists only since version 15
	enforced, err := tx.Tx.Get(enforcedKey)
	if err != nil {
		return err
	}
	if enforced != nil && filter[policy.KeyRecipients] == policy.Listed {
		relayData.Records = append(relayData.Records, directory.RetainedRecord{Key: enforcedKey})
	}
	if tx.Since(sources.Version) { // a list that returned without its source would reject every new user
		records, err := sources.Reader{R: tx.Tx}.Records(sources.Key{Login: d.Login, Domain: d.Name})
		if err != nil {
			return err
		}
		relayData.Records = append(relayData.Records, records...)
	}
	recipients, err := learned.Reader{R: tx.Tx}.ListedRecipients(d.Login, d.Name)
	if err != nil {
		return err
	}
	mirror, err := catalog.Retain(tx.Tx, d.Login, d.Name)
	if err != nil || !mirror && len(filter)+len(relayData.Records)+mailboxes+len(recipients)+len(domain.AddressRoutes) == 0 {
		return err
	}
	removed := directory.RemovedDomain{AccountDomain: d, AccountCreated: created, Removed: tx.Now, Until: tx.Now.Add(tx.Settings.TrashRetention),
		Filter: filter, DKIMKeys: relayData.DKIMKeys, Forwards: relayData.Forwards, Recipients: len(recipients), Mirror: mirror, AddressRoutes: domain.AddressRoutes}
	if mailboxes > 0 {
		removed.Kind, removed.Addresses = domain.Kind, domain.Addresses
	}
	return removed.Retain(tx.Tx, directory.RetainedData{Records: relayData.Records, Recipients: recipients})
}

// restoreDomains restores the retained data and the user mailboxes of the domains that PutDomains has returned to a
// former owner.
func restoreDomains(tx *txn, c directory.PutDomains, results []directory.PutResult) error {
	for i, p := range results {
		if p.Err() != nil {
			continue
		}
		written, err := directory.CheckDomain(c.Items[i].Domain)
		if err != nil {
			continue
		}
		d, err := tx.domain(written.Name) // a later item may have moved it again
		if err == nil && d != nil {
			returned := directory.AccountDomain{Login: d.Login, Name: d.Name}
			if err = restoreDomain(tx, returned); err == nil {
				err = recoverDomainMailboxes(tx, returned, c.By)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func restoreDomain(tx *txn, d directory.AccountDomain) error {
	dir := directory.Reader{R: tx.Tx}
	removed, err := dir.RemovedDomain(d)
	if err != nil || removed == nil {
		return err
	}
	created, err := tx.accountCreated(d.Login)
	if mail.IgnoreUndecodable(err) != nil {
		return err
	}
	if !removed.Restorable(created, tx.Now) {
		return purgeRetained(&tx.Txn, *removed)
	}
	data, err := dir.RetainedData(d)
	if err != nil {
		return err
	}
	for _, r := range data.Records {
		if err := tx.Tx.Set(r.Key, r.Value); err != nil {
			return err
		}
	}
	if err := restoreFilter(tx, removed, data.Recipients); err != nil {
		return err
	}
	mirror, err := catalog.Restore(tx.Tx, d.Login, d.Name)
	if err != nil {
		return err
	}
	if mirror {
		tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectMirror})
	}
	return directory.DeleteRemoved(tx.Tx, *removed)
}

// restoreFilter restores the filter settings and the recipient list. If either is rejected, such as a list that
// would exceed learned.MaxListed, it is dropped and the audit log says why. The domain is added all the same.
func restoreFilter(tx *txn, d *directory.RemovedDomain, recipients []string) error {
	try := func(part string, restore func(kv.Tx) error) error {
		overlay := kv.NewOverlay(tx.Tx)
		switch err := restore(overlay); {
		case err == nil:
			return overlay.Apply()
		case kv.IsDamage(err) || !isCommandError(err):
			return err
		default:
			reason := tx.Wording("the retained data is invalid or exceeds a limit", err.Error())
			return tx.audit(RetentionActor, "domain purge", "account/"+string(d.Login), auditJSON(map[string]any{"domain": d.Name, "not_restored": part}), reason)
		}
	}
	err := try("filter_settings", func(overlay kv.Tx) error {
		_, err := policy.Put{Scope: policy.Scope{Login: d.Login, Domain: d.Name}, Set: d.Filter}.Apply(overlay)
		return err
	})
	if err != nil || len(recipients) == 0 {
		return err
	}
	return try("recipients", func(overlay kv.Tx) error {
		_, err := learned.ChangeRecipients{By: RetentionActor, Domain: d.Name, Replace: true, Add: recipients}.Apply(overlay, tx.Now, d.Login)
		return err
	})
}

// RetentionActor is recorded as the author of changes that no user requested directly.
const RetentionActor = "bsmtpd"

func purgeDomain(tx *txn, c directory.PurgeDomain) error {
	removed, err := directory.Reader{R: tx.Tx}.RemovedDomain(c.Domain)
	if err != nil {
		return err
	}
	if removed == nil {
		return mail.Failf(mail.NotFound, "no data of domain %s is kept for account %s", c.Domain.Name, c.Domain.Login)
	}
	if err := purgeRetained(&tx.Txn, *removed); err != nil {
		return err
	}
	return tx.audit(c.By, "domain purge", "account/"+string(removed.Login), auditJSON(map[string]any{"domain": removed.Name}), "")
}

func expireDomains(tx *txn, _ directory.ExpireDomains) (int, error) {
	expired, err := directory.Reader{R: tx.Tx}.ExpiredDomains(tx.Now, directory.MaxExpiredDomains)
	if err != nil {
		return 0, err
	}
	return len(expired), purgeRetained(&tx.Txn, expired...)
}

// purgeRemovedDomains destroys the retained data of an account's removed domains.
func purgeRemovedDomains(tx *spool.Txn, login mail.Login) (err error) {
	domains := slices.Collect(directory.Reader{R: tx.Tx}.RemovedDomains(login, nil, &err))
	if err != nil {
		return err
	}
	return purgeRetained(tx, domains...)
}

// purgeRetained destroys the retained data of removed domains.
func purgeRetained(tx *spool.Txn, domains ...directory.RemovedDomain) error {
	if err := directory.DeleteRemoved(tx.Tx, domains...); err != nil {
		return err
	}
	for _, d := range domains {
		mirror, err := catalog.PurgeRetained(tx.Tx, tx.Now, d.Login, d.Name)
		if err != nil {
			return err
		}
		if mirror {
			tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectMirror})
		}
	}
	return nil
}
