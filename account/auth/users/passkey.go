package users

import (
	"crypto/sha256"
	"iter"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Passkey is a WebAuthn credential on a user's device. It replaces both the password and the TOTP code, because the
// device verifies the user.
type Passkey struct {
	Digest       Digest    `cbor:"-"` // SHA-256 of ID
	Principal    Principal `cbor:"1,keyasint"`
	OwnerCreated mail.Time `cbor:"2,keyasint,omitempty"` // see Session.OwnerCreated
	ID           []byte    `cbor:"3,keyasint"`           // credential ID chosen by the device
	PublicKey    []byte    `cbor:"4,keyasint"`           // SubjectPublicKeyInfo
	Name         string    `cbor:"5,keyasint"`           // label chosen by the user
	Created      mail.Time `cbor:"6,keyasint"`

	LastChallenge mail.Time `cbor:"7,keyasint,omitempty"` // issue time of the last challenge answered; prevents replay
	LastUsed      mail.Time `cbor:"8,keyasint,omitempty"`
	SignCount     uint32    `cbor:"9,keyasint,omitempty"` // the device's signature counter; 0 on many devices
}

// Passkey limits.
const (
	MaxPasskeys          = 20   // per principal
	maxCredentialIDBytes = 1023 // Web Authentication, section 4: Credential ID
	maxPublicKeyBytes    = 2 << 10
)

// PasskeyDigest returns the Digest of a credential ID.
func PasskeyDigest(id []byte) Digest { return sha256.Sum256(id) }

func passkeyKey(d Digest) []byte { return append([]byte(passkeyPrefix), d[:]...) }
func passkeyIndexOf(principal Principal) []byte {
	return append([]byte(passkeyIndexPrefix+string(principal)), 0)
}
func passkeyIndexKey(principal Principal, digest Digest) []byte {
	return append(passkeyIndexOf(principal), digest[:]...)
}

// Passkey returns the passkey with digest d, or nil if there is none.
func (r Reader) Passkey(d Digest) (*Passkey, error) {
	p, err := passkeyTable.Get(r.R, passkeyKey(d))
	if p != nil {
		p.Digest = d
	}
	return p, err
}

// Passkeys iterates over a principal's passkeys. A bare prefix such as "account/" selects all principals of that
// kind, and "" selects all.
func (r Reader) Passkeys(principal Principal, errp *error) iter.Seq[Passkey] {
	prefix := passkeyIndexOf(principal)
	if principal == "" || strings.HasSuffix(string(principal), "/") {
		prefix = []byte(passkeyIndexPrefix + string(principal))
	}
	return kv.ScanFunc(r.R, kv.Prefix(prefix), errp, func(k, _ []byte) (*Passkey, error) {
		if len(k) < len(Digest{}) {
			return nil, nil // skip a malformed index key
		}
		return r.Passkey(Digest(k[len(k)-len(Digest{}):]))
	})
}

// PutPasskey is the command that registers a passkey for a principal.
type PutPasskey struct {
	Principal    Principal `cbor:"1,keyasint"`
	OwnerCreated mail.Time `cbor:"2,keyasint,omitempty"`
	ID           []byte    `cbor:"3,keyasint"`
	PublicKey    []byte    `cbor:"4,keyasint"`
	Name         string    `cbor:"5,keyasint"`
	By           string    `cbor:"6,keyasint"`

	// PasswordSetAt is that of the session that made the request, or nil before ResetVersion. Without it, a request could
	// outrun the password reset that is meant to lock its sender out.
	PasswordSetAt *mail.Time `cbor:"7,keyasint,omitzero"`
}

// ResetVersion is the protocol version from which a password reset removes the user's passkeys.
const ResetVersion = 26

// MinProtocol returns the protocol version that the command's fields need, or 0 if any will do.
func (c PutPasskey) MinProtocol() int {
	if c.PasswordSetAt != nil {
		return ResetVersion
	}
	return 0
}

// NoResult implements command.WithoutResult.
func (PutPasskey) NoResult() {}

// Apply stores the passkey. It returns mail.Exists if the passkey is already registered, and mail.Limit if the
// principal has MaxPasskeys.
func (c PutPasskey) Apply(tx kv.Tx, now mail.Time) error {
	if err := c.Principal.validate(); err != nil {
		return err
	}
	if len(c.ID) == 0 || len(c.ID) > maxCredentialIDBytes || len(c.PublicKey) == 0 || len(c.PublicKey) > maxPublicKeyBytes || c.Name == "" || len(c.Name) > maxFieldBytes {
		return mail.Fail(mail.Invalid, "invalid passkey")
	}
	d := PasskeyDigest(c.ID)
	if v, err := tx.Get(passkeyKey(d)); err != nil || v != nil {
		if err == nil {
			err = mail.Fail(mail.Exists, "this passkey is already registered")
		}
		return err
	}
	n := 0
	var err error
	for p := range (Reader{tx}).Passkeys(c.Principal, &err) {
		if p.OwnerCreated == c.OwnerCreated {
			n++
		}
	}
	if err = mail.IgnoreUndecodable(err); err == nil && n >= MaxPasskeys {
		err = mail.Failf(mail.Limit, "the limit of %d passkeys has been reached; remove one first", n)
	}
	if err != nil {
		return err
	}
	if err := passkeyTable.Put(tx, passkeyKey(d), Passkey{Principal: c.Principal, OwnerCreated: c.OwnerCreated, ID: c.ID, PublicKey: c.PublicKey, Name: c.Name, Created: now}); err != nil {
		return err
	}
	return tx.Set(passkeyIndexKey(c.Principal, d), nil)
}

// RemovePasskey is the command that deletes one or all of a principal's passkeys.
type RemovePasskey struct {
	Principal Principal `cbor:"1,keyasint"`
	Digest    Digest    `cbor:"2,keyasint,omitempty"` // zero to delete all
	By        string    `cbor:"3,keyasint"`
	Reason    string    `cbor:"4,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (RemovePasskey) NoResult() {}

// Apply deletes the passkeys and returns their names. It returns mail.NotFound if none matches.
func (c RemovePasskey) Apply(tx kv.Tx) (names []string, err error) {
	if err := c.Principal.validate(); err != nil {
		return nil, err
	}
	prefix, n := passkeyIndexOf(c.Principal), 0
	for _, d := range scanDigests(tx, prefix, MaxPasskeys*2, &err) {
		if c.Digest != (Digest{}) && c.Digest != d {
			continue
		}
		p, err := Reader{tx}.Passkey(d)
		if err = mail.IgnoreUndecodable(err); err != nil {
			return nil, err
		}
		if p != nil {
			names = append(names, p.Name)
		}
		if err := deletePasskey(tx, c.Principal, d); err != nil {
			return nil, err
		}
		n++
	}
	if err == nil && n == 0 {
		err = mail.Fail(mail.NotFound, "the passkey no longer exists")
	}
	return names, err
}

// scanDigests returns the digests at the end of up to limit index keys under prefix.
func scanDigests(tx kv.Tx, prefix []byte, limit int, errp *error) (out []Digest) {
	for k := range tx.Scan(prefix, kv.PrefixEnd(prefix), errp) {
		if len(out) == limit {
			break
		}
		if len(k) >= len(Digest{}) {
			out = append(out, Digest(k[len(k)-len(Digest{}):]))
		}
	}
	return out
}

func deletePasskey(tx kv.Tx, principal Principal, d Digest) error {
	if err := tx.Delete(passkeyKey(d)); err != nil {
		return err
	}
	return tx.Delete(passkeyIndexKey(principal, d))
}

// consumeChallenge records a passkey login. To prevent replay, it rejects a challenge that is not newer than the
// passkey's last one.
func (c StartSession) consumeChallenge(tx kv.Tx, now mail.Time) error {
	p, err := Reader{tx}.Passkey(c.Passkey)
	if err != nil {
		return err
	}
	if p == nil || p.Principal != c.Session.Principal || p.OwnerCreated != c.Session.OwnerCreated {
		return mail.Fail(mail.Denied, "this passkey is no longer registered")
	}
	if c.ChallengeTime <= p.LastChallenge {
		return mail.Fail(mail.Denied, "this passkey response has already been used; try again")
	}
	p.LastChallenge, p.LastUsed, p.SignCount = c.ChallengeTime, now, c.SignCount
	return passkeyTable.Put(tx, passkeyKey(c.Passkey), *p)
}
