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
	allRows  = "L/"
	totalKey = allRows + "\xfe"
	endRows  = allRows + "\xff"
)

// Head says how many entries there are, and changes with each of them.
type Head struct {
	Version uint64 `cbor:"1,keyasint"` // grows; the same one never stands for two lists
	Count   int    `cbor:"2,keyasint"`
}

func headKey(login mail.Login) []byte { return []byte(allRows + string(login)) }

// listPrefix begins the entries of an account.
func listPrefix(login mail.Login) []byte { return append(headKey(login), 0) }

func entryKey(k Key) []byte {
	return append(append(append(listPrefix(k.Account), k.Domain...), 0), k.Whom...)
}

// isEntry tells an entry's key from that of a head; rows of ends stand elsewhere.
func isEntry(key []byte) bool { return bytes.IndexByte(key, 0) >= 0 }

// endKey is the row by which an entry's end is found.
func endKey(until mail.Time, entry []byte) []byte {
	return append(binary.BigEndian.AppendUint64([]byte(endRows), uint64(until)), entry[len(allRows):]...)
}

func cutEnd(key []byte) (until mail.Time, entry []byte, err error) {
	if len(key) < len(endRows)+8 {
		return 0, nil, broken(key, fmt.Errorf("it is too short"))
	}
	rest := key[len(endRows):]
	return mail.Time(binary.BigEndian.Uint64(rest)), append([]byte(allRows), rest[8:]...), nil
}

func broken(key []byte, err error) error {
	return &mail.Error{Op: "lists", Kind: mail.Broken, Err: fmt.Errorf("record %q: %w", key, err)}
}

// Entries and list heads share one prefix; isEntry tells their keys apart.
var (
	entryTable = kv.Table[Entry]{Prefix: allRows, DecodeError: broken}
	headTable  = kv.Table[Head]{Prefix: allRows, DecodeError: broken}
)

// Reader reads the lists. Errors are those of the disk, or mail.Broken for a row that does not
// decode; a sequence passes over such a row and sets the error at its end.
type Reader struct{ R kv.Reader }

// Version changes with each change of an account's list, or the provider's; 0: it is empty. It
// costs one small row.
func (r Reader) Version(login mail.Login) (uint64, error) {
	h, err := headTable.Get(r.R, headKey(login))
	if err != nil || h == nil {
		return 0, err
	}
	return h.Version, nil
}

// List reads the whole list of an account, or the provider's. Rows that do not decode are left
// out: the others still count, and the error tells of them.
func (r Reader) List(login mail.Login) (*List, error) {
	// Before the entries: those that are read after it are of this version or newer.
	version, err := r.Version(login)
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	var all []Entry
	for e := range r.Entries(login, Key{}, &err) {
		all = append(all, e)
	}
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	return NewList(version, all), err
}

// Entry reads one entry; nil: there is none.
func (r Reader) Entry(k Key) (*Entry, error) { return entryTable.Get(r.R, entryKey(k)) }

// Entries gives the entries of one account, or the provider's, after a key: those for all mail
// first, then domain by domain, in order of whom they are about. The zero Key is before them.
func (r Reader) Entries(login mail.Login, after Key, errp *error) iter.Seq[Entry] {
	prefix := listPrefix(login)
	lower := prefix
	if after.Whom != "" {
		lower = append(entryKey(Key{login, after.Domain, after.Whom}), 0)
	}
	return r.scan(lower, kv.PrefixEnd(prefix), errp)
}

// All gives the entries of the provider, then those of all accounts, after a key.
func (r Reader) All(after Key, errp *error) iter.Seq[Entry] {
	lower := []byte(allRows)
	if after.Whom != "" {
		lower = append(entryKey(after), 0)
	}
	return r.scan(lower, []byte(totalKey), errp)
}

func (r Reader) scan(lower, upper []byte, errp *error) iter.Seq[Entry] {
	return kv.ScanFunc(r.R, kv.Range{From: lower, To: upper}, errp, func(k, v []byte) (*Entry, error) {
		if !isEntry(k) {
			return nil, nil
		}
		return entryTable.Decode(k, v)
	})
}

// Expirable reports whether an entry has ended that still has its row.
func (r Reader) Expirable(now mail.Time) (bool, error) {
	var err error
	for k := range r.R.Scan([]byte(endRows), kv.PrefixEnd([]byte(endRows)), &err) {
		until, _, cerr := cutEnd(k)
		return cerr != nil || until <= now, nil
	}
	return false, err
}

// String is how the audit and errors name an entry: "spammer@example.net for account jansen".
func (k Key) String() string {
	var b strings.Builder
	b.WriteString(string(k.Whom))
	if k.Domain != "" {
		b.WriteString(" for domain " + string(k.Domain))
	} else if k.Account != "" {
		b.WriteString(" for account " + string(k.Account))
	}
	return b.String()
}
