package relay

import (
	"bsmtpd/internal/keyring"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/srs"
)

// srsKeyring holds the keys that sign and verify SRS addresses. An old key is retained as long as addresses signed
// with it can be valid.
var srsKeyring = keyring.Ring{Prefix: "RK/", Retention: srs.MaxAge}

// PutSRSKey is the command that adds an SRS key, which becomes the signing key.
type PutSRSKey keyring.Put

// Result implements command.WithResult.
func (PutSRSKey) Result() (_ uint32) { return }

// Apply stores the key and returns the number assigned to it.
func (c PutSRSKey) Apply(tx kv.Tx, now mail.Time) (uint32, error) {
	return srsKeyring.Put(tx, now, keyring.Put(c))
}

// Keys returns all SRS keys, newest first. A key that cannot be decoded has no Secret.
func (r Reader) Keys() ([]keyring.Key, error) { return srsKeyring.Keys(r.R) }

// SRSKeys returns the usable secrets in the form that package srs needs. The result is empty until the first key
// has been generated.
func (r Reader) SRSKeys() (srs.Keys, error) {
	keys, err := r.Keys()
	var out srs.Keys
	for _, k := range keys {
		if len(k.Secret) >= keyring.MinSecretBytes {
			out = append(out, k.Secret)
		}
	}
	return out, err
}
