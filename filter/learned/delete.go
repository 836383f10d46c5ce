package learned

import (
	"errors"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A deleted account may leave a hundred thousand records. A tombstone marks them, and Expire deletes them
// gradually. If the login is reused before then, the remaining records are deleted immediately.

// DeleteAccount marks the records of a removed account for deletion. The account's domains must already have been
// deleted.
func DeleteAccount(tx kv.Tx, login mail.Login) error {
	if hasRecords, err := (Reader{R: tx}).hasRecords(login); err != nil || !hasRecords {
		return err
	}
	return tx.Set(recordKey(sharedLogin, kindTombstone, string(login)), nil)
}

// PurgeDeletedAccount deletes all records left by a deleted account with the same login. It is called whenever an
// account is stored.
func PurgeDeletedAccount(tx kv.Tx, now mail.Time, login mail.Login) error {
	tombstone := recordKey(sharedLogin, kindTombstone, string(login))
	if v, err := tx.Get(tombstone); err != nil || v == nil {
		return err
	}
	w, err := newWriter(tx, now)
	if err != nil {
		return err
	}
	if _, err := w.deletePrefix(accountPrefix(login), 0); err != nil {
		return err
	}
	if err := tx.Delete(tombstone); err != nil {
		return err
	}
	return w.flush()
}

// DeleteDomain deletes the recipient list of a domain that has left an account, and invalidates its verification
// results. The next owner must not see which addresses existed.
func DeleteDomain(tx kv.Tx, now mail.Time, login mail.Login, domain mail.Domain) error {
	w, err := newWriter(tx, now)
	if err != nil {
		return err
	}
	key := recordKey(login, kindDomain, string(domain))
	d, _, err := getLenient[Domain](tx, key)
	if err != nil {
		return err
	}
	if d.List.Addresses > 0 {
		w.sizes.Listed = max(0, w.sizes.Listed-int64(d.List.Addresses))
		if _, err := w.deletePrefix(listKey(login, domain, ""), 0); err != nil {
			return err
		}
	}
	hasRecords, err := kv.Any(tx, kv.Prefix(verificationKey(login, domain, "")))
	if err != nil {
		return err
	}
	switch old := d; {
	case hasRecords:
		d = Domain{ResetAt: now}
		if err := tx.Set(key, kv.Encode(d)); err != nil {
			return err
		}
	case old != Domain{}:
		if err := tx.Delete(key); err != nil {
			return err
		}
	}
	return w.flush()
}

// deletePrefix deletes up to limit records with a prefix, or all if limit is 0, and returns their number.
func (w *writer) deletePrefix(prefix []byte, limit int) (int, error) {
	keys, err := kv.Keys(w.tx, kv.Prefix(prefix), limit)
	if err != nil {
		return 0, err
	}
	for _, k := range keys {
		_, kind, _, _ := parseKey(k)
		if err := w.delete(k, kind); err != nil {
			return 0, err
		}
	}
	return len(keys), nil
}

// hasRecords reports whether an account has any records in this package.
func (r Reader) hasRecords(login mail.Login) (bool, error) {
	return kv.Any(r.R, kv.Prefix(accountPrefix(login)))
}

// Import stores a record of an account that comes from another cluster. It must not exist yet. Like any other
// record, it is dropped if its kind is at its limit, unless it is part of a recipient list.
func Import(tx kv.Tx, now mail.Time, key, value []byte) error {
	w, err := newWriter(tx, now)
	if err != nil {
		return err
	}
	_, kind, _, _ := parseKey(key)
	if w.sizes.Listed += listedIn(kind, value); w.sizes.Listed > MaxListed {
		return mail.Failf(mail.Limit, "the recipient lists of all domains would exceed %d addresses; remove unused lists", MaxListed)
	}
	return errors.Join(w.put(key, kind, false, value), w.flush())
}

// Drop deletes an existing record of an account that has left for another cluster.
func Drop(tx kv.Tx, now mail.Time, key, value []byte) error {
	w, err := newWriter(tx, now)
	if err != nil {
		return err
	}
	_, kind, _, _ := parseKey(key)
	w.sizes.Listed = max(0, w.sizes.Listed-listedIn(kind, value))
	return errors.Join(w.delete(key, kind), w.flush())
}

// Listed returns the number of addresses in the recipient lists of an account.
func (r Reader) Listed(login mail.Login) (n int64, err error) {
	keys := kv.Prefix(recordKey(login, kindDomain, ""))
	for _, v := range r.R.Scan(keys.From, keys.To, &err) {
		n += listedIn(kindDomain, v)
	}
	return n, err
}

// listedIn returns how much a record contributes to Sizes.Listed.
func listedIn(kind recordKind, value []byte) int64 {
	var d Domain
	if kind != kindDomain || kv.Decode(value, &d) != nil {
		return 0
	}
	return min(max(0, int64(d.List.Addresses)), MaxListed+1)
}
