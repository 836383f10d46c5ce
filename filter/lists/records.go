package lists

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Meta holds a list's entry count and a version that changes with every modification.
type Meta struct {
	Version uint64 `cbor:"1,keyasint"` // increases and is never reused
	Count   int    `cbor:"2,keyasint"`
}

func metaKey(login mail.Login) []byte { return []byte(keyPrefix + string(login)) }

// listPrefix returns the key prefix of an account's entries.
func listPrefix(login mail.Login) []byte { return append(metaKey(login), 0) }

func entryKey(k Key) []byte {
	return append(append(append(listPrefix(k.Account), k.Domain...), 0), k.Pattern...)
}

// isEntryKey distinguishes an entry's key from a Meta key. It must not be given expiry index keys.
func isEntryKey(key []byte) bool { return bytes.IndexByte(key, 0) >= 0 }

// expiryKey returns the expiry index key for an entry's key.
func expiryKey(until mail.Time, entry []byte) []byte {
	return append(binary.BigEndian.AppendUint64([]byte(expiryPrefix), uint64(until)), entry[len(keyPrefix):]...)
}

func parseExpiryKey(key []byte) (until mail.Time, entry []byte, err error) {
	if len(key) < len(expiryPrefix)+8 {
		return 0, nil, decodeError(key, fmt.Errorf("it is too short"))
	}
	rest := key[len(expiryPrefix):]
	return mail.Time(binary.BigEndian.Uint64(rest)), append([]byte(keyPrefix), rest[8:]...), nil
}

func decodeError(key []byte, err error) error {
	return &mail.Error{Op: "lists", Kind: mail.Broken, Err: fmt.Errorf("record %q: %w", key, err)}
}

// Entries and Meta records share one prefix; isEntryKey distinguishes their keys.
var (
	entryTable = kv.Table[Entry]{Prefix: keyPrefix, DecodeError: decodeError}
	metaTable  = kv.Table[Meta]{Prefix: keyPrefix, DecodeError: decodeError}
)

// Reader reads the lists. It returns storage errors, or mail.Broken for an undecodable record. Iterators skip such
// records and set the error at the end.
type Reader struct{ R kv.Reader }

// Version returns the version of an account's or the provider's list, or 0 if the list is empty. It reads one small
// record.
func (r Reader) Version(login mail.Login) (uint64, error) {
	meta, err := metaTable.Get(r.R, metaKey(login))
	if err != nil || meta == nil {
		return 0, err
	}
	return meta.Version, nil
}

// List loads an account's or the provider's whole list. If some entries are undecodable, it returns the others
// together with a mail.Broken error.
func (r Reader) List(login mail.Login) (*List, error) {
	// Read the version first, so that the entries are at least that new.
	version, err := r.Version(login)
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	var entries []Entry
	for e := range r.Entries(login, Key{}, &err) {
		entries = append(entries, e)
	}
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	return NewList(version, entries), err
}

// Entry returns the entry with key k, or nil if there is none.
func (r Reader) Entry(k Key) (*Entry, error) { return entryTable.Get(r.R, entryKey(k)) }

// Entries iterates over an account's or the provider's entries that follow after, or all of them if after is the
// zero Key. They are ordered by domain, with account-wide entries first, and then by pattern.
func (r Reader) Entries(login mail.Login, after Key, errp *error) iter.Seq[Entry] {
	prefix := listPrefix(login)
	lower := prefix
	if after.Pattern != "" {
		lower = append(entryKey(Key{login, after.Domain, after.Pattern}), 0)
	}
	return r.scan(lower, kv.PrefixEnd(prefix), errp)
}

// All is like Entries, but iterates over the provider's entries and then those of all accounts.
func (r Reader) All(after Key, errp *error) iter.Seq[Entry] {
	lower := []byte(keyPrefix)
	if after.Pattern != "" {
		lower = append(entryKey(after), 0)
	}
	return r.scan(lower, []byte(totalKey), errp)
}

func (r Reader) scan(lower, upper []byte, errp *error) iter.Seq[Entry] {
	return kv.ScanFunc(r.R, kv.Range{From: lower, To: upper}, errp, func(k, v []byte) (*Entry, error) {
		if !isEntryKey(k) {
			return nil, nil
		}
		return entryTable.Decode(k, v)
	})
}

// HasExpired reports whether any expired entry is still stored.
func (r Reader) HasExpired(now mail.Time) (bool, error) {
	var err error
	for k := range r.R.Scan([]byte(expiryPrefix), kv.PrefixEnd([]byte(expiryPrefix)), &err) {
		until, _, cerr := parseExpiryKey(k)
		return cerr != nil || until <= now, nil
	}
	return false, err
}

// String describes the key for the audit log and errors, as in "spammer@example.net for account jansen".
func (k Key) String() string {
	var b strings.Builder
	b.WriteString(string(k.Pattern))
	if k.Domain != "" {
		b.WriteString(" for domain " + string(k.Domain))
	} else if k.Account != "" {
		b.WriteString(" for account " + string(k.Account))
	}
	return b.String()
}

// Import stores an entry of an account that comes from another cluster. It must not exist yet.
func Import(tx kv.Tx, now mail.Time, e Entry) error {
	key := entryKey(e.Key())
	return errors.Join(updateMeta(tx, now, e.Account, 1), updateExpiryIndex(tx, key, nil, &e), entryTable.Put(tx, key, e))
}

// Drop deletes the existing entry with key k, even if it is undecodable.
func Drop(tx kv.Tx, now mail.Time, k Key) error {
	old, err := getPrevious(tx, k)
	if err != nil || old == nil {
		return err
	}
	return deleteEntry(tx, now, old)
}
