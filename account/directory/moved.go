package directory

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// This file stores and deletes the records of an account that moves between clusters. The records keep their times
// and versions, and the changes are not audited.

// ImportAccount stores an account or user mailbox that does not exist yet. Its names must be reserved. servers is as
// in Reader.
func ImportAccount(tx kv.Tx, a Account, servers ServerIndex) error {
	if _, err := CheckAccount(a); err != nil {
		return mail.Fail(mail.Invalid, err.Error())
	}
	names := accountNames(&a)
	p, err := checkUnique(tx, &a)
	err = cmp.Or(err, p.Err(), requireReserved(tx, names))
	for _, c := range names.claims() {
		err = cmp.Or(err, Reader{R: tx, Servers: servers}.CheckClaim(c, false, a.Addresses))
	}
	if err != nil {
		return err
	}
	return errors.Join(indexAccount(tx, nil, &a), accountTable.Put(tx, accountKey(a.Login), a))
}

// SetMovedIn sets Account.MovedIn. It does nothing if the account is missing or undecodable.
func SetMovedIn(tx kv.Tx, login mail.Login, at mail.Time) error {
	a, err := accountTable.Get(tx, accountKey(login))
	if a == nil {
		if mail.IsUndecodable(err) {
			return nil
		}
		return err
	}
	a.MovedIn = at
	return accountTable.Put(tx, accountKey(login), *a)
}

// ImportDomain stores a domain that is reserved for its account.
func ImportDomain(tx kv.Tx, d Domain) error {
	if checked, err := CheckDomain(d); err != nil || checked.Name != d.Name {
		return mail.Failf(mail.Invalid, "the record of domain %.80q is invalid", d.Name)
	}
	old, err := domainTable.Get(tx, domainKey(d.Name))
	if err = cmp.Or(err, requireReserved(tx, Names{Login: d.Login, Domains: []mail.Domain{d.Name}})); err != nil {
		return err
	}
	if old != nil {
		return mail.Failf(mail.Exists, "domain %s belongs to account %s", d.Name, old.Login)
	}
	p, err := indexDomain(tx, nil, &d)
	return errors.Join(err, p.Err(), domainTable.Put(tx, domainKey(d.Name), d))
}

// requireReserved returns mail.Conflict unless all names are reserved for their login.
func requireReserved(r kv.Reader, n Names) error {
	for _, key := range n.reservedKeys() {
		owner, err := readOwner(r, key)
		if err != nil {
			return err
		}
		if owner != n.Login {
			return mail.Failf(mail.Conflict, "account %s has a name that its move has not reserved: %q", n.Login, key[len(reservedPrefix):])
		}
	}
	return nil
}

// DropAccount deletes an account record with its index records and presence. Its domains must be gone.
func DropAccount(tx kv.Tx, now mail.Time, login mail.Login) error {
	old, err := accountTable.Get(tx, accountKey(login))
	if mail.IsUndecodable(err) {
		old, err = &Account{Login: login}, nil
	}
	if err != nil {
		return err
	}
	return errors.Join(indexAccount(tx, old, nil), setDomainCount(tx, login, 0), deletePresence(tx, now, login), tx.Delete(accountKey(login)))
}

// DropMailboxIndex deletes a login from the list of an account's user mailboxes. DropAccount does so too, unless the
// mailbox's record is damaged or missing.
func DropMailboxIndex(tx kv.Tx, owner, login mail.Login) error {
	if err := tx.Delete(mailboxTotalsKey(owner)); err != nil {
		return err
	}
	return tx.Delete(append(loginPrefix(mailboxIndexPrefix, owner), login...))
}

// DropDomain deletes a domain that is in the index of an account.
func DropDomain(tx kv.Tx, login mail.Login, name mail.Domain) error {
	d, err := domainTable.Get(tx, domainKey(name))
	isOwn := d != nil && d.Login == login
	if isOwn || mail.IsUndecodable(err) {
		err = tx.Delete(domainKey(name))
	}
	if err != nil {
		return err
	}
	n, err := domainCount(tx, login)
	if err != nil && !mail.IsUndecodable(err) {
		return err
	}
	return errors.Join(tx.Delete(domainIndexKey(login, name)), setDomainCount(tx, login, max(n, 1)-1))
}

// movedAuditBase is added to the numbers of the audit records from other clusters, so that their Seq differs from
// that of all local records.
const movedAuditBase = 1 << 48

// appendMovedAudit fills a page with the account's audit records from other clusters that precede a sequence number,
// or with the newest ones if before is 0. It skips undecodable records.
func (r Reader) appendMovedAudit(page AuditPage, a *Account, before uint64, limit int) (_ AuditPage, err error) {
	prefix := loginPrefix(movedAuditPrefix, a.Login)
	keys := kv.Prefix(prefix)
	if before != 0 {
		keys.From = binary.BigEndian.AppendUint64(slices.Clip(prefix), ^(before - movedAuditBase - 1))
	}
	for k, v := range r.R.Scan(keys.From, keys.To, &err) {
		var rec AuditRecord
		if len(k) != len(prefix)+8 || kv.Decode(v, &rec) != nil || a.CreatedAfter(rec.At) {
			continue
		}
		rec.Seq = movedAuditBase + ^binary.BigEndian.Uint64(k[len(prefix):])
		if len(page.Records) >= limit {
			page.Next = rec.Seq + 1
			break
		}
		page.Records, page.Since = append(page.Records, rec), rec.At
	}
	return page, err
}
