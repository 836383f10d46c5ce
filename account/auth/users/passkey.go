package users

import (
	"crypto/sha256"
	"fmt"
	"iter"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Passkey is a key on somebody's device, by which he logs in without password and code: the device has
// asked him who he is.
type Passkey struct {
	Digest       Digest    `cbor:"-"` // of its ID
	Principal    Principal `cbor:"1,keyasint"`
	OwnerCreated mail.Time `cbor:"2,keyasint,omitempty"` // as of a Session
	ID           []byte    `cbor:"3,keyasint"`           // as the device calls it
	PublicKey    []byte    `cbor:"4,keyasint"`           // SubjectPublicKeyInfo
	Name         string    `cbor:"5,keyasint"`           // that he gave it
	Created      mail.Time `cbor:"6,keyasint"`

	LastChallenge mail.Time `cbor:"7,keyasint,omitempty"` // when the question was that it has answered last: none is good twice
	LastUsed      mail.Time `cbor:"8,keyasint,omitempty"`
	SignCount     uint32    `cbor:"9,keyasint,omitempty"` // as the device counts; many do not
}

// Bounds of passkeys.
const (
	MaxPasskeys          = 20   // of one person
	maxCredentialIDBytes = 1023 // Web Authentication, section 4: Credential ID
	maxPublicKeyBytes    = 2 << 10
)

// PasskeyDigest is the Digest of a passkey, by what the device calls it.
func PasskeyDigest(id []byte) Digest { return sha256.Sum256(id) }

func passkeyKey(d Digest) []byte { return append([]byte(passkeyPrefix), d[:]...) }
func passkeyIndexOf(principal Principal) []byte {
	return append([]byte(passkeyIndexPrefix+string(principal)), 0)
}
func passkeyIndexKey(principal Principal, digest Digest) []byte {
	return append(passkeyIndexOf(principal), digest[:]...)
}

// Passkey is one by its digest; nil: there is none.
func (r Reader) Passkey(d Digest) (*Passkey, error) {
	p, err := passkeyTable.Get(r.R, passkeyKey(d))
	if p != nil {
		p.Digest = d
	}
	return p, err
}

// Passkeys gives those of somebody; "account/" those of all of a kind.
func (r Reader) Passkeys(principal Principal, errp *error) iter.Seq[Passkey] {
	prefix := passkeyIndexOf(principal)
	if principal == "" || strings.HasSuffix(string(principal), "/") {
		prefix = []byte(passkeyIndexPrefix + string(principal))
	}
	return kv.ScanFunc(r.R, kv.Prefix(prefix), errp, func(k, _ []byte) (*Passkey, error) {
		if len(k) < len(Digest{}) {
			return nil, nil // no passkey has such a key
		}
		return r.Passkey(Digest(k[len(k)-len(Digest{}):]))
	})
}

// PutPasskey gives somebody another passkey.
type PutPasskey struct {
	Principal    Principal `cbor:"1,keyasint"`
	OwnerCreated mail.Time `cbor:"2,keyasint,omitempty"`
	ID           []byte    `cbor:"3,keyasint"`
	PublicKey    []byte    `cbor:"4,keyasint"`
	Name         string    `cbor:"5,keyasint"`
	By           string    `cbor:"6,keyasint"`
}

// NoResult implements command.WithoutResult.
func (PutPasskey) NoResult() {}

// Apply does it. mail.Exists: the passkey is known already; mail.Limit: he has too many.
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
	if err = ignoreUndecodable(err); err == nil && n >= MaxPasskeys {
		err = mail.Fail(mail.Limit, fmt.Sprintf("the limit of %d passkeys has been reached; remove one first", n))
	}
	if err != nil {
		return err
	}
	if err := passkeyTable.Put(tx, passkeyKey(d), Passkey{Principal: c.Principal, OwnerCreated: c.OwnerCreated, ID: c.ID, PublicKey: c.PublicKey, Name: c.Name, Created: now}); err != nil {
		return err
	}
	return tx.Set(passkeyIndexKey(c.Principal, d), nil)
}

// RemovePasskey takes one of somebody's passkeys, or all.
type RemovePasskey struct {
	Principal Principal `cbor:"1,keyasint"`
	Digest    Digest    `cbor:"2,keyasint,omitempty"` // empty: all
	By        string    `cbor:"3,keyasint"`
	Reason    string    `cbor:"4,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (RemovePasskey) NoResult() {}

// Apply does it, and gives the names of those that went. mail.NotFound: there is none.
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
		if err = ignoreUndecodable(err); err != nil {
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

// scanDigests are the ends of keys, at most so many.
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

// consumeChallenge uses up the answer of a passkey.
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
