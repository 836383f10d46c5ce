package lists

import (
	"bytes"
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Put is the command that adds, changes and removes entries. A failed item does not affect the others.
type Put struct {
	Items []Item `cbor:"1,keyasint"`
	By    string `cbor:"2,keyasint"` // recorded in the entries and the audit log
}

// Result implements command.WithResult.
func (Put) Result() (_ []PutResult) { return }

// Item is one entry to write or remove.
type Item struct {
	Entry  Entry `cbor:"1,keyasint"`
	Remove bool  `cbor:"2,keyasint,omitempty"` // remove the entry with this key, whatever its action; Entry.Reason says why
}

// PutResult is the result of one Item.
type PutResult struct {
	Entry     Entry  // the stored or removed entry
	Previous  Entry  `cbor:"Was"`  // zero if there was none
	Unchanged bool   `cbor:"Same"` // an equivalent entry existed, so nothing was written
	ErrorKind uint8  `cbor:"Kind"` // the mail.Kind of the failure
	ErrorText string `cbor:"Text"` // empty on success
}

// Err returns the item's failure, or nil.
func (r *PutResult) Err() error {
	if r.ErrorText == "" {
		return nil
	}
	return mail.Fail(mail.Kind(r.ErrorKind), r.ErrorText)
}

func failure(kind mail.Kind, format string, args ...any) PutResult {
	return PutResult{ErrorKind: uint8(kind), ErrorText: fmt.Sprintf(format, args...)}
}

// Apply applies the items and returns one result for each. It calls checkOwner once for each customer entry to be
// written, to verify that the account exists and owns the domain.
func (c Put) Apply(tx kv.Tx, now mail.Time, checkOwner func(mail.Login, mail.Domain) error) ([]PutResult, error) {
	out := make([]PutResult, len(c.Items))
	for i, it := range c.Items {
		var err error
		switch {
		case i >= MaxBatch:
			out[i] = failure(mail.Limit, "too many entries in one command: %d (limit %d)", len(c.Items), MaxBatch)
		case it.Remove:
			out[i], err = removeByKey(tx, now, it.Entry.Key())
		default:
			e := it.Entry
			e.By, e.At = c.By, now
			out[i], err = putEntry(tx, now, e, checkOwner)
		}
		if err != nil {
			return nil, err
		}
	}
	return out, nil
}

func putEntry(tx kv.Tx, now mail.Time, e Entry, checkOwner func(mail.Login, mail.Domain) error) (PutResult, error) {
	if err := e.validate(); err != nil {
		return failure(mail.Invalid, "%v", err), nil
	}
	if !e.IsActive(now) {
		return failure(mail.Invalid, "%s: the expiry time is in the past", e.Pattern), nil
	}
	if e.Account != "" {
		err := checkOwner(e.Account, e.Domain)
		if err != nil && mail.KindOf(err) != mail.NotFound && !mail.IsUndecodable(err) {
			return PutResult{}, err
		} else if err != nil {
			return failure(mail.KindOf(err), "%v", err), nil
		}
	}
	old, err := getPrevious(tx, e.Key())
	if err != nil {
		return PutResult{}, err
	}
	if old != nil && old.Equivalent(&e) {
		return PutResult{Entry: *old, Previous: *old, Unchanged: true}, nil
	}
	if old == nil {
		if r, err := checkLimits(tx, e.Account); err != nil || r.ErrorText != "" {
			return r, err
		}
	}
	res, delta := PutResult{Entry: e}, 1
	if old != nil {
		res.Previous, delta = *old, 0
	}
	if err := updateMeta(tx, now, e.Account, delta); err != nil {
		return PutResult{}, err
	}
	key := entryKey(e.Key())
	if err := updateExpiryIndex(tx, key, old, &e); err != nil {
		return PutResult{}, err
	}
	return res, entryTable.Put(tx, key, e)
}

// getPrevious returns the entry that is about to be replaced or removed. An undecodable entry yields a placeholder,
// so that it can be overwritten.
func getPrevious(tx kv.Tx, k Key) (*Entry, error) {
	old, err := entryTable.Get(tx, entryKey(k))
	if mail.IsUndecodable(err) {
		return &Entry{Account: k.Account, Domain: k.Domain, Pattern: k.Pattern, Reason: "(its row was damaged)"}, nil
	}
	return old, err
}

func checkLimits(tx kv.Tx, login mail.Login) (PutResult, error) {
	for _, bound := range []struct {
		key   []byte
		limit int
		label string
	}{{metaKey(login), entryLimit(login), "this list has"}, {[]byte(totalKey), MaxEntries, "all lists together have"}} {
		meta, err := loadMeta(tx, bound.key)
		if err != nil {
			return PutResult{}, err
		}
		if meta.Count >= bound.limit {
			return failure(mail.Limit, "%s reached the limit of %d entries; remove some, or block a network or domain instead", bound.label, meta.Count), nil
		}
	}
	return PutResult{}, nil
}

func entryLimit(login mail.Login) int {
	if login == "" {
		return MaxProviderEntries
	}
	return MaxAccountEntries
}

// updateExpiryIndex replaces the expiry index record of old with that of e. Either may be nil.
func updateExpiryIndex(tx kv.Tx, key []byte, old, e *Entry) error {
	if old != nil && old.Until != 0 {
		if err := tx.Delete(expiryKey(old.Until, key)); err != nil {
			return err
		}
	}
	if e == nil || e.Until == 0 {
		return nil
	}
	return tx.Set(expiryKey(e.Until, key), nil)
}

// loadMeta reads a Meta record. If it cannot be decoded, it is rebuilt by counting the entries.
func loadMeta(tx kv.Tx, key []byte) (Meta, error) {
	meta, err := metaTable.Get(tx, key)
	switch {
	case err == nil && meta == nil:
		return Meta{}, nil
	case err == nil:
		return *meta, nil
	case !mail.IsUndecodable(err):
		return Meta{}, err
	}
	var rebuilt Meta
	lower, upper := append(bytes.Clone(key), 0), append(bytes.Clone(key), 1)
	if string(key) == totalKey {
		lower, upper = []byte(keyPrefix), key
	}
	err = nil
	for k := range tx.Scan(lower, upper, &err) {
		if isEntryKey(k) {
			rebuilt.Count++
		}
	}
	return rebuilt, err
}

// updateMeta adds delta to the list's count and the total count, and advances their version. It must be called
// before the entries change. The version is at least the current time, so it is never reused, even after all
// records have been deleted.
func updateMeta(tx kv.Tx, now mail.Time, login mail.Login, delta int) error {
	total, err := loadMeta(tx, []byte(totalKey))
	if err != nil {
		return err
	}
	own, err := loadMeta(tx, metaKey(login))
	if err != nil {
		return err
	}
	total.Version = max(total.Version+1, uint64(now))
	total.Count += delta
	own.Version, own.Count = total.Version, own.Count+delta
	if err := metaTable.Put(tx, []byte(totalKey), total); err != nil {
		return err
	}
	if own.Count <= 0 {
		return tx.Delete(metaKey(login))
	}
	return metaTable.Put(tx, metaKey(login), own)
}

func removeByKey(tx kv.Tx, now mail.Time, k Key) (PutResult, error) {
	old, err := getPrevious(tx, k)
	if err != nil {
		return PutResult{}, err
	}
	if old == nil {
		return failure(mail.NotFound, "there is no entry for %s", k), nil
	}
	return PutResult{Entry: *old, Previous: *old}, deleteEntry(tx, now, old)
}

func deleteEntry(tx kv.Tx, now mail.Time, e *Entry) error {
	if err := updateMeta(tx, now, e.Account, -1); err != nil {
		return err
	}
	key := entryKey(e.Key())
	if err := updateExpiryIndex(tx, key, e, nil); err != nil {
		return err
	}
	return tx.Delete(key)
}
