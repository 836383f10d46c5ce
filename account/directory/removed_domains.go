package directory

import (
	"bytes"
	"encoding/binary"
	"errors"
	"iter"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// When a domain leaves an account, its data is retained under keys that mail processing never reads.
// See doc/design/queue.md. These are the tags in the keys under retainedPrefix.
const (
	recordTag     = 'k' // followed by the key of a retained record, whose value it holds
	recipientsTag = 'r' // followed by a chunk number: a part of the recipient list, one local part per line
)

// recipientsPerChunk limits the size of one stored part of a recipient list.
const recipientsPerChunk = 500

// MaxExpiredDomains is the most domains that one ExpireDomains command purges.
const MaxExpiredDomains = 50

// AccountDomain identifies a domain in one account.
type AccountDomain struct {
	Login mail.Login  `cbor:"1,keyasint"`
	Name  mail.Domain `cbor:"2,keyasint"`
}

// RemovedDomain describes the data retained for a domain that was removed from an account, or moved
// to another one. For the record without a login, see RecordRemoval.
type RemovedDomain struct {
	AccountDomain `cbor:"-"`

	AccountCreated mail.Time `cbor:"1,keyasint"` // distinguishes the account from a later one with the same login
	Removed        mail.Time `cbor:"2,keyasint"`
	Until          mail.Time `cbor:"3,keyasint"`

	Filter     map[string]string `cbor:"4,keyasint,omitempty"` // the domain's filter settings
	DKIMKeys   int               `cbor:"5,keyasint,omitempty"`
	Forwards   int               `cbor:"6,keyasint,omitempty"`
	Recipients int               `cbor:"7,keyasint,omitempty"`
	Mirror     bool              `cbor:"8,keyasint,omitempty"` // the domain had a mirror, which account/mirror/catalog retains

	AddressRoutes []AddressRoute `cbor:"20,keyasint,omitempty"`
	Subdomains    bool           `cbor:"23,keyasint,omitempty"` // set only by RecordRemoval

	// Kind and Addresses are those of a domain with user mailboxes.
	Kind      DomainKind `cbor:"21,keyasint,omitempty"`
	Addresses []string   `cbor:"22,keyasint,omitempty"`
}

// Restorable reports whether the data may be restored to the account that was created at the given time.
func (d *RemovedDomain) Restorable(accountCreated, now mail.Time) bool {
	return d != nil && d.AccountCreated == accountCreated && now < d.Until
}

// RetainedData is the bulk of a removed domain's data.
type RetainedData struct {
	Records    []RetainedRecord
	Recipients []string // local parts
}

// RetainedRecord is a record of another package, which is restored byte for byte.
type RetainedRecord struct{ Key, Value []byte }

// PurgeDomain destroys the retained data of a removed domain before it expires.
type PurgeDomain struct {
	Domain AccountDomain `cbor:"1,keyasint"`
	By     string        `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (PurgeDomain) NoResult() {}

// ExpireDomains destroys the retained data of up to MaxExpiredDomains domains whose retention has ended.
type ExpireDomains struct{}

func loginPrefix(prefix string, login mail.Login) []byte {
	return append(joinKey(prefix, string(login)), 0)
}

func (d AccountDomain) key(prefix string) []byte {
	return append(loginPrefix(prefix, d.Login), d.Name...)
}

func (d AccountDomain) dataPrefix() []byte { return append(d.key(retainedPrefix), 0) }

func expiryBound(t mail.Time) []byte {
	return binary.BigEndian.AppendUint64([]byte(expiryPrefix), uint64(t))
}

func (d AccountDomain) expiryKey(until mail.Time) []byte { return d.key(string(expiryBound(until))) }

func accountDomainOf(keySuffix []byte) AccountDomain {
	login, name, _ := bytes.Cut(keySuffix, []byte{0})
	return AccountDomain{mail.Login(login), mail.Domain(name)}
}

// decodeRemoved treats a record that does not decode as expired, so that it can still be purged.
func decodeRemoved(key, value []byte) (d RemovedDomain) {
	if kv.Decode(value, &d) != nil {
		d = RemovedDomain{}
	}
	d.AccountDomain = accountDomainOf(key[len(removedPrefix):])
	return d
}

// RemovedDomain returns what is retained of a domain for an account, or nil if there is nothing.
func (r Reader) RemovedDomain(d AccountDomain) (*RemovedDomain, error) {
	key := d.key(removedPrefix)
	v, err := r.R.Get(key)
	if err != nil || v == nil {
		return nil, err
	}
	return new(decodeRemoved(key, v)), nil
}

// RemovedDomains iterates over the removed domains of an account, or over all records if login is empty. If after is
// not nil, it starts at the following domain.
func (r Reader) RemovedDomains(login mail.Login, after *RemovedDomain, err *error) iter.Seq[RemovedDomain] {
	return func(yield func(RemovedDomain) bool) {
		prefix := []byte(removedPrefix)
		if login != "" {
			prefix = loginPrefix(removedPrefix, login)
		}
		from := prefix
		if after != nil {
			from = append(after.key(removedPrefix), 0)
		}
		for k, v := range r.R.Scan(from, kv.PrefixEnd(prefix), err) {
			if !yield(decodeRemoved(k, v)) {
				return
			}
		}
	}
}

// ExpiredDomains returns up to limit removed domains whose retention has ended, oldest first.
// Only AccountDomain and Until are set.
func (r Reader) ExpiredDomains(now mail.Time, limit int) (expired []RemovedDomain, err error) {
	for k := range r.R.Scan([]byte(expiryPrefix), expiryBound(now+1), &err) {
		if k = k[len(expiryPrefix):]; len(k) < 8 {
			continue
		}
		expired = append(expired, RemovedDomain{AccountDomain: accountDomainOf(k[8:]), Until: mail.Time(binary.BigEndian.Uint64(k))})
		if len(expired) == limit {
			break
		}
	}
	return expired, err
}

// RetainedData returns the records and the recipient list of a removed domain.
func (r Reader) RetainedData(d AccountDomain) (data RetainedData, err error) {
	prefix := d.dataPrefix()
	for k, v := range r.R.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		switch k = k[len(prefix):]; {
		case bytes.HasPrefix(k, []byte{recordTag}):
			data.Records = append(data.Records, RetainedRecord{bytes.Clone(k[1:]), bytes.Clone(v)})
		case bytes.HasPrefix(k, []byte{recipientsTag}):
			for local := range bytes.FieldsFuncSeq(v, func(r rune) bool { return r == '\n' }) {
				data.Recipients = append(data.Recipients, string(local))
			}
		}
	}
	return data, err
}

// Retain stores d and its data. The caller has deleted any earlier record of the same account and domain.
func (d *RemovedDomain) Retain(tx kv.Tx, data RetainedData) error {
	for _, r := range data.Records {
		if err := tx.Set(slices.Concat(d.dataPrefix(), []byte{recordTag}, r.Key), r.Value); err != nil {
			return err
		}
	}
	n := uint32(0)
	for chunk := range slices.Chunk(data.Recipients, recipientsPerChunk) {
		var lines []byte
		for _, local := range chunk {
			lines = append(append(lines, local...), '\n')
		}
		if err := tx.Set(binary.BigEndian.AppendUint32(append(d.dataPrefix(), recipientsTag), n), lines); err != nil {
			return err
		}
		n++
	}
	return errors.Join(tx.Set(d.expiryKey(d.Until), nil), tx.Set(d.key(removedPrefix), kv.Encode(d)))
}

// DeleteRemoved deletes removed domains and their data.
func DeleteRemoved(tx kv.Tx, domains ...RemovedDomain) (err error) {
	var keys [][]byte // collected first, because every uncommitted write slows down later scans
	for _, d := range domains {
		keys = append(keys, d.key(removedPrefix), d.expiryKey(d.Until))
		for k := range tx.Scan(d.dataPrefix(), kv.PrefixEnd(d.dataPrefix()), &err) {
			keys = append(keys, bytes.Clone(k))
		}
		if err != nil {
			return err
		}
	}
	return kv.DeleteKeys(tx, keys)
}
