package directory

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"iter"
	"math"
	"slices"
	"strings"
	"unicode"

	"bsmtpd/internal/cborscan"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxAuditRecords is the capacity of the audit log. When it is full, each new record replaces the oldest.
const MaxAuditRecords = 1_000_000

// IsAuditKey reports whether a key belongs to the audit log or to an account's copy of it.
func IsAuditKey(key []byte) bool {
	return bytes.HasPrefix(key, []byte(auditPrefix)) || bytes.HasPrefix(key, []byte(accountAuditPrefix)) || bytes.HasPrefix(key, []byte(auditCountPrefix))
}

// AuditRecord describes one action by a user or program.
type AuditRecord struct {
	Seq    uint64    `cbor:"-"` // sequence number, taken from the key
	At     mail.Time `cbor:"1,keyasint"`
	By     string    `cbor:"2,keyasint"`
	Action string    `cbor:"3,keyasint"`           // "account set", "queue remove"
	Object string    `cbor:"4,keyasint"`           // "account/jansen"
	Before string    `cbor:"5,keyasint,omitempty"` // the object as JSON; empty if it did not exist
	After  string    `cbor:"6,keyasint,omitempty"`
	Reason string    `cbor:"7,keyasint,omitempty"`

	// Batch is set for actions on messages and for "lists change", from AuditBatchVersion on. An account's copy has none.
	Batch *AuditBatch `cbor:"8,keyasint,omitempty"`
}

// AuditBatchVersion is the protocol version that introduced AuditRecord.Batch.
const AuditBatchVersion = 25

// AuditBatch holds what programs need of an action on several objects, whose Object and After are for humans.
type AuditBatch struct {
	Selection string      `cbor:"1,keyasint,omitempty"` // the filter that selected the messages; empty if they were named by ID
	Owners    []ListOwner `cbor:"2,keyasint,omitempty"` // of the list entry in each line of After
}

// ListOwner is the domain or else the account to which a list entry applies. It is zero for the provider's entries.
type ListOwner struct {
	Account mail.Login  `cbor:"1,keyasint,omitempty"`
	Domain  mail.Domain `cbor:"2,keyasint,omitempty"`
}

// Apply appends the record to the audit log with the next sequence number, and sets At to now.
func (c AuditRecord) Apply(tx kv.Tx, now mail.Time) error {
	log := auditLog{tx: tx, now: now, by: c.By}
	return log.append(c)
}

// auditLog appends the audit records of one command.
type auditLog struct {
	tx         kv.Tx
	now        mail.Time
	by         string
	nextSeq    uint64 // 0 until read from the store; sequence numbers start at 1
	maxRecords uint64 // 0 means MaxAuditRecords
}

func (l *auditLog) append(rec AuditRecord) error {
	if l.nextSeq == 0 {
		last, err := lastAuditSeq(l.tx)
		if err != nil {
			return err
		}
		l.nextSeq = last + 1
	}
	if l.maxRecords == 0 {
		l.maxRecords = MaxAuditRecords
	}
	rec.At = l.now
	if err := l.tx.Set(auditKey(l.nextSeq), kv.Encode(rec)); err != nil {
		return err
	}
	// Sequence numbers have no gaps, so deleting one record per append keeps the limit.
	if l.nextSeq > l.maxRecords {
		if err := l.tx.Delete(auditKey(l.nextSeq - l.maxRecords)); err != nil {
			return err
		}
	}
	l.nextSeq++
	return nil
}

// recordChange records that an object was added, changed or removed. before and after point to its old and new
// values, and are nil where it does not exist.
func (l *auditLog) recordChange(kind, name string, before, after any) error {
	rec := AuditRecord{By: l.by, Object: kind + "/" + name, Before: auditJSON(before), After: auditJSON(after)}
	switch {
	case rec.Before == "":
		rec.Action = kind + " add"
	case rec.After == "":
		rec.Action = kind + " remove"
	default:
		rec.Action = kind + " set"
	}
	return l.append(rec)
}

func auditJSON(v any) string {
	b, err := json.Marshal(v)
	if err != nil {
		panic("directory: " + err.Error()) // programming error: a field cannot be encoded as JSON
	}
	if string(b) == "null" {
		return ""
	}
	return string(b)
}

// lastAuditSeq returns the sequence number of the newest audit record, or 0 if there is none.
func lastAuditSeq(r kv.Reader) (uint64, error) {
	key, _, err := r.Last([]byte(auditPrefix), kv.PrefixEnd([]byte(auditPrefix)))
	if err != nil || key == nil {
		return 0, err
	}
	return auditSeq(key)
}

func auditSeq(key []byte) (uint64, error) {
	if len(key) != len(auditPrefix)+8 {
		return 0, &mail.Error{Op: "directory", Kind: mail.Broken, Err: fmt.Errorf("invalid audit record key %q", key)}
	}
	return binary.BigEndian.Uint64(key[len(auditPrefix):]), nil
}

// Audit iterates over the audit records after a sequence number, oldest first.
func (r Reader) Audit(after uint64, errp *error) iter.Seq[AuditRecord] {
	if after == math.MaxUint64 {
		return func(func(AuditRecord) bool) {}
	}
	return kv.ScanFunc(r.R, kv.Range{From: auditKey(after + 1), To: kv.PrefixEnd([]byte(auditPrefix))}, errp, decodeAuditRecord)
}

// The store scans only forward, so AuditNewest reads windows of records. They double in size between these limits.
const (
	minAuditWindow = 4
	maxAuditWindow = 1024
)

// AuditNewest iterates over the audit records before a sequence number, newest first. If before is 0, it starts at
// the newest record.
func (r Reader) AuditNewest(before uint64, errp *error) iter.Seq[AuditRecord] {
	return r.AuditMentioning("", nil, before, errp)
}

// AuditMentioning is like AuditNewest, but may skip the records whose By, Action and Object do not contain text,
// ignoring case, and that contain none of names in any field. That is much faster than decoding them.
func (r Reader) AuditMentioning(text string, names []string, before uint64, errp *error) iter.Seq[AuditRecord] {
	var needle []byte
	if len(names) < maxPrefilterNames && !strings.ContainsFunc(text, func(c rune) bool { return c > unicode.MaxASCII }) {
		needle = appendLower(nil, []byte(text))
	}
	return func(yield func(AuditRecord) bool) {
		last, err := lastAuditSeq(r.R)
		if err != nil {
			*errp = err
			return
		}
		if before == 0 || before > last+1 {
			before = last + 1
		}
		var window []*AuditRecord
		var folded []byte
		mentions := func(_ uint64, name []byte) bool {
			folded = appendLower(folded[:0], name)
			return bytes.Contains(folded, needle)
		}
		for size, found := uint64(minAuditWindow), true; found && before > 1; size = min(2*size, maxAuditWindow) {
			from := before - min(before, size)
			window, found = window[:0], false // if there are no records, all older ones have been pruned too
			for k, v := range r.R.Scan(auditKey(from), auditKey(before), &err) {
				found = true
				hasName := slices.ContainsFunc(names, func(name string) bool { return bytes.Contains(v, []byte(name)) })
				if len(needle) > 0 && !hasName && !auditMayMatch(v, mentions) {
					continue
				}
				if rec, err := decodeAuditRecord(k, v); err != nil {
					*errp = err
				} else {
					window = append(window, rec)
				}
			}
			if err != nil {
				*errp = err
				return
			}
			for _, rec := range slices.Backward(window) {
				if !yield(*rec) {
					return
				}
			}
			before = from
		}
	}
}

// The CBOR map keys that are read without decoding the record.
const (
	auditByField     = 2
	auditActionField = 3
	auditObjectField = 4
)

// auditMayMatch reports whether the By, Action or Object of an encoded record satisfies match. It also returns true
// for a malformed record, so that decoding reports the damage.
func auditMayMatch(record cborscan.Value, match func(field uint64, text []byte) bool) bool {
	return !record.Fields(func(field uint64, v cborscan.Value) bool {
		if field < auditByField || field > auditObjectField {
			return true
		}
		text, ok := v.Text()
		return ok && !match(field, text)
	})
}

// auditedChanges iterates over the records whose Action ends in " set" or " remove", oldest first. It may yield
// other records too.
func (r Reader) auditedChanges(errp *error) iter.Seq[AuditRecord] {
	isChange := func(field uint64, text []byte) bool {
		return field == auditActionField && (bytes.HasSuffix(text, []byte(" set")) || bytes.HasSuffix(text, []byte(" remove")))
	}
	return kv.ScanFunc(r.R, kv.Range{From: auditKey(1), To: kv.PrefixEnd([]byte(auditPrefix))}, errp, func(key, value []byte) (*AuditRecord, error) {
		if !auditMayMatch(value, isChange) {
			return nil, nil
		}
		return decodeAuditRecord(key, value)
	})
}

func decodeAuditRecord(key, value []byte) (*AuditRecord, error) {
	seq, err := auditSeq(key)
	if err != nil {
		return nil, err
	}
	rec, err := auditTable.Decode(key, value)
	if err != nil {
		return nil, err
	}
	rec.Seq = seq
	return rec, nil
}
