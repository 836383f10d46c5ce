package policy

import (
	"bsmtpd/internal/keyring"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MinSecretBytes is how many bytes the secret of a key has at least.
const MinSecretBytes = keyring.MinSecretBytes

// Key signs the summary header of messages from its time on.
type Key = keyring.Key

// keyRing stay as long as there is room: a message is checked long after it came.
var keyRing = keyring.Ring{Prefix: signingKeyPrefix}

// PutKey adds a key, with which messages are signed from now on.
type PutKey keyring.Put

// Result implements command.WithResult.
func (PutKey) Result() (_ uint32) { return }

// Apply keeps the key and gives it its number.
func (c PutKey) Apply(tx kv.Tx, now mail.Time) (uint32, error) {
	return keyRing.Put(tx, now, keyring.Put(c))
}

// Keys gives all of them, the newest first. One that does not decode has no Secret.
func (r Reader) Keys() ([]Key, error) { return keyRing.Keys(r.R) }
