package catalog

import (
	"bytes"
	"errors"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// retainedKey returns the key of the mirror of a removed domain. A retained mirror makes no copies and cannot be
// opened. Nodes keep its key, and its copies still expire at their usual time.
func retainedKey(login mail.Login, domain mail.Domain) []byte {
	return append(accountPrefix(retainedPrefix, login), domain...)
}

// Retain deactivates a domain's mirror without destroying it, and reports whether there was one.
// A record that does not decode is left for DeleteMirror.
func Retain(tx kv.Tx, login mail.Login, domain mail.Domain) (bool, error) {
	m, err := Reader{tx}.Mirror(login, domain)
	if mail.IsUndecodable(err) {
		return false, nil
	}
	if err != nil || m == nil {
		return false, err
	}
	return rename(tx, mirrorKey(login, domain), retainedKey(login, domain))
}

// Restore reactivates a retained mirror, and reports whether there was one.
func Restore(tx kv.Tx, login mail.Login, domain mail.Domain) (bool, error) {
	return rename(tx, retainedKey(login, domain), mirrorKey(login, domain))
}

// PurgeRetained marks the key and copies of a retained mirror for destruction, and reports whether there was one.
func PurgeRetained(tx kv.Tx, now mail.Time, login mail.Login, domain mail.Domain) (bool, error) {
	key := retainedKey(login, domain)
	m, err := Reader{tx}.RetainedMirror(login, domain)
	if mail.IsUndecodable(err) { // nodes destroy a key that no record refers to
		return true, tx.Delete(key)
	}
	if err != nil || m == nil {
		return false, err
	}
	revoked := kv.Encode(RevokedKey{Domain: domain, At: now})
	return true, errors.Join(tx.Set(m.Ref().recordKey(revokedPrefix), revoked), tx.Delete(m.Ref().recordKey(statePrefix)), tx.Delete(key))
}

func rename(tx kv.Tx, from, to []byte) (bool, error) {
	v, err := tx.Get(from)
	if err != nil || v == nil {
		return false, err
	}
	return true, errors.Join(tx.Set(to, bytes.Clone(v)), tx.Delete(from))
}

// RetainedMirror returns the mirror that is retained for a removed domain, or nil if there is none.
func (r Reader) RetainedMirror(login mail.Login, domain mail.Domain) (*Mirror, error) {
	key := retainedKey(login, domain)
	v, err := r.R.Get(key)
	if err != nil || v == nil {
		return nil, err
	}
	return decodeMirror(key, v)
}

// RetainedMirrors lists the mirrors of all removed domains. It skips a record that does not decode, and sets *err.
func (r Reader) RetainedMirrors(err *error) iter.Seq[Mirror] {
	return func(yield func(Mirror) bool) {
		for k, v := range r.R.Scan([]byte(retainedPrefix), kv.PrefixEnd([]byte(retainedPrefix)), err) {
			if m, derr := decodeMirror(k, v); derr != nil {
				*err = derr
			} else if !yield(*m) {
				return
			}
		}
	}
}

func (r Reader) hasRetained() (bool, error) {
	return kv.Any(r.R, kv.Prefix(retainedPrefix))
}
