package learned

import (
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// An account may leave a hundred thousand rows behind. They go by and by, as what is past its
// life does (Expire); a row says so, and whoever takes the login before is rid of them at once.

// Leave is said of an account that is removed, and has no domains.
func Leave(tx kv.Tx, login mail.Login) error {
	if any, err := (Reader{tx}).remains(login); err != nil || !any {
		return err
	}
	return tx.Set(keyOf(shared, goneRow, string(login)), nil)
}

// Enter is said of an account that is put: nothing is left of one before it.
func Enter(tx kv.Tx, now mail.Time, login mail.Login) error {
	mark := keyOf(shared, goneRow, string(login))
	if v, err := tx.Get(mark); err != nil || v == nil {
		return err
	}
	b, err := open(tx, now)
	if err != nil {
		return err
	}
	if _, err := b.clear(ofLogin(login), 0); err != nil {
		return err
	}
	if err := tx.Delete(mark); err != nil {
		return err
	}
	return b.close()
}

// LeaveDomain is said of a domain that is an account's no more. Whoever has it next must not
// see who had an address there.
func LeaveDomain(tx kv.Tx, now mail.Time, login mail.Login, domain mail.Domain) error {
	b, err := open(tx, now)
	if err != nil {
		return err
	}
	key := keyOf(login, domainRow, string(domain))
	d, _, err := hint[Domain](tx, key)
	if err != nil {
		return err
	}
	if d.List.Addresses > 0 {
		b.sizes.Listed = max(0, b.sizes.Listed-int64(d.List.Addresses))
		if _, err := b.clear(listKey(login, domain, ""), 0); err != nil {
			return err
		}
	}
	any, err := kv.Any(tx, kv.Prefix(heardKey(login, domain, "")))
	if err != nil {
		return err
	}
	switch was := d; {
	case any:
		d = Domain{Reset: now}
		if err := tx.Set(key, kv.Encode(d)); err != nil {
			return err
		}
	case was != Domain{}:
		if err := tx.Delete(key); err != nil {
			return err
		}
	}
	return b.close()
}

// clear deletes the rows of a prefix, at most so many (0: all).
func (b *book) clear(prefix []byte, most int) (int, error) {
	keys, err := kv.Keys(b.tx, kv.Prefix(prefix), most)
	if err != nil {
		return 0, err
	}
	for _, k := range keys {
		_, kind, _, _ := cutKey(k)
		if err := b.drop(k, kind); err != nil {
			return 0, err
		}
	}
	return len(keys), nil
}

// remains reports whether there are rows of an account.
func (r Reader) remains(login mail.Login) (bool, error) {
	return kv.Any(r.R, kv.Prefix(ofLogin(login)))
}
