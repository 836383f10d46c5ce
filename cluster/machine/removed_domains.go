package machine

import (
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/relay"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// A domain that leaves an account keeps its DKIM keys, forwards, recipient list, filter settings and mirror
// for spool.trash_life. They are restored if the domain returns to the same account. See doc/design/queue.md.

// retainDomain saves a domain's data before leaveDomain deletes the active records.
func retainDomain(m *moves, d directory.AccountDomain) error {
	earlier, err := directory.Reader{R: m.Tx}.RemovedDomain(d)
	if err == nil && earlier != nil {
		err = purgeRetained(&m.Txn, *earlier)
	}
	if err != nil || m.Settings.TrashRetention == 0 {
		return err
	}
	created, err := m.made(d.Login)
	if unlessUndecodable(err) != nil {
		return err
	}
	filter, err := policy.Reader{R: m.Tx}.Of(policy.Whose{Login: d.Login, Domain: d.Name})
	if unlessUndecodable(err) != nil {
		return err
	}
	sending, err := relay.Reader{R: m.Tx}.DomainRecords(d.Login, d.Name)
	if err != nil {
		return err
	}
	enforcedKey := policy.Whose{Login: d.Login, Domain: d.Name}.EnforcedKey() // exists only since version 15
	enforced, err := m.Tx.Get(enforcedKey)
	if err != nil {
		return err
	}
	if enforced != nil && filter[policy.KeyRecipients] == policy.Listed {
		sending.Records = append(sending.Records, directory.RetainedRecord{Key: enforcedKey})
	}
	recipients, err := learned.Reader{R: m.Tx}.ListedRecipients(d.Login, d.Name)
	if err != nil {
		return err
	}
	mirror, err := catalog.Retain(m.Tx, d.Login, d.Name)
	if err != nil || !mirror && len(filter)+len(sending.Records)+len(recipients) == 0 {
		return err
	}
	removed := directory.RemovedDomain{AccountDomain: d, AccountCreated: created, Removed: m.Now, Until: m.Now.Add(m.Settings.TrashRetention),
		Filter: filter, DKIMKeys: sending.DKIMKeys, Forwards: sending.Forwards, Recipients: len(recipients), Mirror: mirror}
	return removed.Retain(m.Tx, directory.RetainedData{Records: sending.Records, Recipients: recipients})
}

// restoreDomains restores the retained data of the domains that PutDomains has returned to a former owner.
func restoreDomains(m *moves, items []directory.PutDomain, puts []directory.PutResult) error {
	for i, p := range puts {
		if p.Err() != nil {
			continue
		}
		written, err := directory.CheckDomain(items[i].Domain)
		if err != nil {
			continue
		}
		d, err := m.domain(written.Name) // a later item may have moved it again
		if err == nil && d != nil {
			err = restoreDomain(m, directory.AccountDomain{Login: d.Login, Name: d.Name})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func restoreDomain(m *moves, d directory.AccountDomain) error {
	dir := directory.Reader{R: m.Tx}
	removed, err := dir.RemovedDomain(d)
	if err != nil || removed == nil {
		return err
	}
	created, err := m.made(d.Login)
	if unlessUndecodable(err) != nil {
		return err
	}
	if !removed.Restorable(created, m.Now) {
		return purgeRetained(&m.Txn, *removed)
	}
	data, err := dir.RetainedData(d)
	if err != nil {
		return err
	}
	for _, r := range data.Records {
		if err := m.Tx.Set(r.Key, r.Value); err != nil {
			return err
		}
	}
	if err := restoreFilter(m, removed, data.Recipients); err != nil {
		return err
	}
	mirror, err := catalog.Restore(m.Tx, d.Login, d.Name)
	if err != nil {
		return err
	}
	if mirror {
		m.Effects = append(m.Effects, spool.Effect{Kind: spool.EffectMirror})
	}
	return directory.DeleteRemoved(m.Tx, *removed)
}

// restoreFilter restores the filter settings and the recipient list. If either is rejected, such as a list that
// would exceed learned.MaxListed, it is dropped and the audit log says why. The domain is added all the same.
func restoreFilter(m *moves, d *directory.RemovedDomain, recipients []string) error {
	try := func(what string, restore func(kv.Tx) error) error {
		tx := kv.NewOverlay(m.Tx)
		switch err := restore(tx); {
		case err == nil:
			return tx.Apply()
		case kv.IsDamage(err) || !isAnswer(err):
			return err
		default:
			reason := m.Wording("the retained data is invalid or exceeds a limit", err.Error())
			return m.audit(retentionActor, "domain purge", "account/"+string(d.Login), noted(map[string]any{"domain": d.Name, "not_restored": what}), reason)
		}
	}
	err := try("filter_settings", func(tx kv.Tx) error {
		_, err := policy.Put{Whose: policy.Whose{Login: d.Login, Domain: d.Name}, Set: d.Filter}.Apply(tx)
		return err
	})
	if err != nil || len(recipients) == 0 {
		return err
	}
	return try("recipients", func(tx kv.Tx) error {
		_, err := learned.Change{By: retentionActor, Domain: d.Name, Replace: true, Add: recipients}.Apply(tx, m.Now, d.Login)
		return err
	})
}

// retentionActor is recorded as the author of changes that no user requested directly.
const retentionActor = "bsmtpd"

func purgeDomain(m *moves, c directory.PurgeDomain) error {
	removed, err := directory.Reader{R: m.Tx}.RemovedDomain(c.Domain)
	if err != nil {
		return err
	}
	if removed == nil {
		return mail.Fail(mail.NotFound, fmt.Sprintf("no data of domain %s is kept for account %s", c.Domain.Name, c.Domain.Login))
	}
	if err := purgeRetained(&m.Txn, *removed); err != nil {
		return err
	}
	return m.audit(c.By, "domain purge", "account/"+string(removed.Login), noted(map[string]any{"domain": removed.Name}), "")
}

func expireDomains(m *moves, _ directory.ExpireDomains) (int, error) {
	expired, err := directory.Reader{R: m.Tx}.ExpiredDomains(m.Now, directory.MaxExpiredDomains)
	if err != nil {
		return 0, err
	}
	return len(expired), purgeRetained(&m.Txn, expired...)
}

// purgeRemovedDomains destroys the retained data of up to limit domains of an account, or of all accounts
// if login is empty. It returns their number.
func purgeRemovedDomains(m *spool.Txn, login mail.Login, limit int) (n int, err error) {
	var all []directory.RemovedDomain
	for d := range (directory.Reader{R: m.Tx}).RemovedDomains(login, nil, &err) {
		if all = append(all, d); len(all) == limit {
			break
		}
	}
	if err != nil {
		return 0, err
	}
	return len(all), purgeRetained(m, all...)
}

// purgeRetained destroys the retained data of removed domains.
func purgeRetained(m *spool.Txn, domains ...directory.RemovedDomain) error {
	if err := directory.DeleteRemoved(m.Tx, domains...); err != nil {
		return err
	}
	for _, d := range domains {
		mirror, err := catalog.PurgeRetained(m.Tx, m.Now, d.Login, d.Name)
		if err != nil {
			return err
		}
		if mirror {
			m.Effects = append(m.Effects, spool.Effect{Kind: spool.EffectMirror})
		}
	}
	return nil
}

// unlessUndecodable returns err, or nil if it only says that a record does not decode, which is the same on all replicas.
func unlessUndecodable(err error) error {
	if mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) {
		return nil
	}
	return err
}
