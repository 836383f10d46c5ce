package directory

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// placeholderQuota is the quota of a recreated account. It must not reject mail that was already accepted.
const placeholderQuota = 1 << 50

// Salvage makes the directory consistent after records were lost. The indexes
// show which accounts and domains exist. Its Tx must write through (kv.Direct).
type Salvage struct {
	Tx  kv.Tx
	Now mail.Time

	// Gaps are the key ranges in which records may be missing, outdated or already deleted.
	Gaps kv.Gaps

	// Created returns an account's creation time as found in other records, or 0.
	Created func(mail.Login) mail.Time

	// MovedIn returns Account.MovedIn as found in the records of moves.
	MovedIn func(mail.Login) mail.Time

	// Recreated is called for each account or domain that was recreated without its settings.
	Recreated func(login mail.Login, description string)
}

// DropUndecodable deletes the accounts and domains that do not decode, and returns them as gaps, so that
// Run recreates them. Mail for them would otherwise be rejected when the log is applied again.
func DropUndecodable(tx kv.Tx) (gaps kv.Gaps, err error) {
	drop := func(key []byte, decodeErr error) error {
		if decodeErr == nil {
			return nil
		}
		gaps = append(gaps, kv.Gap{From: key, To: append(slices.Clone(key), 0)})
		return tx.Delete(key)
	}
	err = errors.Join(
		kv.Each(tx, kv.Prefix(accountPrefix), func(key, value []byte) error { return drop(key, kv.Decode(value, new(Account))) }),
		kv.Each(tx, kv.Prefix(domainPrefix), func(key, value []byte) error { return drop(key, kv.Decode(value, new(Domain))) }))
	return gaps, err
}

// Run removes deleted accounts and domains that have reappeared, recreates the lost ones, and rebuilds the indexes.
func (s Salvage) Run() error {
	if err := s.dropDeleted(); err != nil {
		return err
	}
	if err := s.recreateDomains(); err != nil {
		return err
	}
	if err := s.recreateMailboxes(); err != nil {
		return err
	}
	err := kv.Each(s.Tx, kv.Prefix(localPartPrefix), func(_, login []byte) error {
		if !s.Gaps.Contains(accountKey(mail.Login(login))) {
			return nil
		}
		return s.EnsureAccount(mail.Login(login))
	})
	if err != nil {
		return err
	}
	return s.reindex()
}

// EachOutdated calls visit for each account and domain whose key satisfies outdated.
func (s Salvage) EachOutdated(outdated func(key []byte) bool, visit func(login mail.Login, description string)) error {
	err := kv.Each(s.Tx, kv.Prefix(accountPrefix), func(key, _ []byte) error {
		if login := string(key[len(accountPrefix):]); outdated(key) {
			visit(mail.Login(login), "account "+login)
		}
		return nil
	})
	return errors.Join(err, kv.Each(s.Tx, kv.Prefix(domainPrefix), func(key, value []byte) error {
		if d, err := domainTable.Decode(key, value); err == nil && outdated(key) {
			visit(d.Login, fmt.Sprintf("domain %s of account %s", d.Name, d.Login))
		}
		return nil
	}))
}

// isDeleted reports whether a record in a gap is contradicted by an index record outside the gaps.
func (s Salvage) isDeleted(key, indexKey, indexValue []byte) (bool, error) {
	if !s.Gaps.Contains(key) || s.Gaps.Contains(indexKey) {
		return false, nil
	}
	v, err := s.Tx.Get(indexKey)
	return err == nil && (v == nil || string(v) != string(indexValue)), err
}

func (s Salvage) dropDeleted() error {
	drop := func(key, indexKey, indexValue []byte) error {
		if deleted, err := s.isDeleted(key, indexKey, indexValue); !deleted {
			return err
		}
		return s.Tx.Delete(key)
	}
	err := kv.Each(s.Tx, kv.Prefix(accountPrefix), func(key, _ []byte) error {
		login := key[len(accountPrefix):]
		return drop(key, localPartKey(string(login)), login)
	})
	return errors.Join(err, kv.Each(s.Tx, kv.Prefix(domainPrefix), func(key, value []byte) error {
		d, err := domainTable.Decode(key, value)
		if err != nil {
			return nil
		}
		return drop(key, domainIndexKey(d.Login, d.Name), nil)
	}))
}

func (s Salvage) recreateDomains() error {
	return kv.Each(s.Tx, kv.Prefix(domainIndexPrefix), func(key, _ []byte) error {
		login, name, ok := strings.Cut(string(key[len(domainIndexPrefix):]), "/")
		d := Domain{Name: mail.Domain(name), Login: mail.Login(login), Created: s.Now, Changed: s.Now, Version: s.version()}
		if !ok || !s.Gaps.Contains(domainKey(d.Name)) {
			return nil
		}
		if v, err := s.Tx.Get(domainKey(d.Name)); err != nil || v != nil {
			return err
		}
		s.Recreated(d.Login, fmt.Sprintf("domain %s of account %s", d.Name, d.Login))
		return s.Tx.Set(domainKey(d.Name), kv.Encode(d))
	})
}

// version returns a version higher than that of any lost record.
func (s Salvage) version() uint64 { return uint64(s.Now / 1_000_000) }

// EnsureAccount recreates an account unless it exists.
func (s Salvage) EnsureAccount(login mail.Login) error {
	if v, err := s.Tx.Get(accountKey(login)); err != nil || v != nil {
		return err
	}
	return s.recreate(Account{Login: login}, "account "+string(login))
}

// recreate stores a with placeholders for what was lost.
func (s Salvage) recreate(a Account, description string) error {
	login := a.Login
	a.Quota, a.Created, a.MovedIn, a.Changed, a.Version = placeholderQuota, s.Created(login), s.MovedIn(a.Customer()), s.Now, s.version()
	if a.Created == 0 {
		a.Created = s.Now
	}
	s.Recreated(login, description)
	return errors.Join(s.Tx.Set(accountKey(login), kv.Encode(a)), s.Tx.Set(localPartKey(string(login)), []byte(login)))
}

func (s Salvage) reindex() error {
	if err := s.deletePrefixes(domainIndexPrefix); err != nil {
		return err
	}
	err := kv.Each(s.Tx, kv.Prefix(domainPrefix), func(key, value []byte) error {
		d, err := domainTable.Decode(key, value)
		if err != nil {
			return nil
		}
		n, err := domainCount(s.Tx, d.Login)
		if err != nil {
			return err
		}
		return errors.Join(s.EnsureAccount(d.Login), setDomainCount(s.Tx, d.Login, n+1), s.Tx.Set(domainIndexKey(d.Login, d.Name), nil))
	})
	if err != nil {
		return err
	}
	if err := s.recoverAliases(); err != nil { // it reads the index that is deleted next
		return err
	}
	if err := s.deletePrefixes(localPartPrefix, addressPrefix, relayNetworkPrefix, radiusNamePrefix); err != nil {
		return err
	}
	if err := s.reindexMailboxes(); err != nil {
		return err
	}
	if _, err := RepairLocalParts(s.Tx, s.Tx, "", -1); err != nil {
		return err
	}
	return kv.Each(s.Tx, kv.Prefix(accountPrefix), func(key, value []byte) error {
		a, err := accountTable.Decode(key, value)
		if err != nil {
			return nil
		}
		for _, ip := range a.Addresses {
			err = errors.Join(err, s.Tx.Set(addressKey(ip), []byte(a.Login)))
		}
		for _, n := range a.RelayNetworks {
			err = errors.Join(err, s.Tx.Set(relayNetworkKey(n), []byte(a.Login)))
		}
		for _, name := range a.RADIUSNames {
			err = errors.Join(err, s.Tx.Set(radiusNameKey(name), []byte(a.Login)))
		}
		return err
	})
}

func (s Salvage) deletePrefixes(prefixes ...string) error {
	for _, prefix := range prefixes {
		if err := kv.DeleteAll(s.Tx, kv.Prefix(prefix)); err != nil {
			return err
		}
	}
	return nil
}

// recoverAliases gives the recreated accounts their aliases back, so that mail to them is not rejected.
func (s Salvage) recoverAliases() error {
	return kv.Each(s.Tx, kv.Prefix(localPartPrefix), func(key, login []byte) error {
		alias := string(key[len(localPartPrefix):])
		a, err := accountTable.Get(s.Tx, accountKey(mail.Login(login)))
		if err != nil {
			return mail.IgnoreUndecodable(err)
		}
		isPlaceholder := a != nil && a.Quota == placeholderQuota && a.Changed == s.Now
		if !isPlaceholder || alias == string(login) {
			return nil
		}
		a.Aliases = append(a.Aliases, alias)
		return s.Tx.Set(accountKey(a.Login), kv.Encode(a))
	})
}

// recreateMailboxes recreates the lost user mailboxes with the addresses in their index, so that their mail goes
// neither to the owner nor back to the sender. A lost mailbox without addresses becomes an account, which is never
// purged.
func (s Salvage) recreateMailboxes() error {
	lost := map[mail.Login]*Account{}
	err := kv.Each(s.Tx, kv.Prefix(mailAddressPrefix), func(key, value []byte) error {
		login := mail.Login(value)
		owner, address, _ := strings.Cut(string(key[len(mailAddressPrefix):]), "\x00")
		if v, err := s.Tx.Get(accountKey(login)); err != nil || v != nil || !s.Gaps.Contains(accountKey(login)) {
			return err
		}
		if lost[login] == nil {
			lost[login] = &Account{Login: login, Owner: mail.Login(owner)}
		}
		m, position := lost[login], len(lost[login].MailAddresses)
		if DefaultLogin(address) == login {
			position = 0
		}
		m.MailAddresses = slices.Insert(m.MailAddresses, position, mail.Address(address))
		return nil
	})
	for _, login := range slices.Sorted(maps.Keys(lost)) {
		err = errors.Join(err, s.recreate(*lost[login], "mailbox "+string(lost[login].PrimaryAddress())))
	}
	return err
}

// reindexMailboxes rebuilds the indexes of user mailboxes, and recreates their lost owners. A removal in a record that
// may be outdated counts from now, so that the operator has time to undo it.
func (s Salvage) reindexMailboxes() error {
	if err := s.deletePrefixes(mailboxIndexPrefix, mailAddressPrefix, removalIndexPrefix, mailboxTotalsPrefix); err != nil {
		return err
	}
	return kv.Each(s.Tx, kv.Prefix(accountPrefix), func(key, value []byte) error {
		m, err := accountTable.Decode(key, value)
		if err != nil || !m.IsMailbox() {
			return nil
		}
		if m.Removed != 0 && s.Gaps.Contains(key) {
			m.Removed = s.Now
			err = s.Tx.Set(key, kv.Encode(m))
		}
		for _, index := range mailboxIndexKeys(m) {
			err = errors.Join(err, s.Tx.Set([]byte(index), []byte(m.Login)))
		}
		return errors.Join(err, s.EnsureAccount(m.Owner))
	})
}

// CheckMailboxes calls report for each inconsistency between the user mailboxes, their owners and their indexes. It
// returns the number of mailboxes.
func (r Reader) CheckMailboxes(report func(fault string)) (mailboxes int, err error) {
	var expected int
	for m := range accountTable.ScanAfter(r.R, "", &err) {
		if !m.IsMailbox() {
			if stored, found, _ := storedMailboxTotals(r.R, m.Login); found {
				if counted, err := r.countMailboxes(m.Login); err == nil && counted != stored {
					report(fmt.Sprintf("account %s has the mailbox totals %+v instead of %+v", m.Login, stored, counted))
				}
			}
			continue
		}
		mailboxes++
		if owner, err := r.StoredAccount(m.Owner); err == nil && (owner == nil || owner.IsMailbox()) {
			report(fmt.Sprintf("mailbox %s belongs to account %s, which does not exist", m.Login, m.Owner))
		}
		for _, key := range mailboxIndexKeys(&m) {
			if login, err := readOwner(r.R, []byte(key)); err == nil && login == m.Login {
				expected++
			} else {
				report(fmt.Sprintf("mailbox %s lacks its index record %q", m.Login, key))
			}
		}
	}
	for _, prefix := range []string{mailboxIndexPrefix, mailAddressPrefix, removalIndexPrefix} {
		for range r.R.Scan([]byte(prefix), kv.PrefixEnd([]byte(prefix)), &err) {
			expected--
		}
	}
	if expected < 0 {
		report(fmt.Sprintf("%d index records refer to mailboxes or addresses that do not exist", -expected))
	}
	return mailboxes, mail.IgnoreUndecodable(err)
}
