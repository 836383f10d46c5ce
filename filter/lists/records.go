package lists

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"iter"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The rows of this package. The provider's login is empty. A login is ASCII, so what is all
// accounts' together stands behind them.
//
//	L/<login>                         Head of an account's list; no row for an empty list
//	L/<login> 0 <domain> 0 <whom>     Entry
//	L/ 0xfe                           Head of all together
//	L/ 0xff <until, 8 bytes> <rest>   empty: the entry L/<rest> ends then
const (
	keyPrefix    = "L/"
	totalKey     = keyPrefix + "\xfe"
	expiryPrefix = keyPrefix + "\xff"
)

// Meta says how many entries there are, and changes with each of them.
type Meta struct {
	Version uint64 `cbor:"1,keyasint"` // grows; the same one never stands for two lists
	Count   int    `cbor:"2,keyasint"`
}

func metaKey(login mail.Login) []byte { return []byte(keyPrefix + string(login)) }

// listPrefix begins the entries of an account.
func listPrefix(login mail.Login) []byte { return append(metaKey(login), 0) }

func entryKey(k Key) []byte {
	return append(append(append(listPrefix(k.Account), k.Domain...), 0), k.Pattern...)
}

// isEntryKey tells an entry's key from that of a head; rows of ends stand elsewhere.
func isEntryKey(key []byte) bool { return bytes.IndexByte(key, 0) >= 0 }

// expiryKey is the row by which an entry's end is found.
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

// Entries and list heads share one prefix; isEntryKey tells their keys apart.
var (
	entryTable = kv.Table[Entry]{Prefix: keyPrefix, DecodeError: decodeError}
	metaTable  = kv.Table[Meta]{Prefix: keyPrefix, DecodeError: decodeError}
)

// Reader reads the lists. Errors are those of the disk, or mail.Broken for a row that does not
// decode; a sequence passes over such a row and sets the error at its end.
type Reader struct{ R kv.Reader }

// Version changes with each change of an account's list, or the provider's; 0: it is empty. It
// costs one small row.
func (r Reader) Version(login mail.Login) (uint64, error) {
	meta, err := metaTable.Get(r.R, metaKey(login))
	if err != nil || meta == nil {
		return 0, err
	}
	return meta.Version, nil
}

// List reads the whole list of an account, or the provider's. Rows that do not decode are left
// out: the others still count, and the error tells of them.
func (r Reader) List(login mail.Login) (*List, error) {
	// Before the entries: those that are read after it are of this version or newer.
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

// Entry reads one entry; nil: there is none.
func (r Reader) Entry(k Key) (*Entry, error) { return entryTable.Get(r.R, entryKey(k)) }

// Entries gives the entries of one account, or the provider's, after a key: those for all mail
// first, then domain by domain, in order of whom they are about. The zero Key is before them.
func (r Reader) Entries(login mail.Login, after Key, errp *error) iter.Seq[Entry] {
	prefix := listPrefix(login)
	lower := prefix
	if after.Pattern != "" {
		lower = append(entryKey(Key{login, after.Domain, after.Pattern}), 0)
	}
	return r.scan(lower, kv.PrefixEnd(prefix), errp)
}

// All gives the entries of the provider, then those of all accounts, after a key.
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

// HasExpired reports whether an entry has ended that still has its row.
func (r Reader) HasExpired(now mail.Time) (bool, error) {
	var err error
	for k := range r.R.Scan([]byte(expiryPrefix), kv.PrefixEnd([]byte(expiryPrefix)), &err) {
		until, _, cerr := parseExpiryKey(k)
		return cerr != nil || until <= now, nil
	}
	return false, err
}

// String is how the audit and errors name an entry: "spammer@example.net for account jansen".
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
