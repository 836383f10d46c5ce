package learned

import (
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// An account may leave a hundred thousand rows behind. They go by and by, as what is past its
// life does (Expire); a row says so, and whoever takes the login before is rid of them at once.

// DeleteAccount is said of an account that is removed, and has no domains.
func DeleteAccount(tx kv.Tx, login mail.Login) error {
	if hasRecords, err := (Reader{tx}).hasRecords(login); err != nil || !hasRecords {
		return err
	}
	return tx.Set(recordKey(sharedLogin, kindTombstone, string(login)), nil)
}

// PurgeDeletedAccount is said of an account that is put: nothing is left of one before it.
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

// DeleteDomain is said of a domain that is an account's no more. Whoever has it next must not
// see who had an address there.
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

// deletePrefix deletes the rows of a prefix, at most so many (0: all).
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

// hasRecords reports whether there are rows of an account.
func (r Reader) hasRecords(login mail.Login) (bool, error) {
	return kv.Any(r.R, kv.Prefix(accountPrefix(login)))
}
