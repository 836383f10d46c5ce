package lists

import (
	"bytes"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Expire is the command that deletes expired entries. Lookups ignore them even before they are deleted.
type Expire struct {
	Limit int `cbor:"1,keyasint"` // maximum number of entries to delete
}

// Result implements command.WithResult.
func (Expire) Result() (_ ExpireResult) { return }

// ExpireResult is the result of Expire.
type ExpireResult struct {
	Entries int
	More    bool // more expired entries may remain
}

// Apply deletes up to c.Limit expired entries.
func (c Expire) Apply(tx kv.Tx, now mail.Time) (out ExpireResult, err error) {
	if c.Limit < 1 || c.Limit > MaxBatch {
		return out, mail.Failf(mail.Invalid, "cannot expire %d entries at once; use 1 to %d", c.Limit, MaxBatch)
	}
	var keys [][]byte
	for k := range tx.Scan([]byte(expiryPrefix), kv.PrefixEnd([]byte(expiryPrefix)), &err) {
		until, _, cerr := parseExpiryKey(k)
		if cerr == nil && until > now {
			break
		}
		if len(keys) >= c.Limit {
			out.More = true
			break
		}
		keys = append(keys, bytes.Clone(k))
	}
	if err != nil {
		return ExpireResult{}, err
	}
	for _, k := range keys {
		if err := expireEntry(tx, now, k); err != nil {
			return ExpireResult{}, err
		}
	}
	out.Entries = len(keys)
	return out, nil
}

// expireEntry deletes an expiry index record and the entry to which it refers. It tolerates a malformed index key
// and a missing, changed or damaged entry.
func expireEntry(tx kv.Tx, now mail.Time, indexKey []byte) error {
	if err := tx.Delete(indexKey); err != nil {
		return err
	}
	until, key, err := parseExpiryKey(indexKey)
	if err != nil {
		return nil // a malformed index key refers to no entry
	}
	e, err := entryTable.Get(tx, key)
	if err != nil && !mail.IsUndecodable(err) {
		return err
	}
	if e == nil || e.Until != until {
		return nil
	}
	return deleteEntry(tx, now, e)
}

// DeleteAccount deletes the list of a removed account. MaxAccountEntries keeps that small enough for one command.
func DeleteAccount(tx kv.Tx, now mail.Time, login mail.Login) error {
	prefix := listPrefix(login)
	var keys [][]byte
	var indexKeys [][]byte
	var err error
	for k, v := range tx.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		keys = append(keys, bytes.Clone(k))
		var e Entry
		if derr := kv.Decode(v, &e); derr == nil && e.Until != 0 { // Expire cleans up the index record of a damaged entry
			indexKeys = append(indexKeys, expiryKey(e.Until, k))
		}
	}
	if err != nil || len(keys) == 0 {
		return err
	}
	if err := updateMeta(tx, now, login, -len(keys)); err != nil {
		return err
	}
	return kv.DeleteKeys(tx, append(indexKeys, keys...))
}
