package learned

import (
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A deleted account may leave a hundred thousand records. A tombstone marks them, and Expire deletes them
// gradually. If the login is reused before then, the remaining records are deleted immediately.

// DeleteAccount marks the records of a removed account for deletion. The account's domains must already have been
// deleted.
func DeleteAccount(tx kv.Tx, login mail.Login) error {
	if hasRecords, err := (Reader{tx}).hasRecords(login); err != nil || !hasRecords {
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
