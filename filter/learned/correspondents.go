package learned

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"

	"bsmtpd/mail"
)

// The addresses that an account has written to are stored as hashes, in a fixed number of buckets. The hash is
// cryptographic, so that a spammer who knows one correspondent cannot construct another address that matches.
const (
	correspondentDays    = 400 // since the last message
	correspondentBuckets = 512 // records per account
	maxBucketEntries     = 64  // a further address replaces the one that was written to longest ago
	bucketEntryBytes     = 8 + 2
)

// CorrespondentID identifies an address that an account has written to.
type CorrespondentID uint64

// CorrespondentIDOf returns the ID of an address, ignoring case.
func CorrespondentIDOf(a mail.Address) CorrespondentID {
	sum := sha256.Sum256([]byte(strings.ToLower(string(a))))
	return CorrespondentID(binary.BigEndian.Uint64(sum[:]))
}

// CorrespondentUpdate records that an account has written to an address or, if Forget is set, has reported its mail
// as spam.
type CorrespondentUpdate struct {
	Login  mail.Login      `cbor:"1,keyasint"`
	ID     CorrespondentID `cbor:"2,keyasint"`
	Forget bool            `cbor:"3,keyasint,omitempty"`
}

// correspondent is one entry of a bucket.
type correspondent struct {
	id  CorrespondentID
	day uint16 // of the last message
}

func bucketKey(login mail.Login, id CorrespondentID) []byte {
	return binary.BigEndian.AppendUint16(recordKey(login, kindCorrespondents, ""), uint16(id%correspondentBuckets))
}

// decodeBucket returns the unexpired entries of a bucket, oldest first.
func decodeBucket(v []byte, now mail.Time) (entries []correspondent) {
	for ; len(v) >= bucketEntryBytes; v = v[bucketEntryBytes:] {
		c := correspondent{CorrespondentID(binary.BigEndian.Uint64(v)), binary.BigEndian.Uint16(v[8:])}
		if dayOf(now) < uint64(c.day)+correspondentDays {
			entries = append(entries, c)
		}
	}
	return entries
}

// Correspondent reports whether an account has written to an address, and whether it has done so today.
func (r Reader) Correspondent(login mail.Login, id CorrespondentID, now mail.Time) (known, today bool, err error) {
	v, err := r.R.Get(bucketKey(login, id))
	for _, c := range decodeBucket(v, now) {
		if c.id == id {
			return true, uint64(c.day) == dayOf(now), err
		}
	}
	return false, false, err
}

func (w *writer) updateCorrespondent(u CorrespondentUpdate) error {
	key := bucketKey(u.Login, u.ID)
	old, err := w.tx.Get(key)
	if err != nil {
		return err
	}
	entries := slices.DeleteFunc(decodeBucket(old, w.now), func(c correspondent) bool { return c.id == u.ID })
	if !u.Forget {
		entries = append(entries, correspondent{u.ID, uint16(dayOf(w.now))})
	}
	if len(entries) == 0 {
		return w.tx.Delete(key)
	}
	var v []byte
	for _, c := range entries[max(0, len(entries)-maxBucketEntries):] {
		v = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint64(v, uint64(c.id)), c.day)
	}
	return w.tx.Set(key, v)
}
