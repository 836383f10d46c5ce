package relay

import (
	"bsmtpd/internal/keyring"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/srs"
)

// srsKeyring make the senders of forwarded mail, and know them again (srs). Older ones stay as long as there can
// be something that they have made.
var srsKeyring = keyring.Ring{Prefix: "RK/", Retention: srs.MaxAge}

// PutKey adds a key, which is used from now on.
type PutKey keyring.Put

// Result implements command.WithResult.
func (PutKey) Result() (_ uint32) { return }

// Apply keeps the key and gives it its number.
func (c PutKey) Apply(tx kv.Tx, now mail.Time) (uint32, error) {
	return srsKeyring.Put(tx, now, keyring.Put(c))
}

// Keys gives all of them, the newest first. One that does not decode has no Secret.
func (r Reader) Keys() ([]keyring.Key, error) { return srsKeyring.Keys(r.R) }

// SRSKeys are those that make senders, for srs. There are none as long as there was no time to
// make one.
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
