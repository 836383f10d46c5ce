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
	Digest Digest    `cbor:"-"` // of its ID
	Who    Who       `cbor:"1,keyasint"`
	Of     mail.Time `cbor:"2,keyasint,omitempty"` // as of a Session
	ID     []byte    `cbor:"3,keyasint"`           // as the device calls it
	Key    []byte    `cbor:"4,keyasint"`           // SubjectPublicKeyInfo
	Name   string    `cbor:"5,keyasint"`           // that he gave it
	Since  mail.Time `cbor:"6,keyasint"`

	Asked mail.Time `cbor:"7,keyasint,omitempty"` // when the question was that it has answered last: none is good twice
	Used  mail.Time `cbor:"8,keyasint,omitempty"`
	Count uint32    `cbor:"9,keyasint,omitempty"` // as the device counts; many do not
}

// Bounds of passkeys.
const (
	MaxPasskeys = 20   // of one person
	maxDeviceID = 1023 // Web Authentication, section 4: Credential ID
	maxDevice   = 2 << 10
)

// PasskeyOf is the Digest of a passkey, by what the device calls it.
func PasskeyOf(id []byte) Digest { return sha256.Sum256(id) }

func passkeyKey(d Digest) []byte            { return append([]byte(passkeyRows), d[:]...) }
func deviceOf(w Who) []byte                 { return append([]byte(deviceRows+string(w)), 0) }
func deviceKey(w Who, digest Digest) []byte { return append(deviceOf(w), digest[:]...) }

// Passkey is one by its digest; nil: there is none.
func (r Reader) Passkey(d Digest) (*Passkey, error) {
	p, err := passkeyTable.Get(r.R, passkeyKey(d))
	if p != nil {
		p.Digest = d
	}
	return p, err
}

// Passkeys gives those of somebody; "account/" those of all of a kind.
func (r Reader) Passkeys(w Who, errp *error) iter.Seq[Passkey] {
	rows := deviceOf(w)
	if w == "" || strings.HasSuffix(string(w), "/") {
		rows = []byte(deviceRows + string(w))
	}
	return kv.ScanFunc(r.R, kv.Prefix(rows), errp, func(k, _ []byte) (*Passkey, error) {
		if len(k) < len(Digest{}) {
			return nil, nil // no passkey has such a key
		}
		return r.Passkey(Digest(k[len(k)-len(Digest{}):]))
	})
}

// PutPasskey gives somebody another passkey.
type PutPasskey struct {
	Who  Who       `cbor:"1,keyasint"`
	Of   mail.Time `cbor:"2,keyasint,omitempty"`
	ID   []byte    `cbor:"3,keyasint"`
	Key  []byte    `cbor:"4,keyasint"`
	Name string    `cbor:"5,keyasint"`
	By   string    `cbor:"6,keyasint"`
}

// NoResult implements command.WithoutResult.
func (PutPasskey) NoResult() {}

// Apply does it. mail.Exists: the passkey is known already; mail.Limit: he has too many.
func (c PutPasskey) Apply(tx kv.Tx, now mail.Time) error {
	if err := c.Who.check(); err != nil {
		return err
	}
	if len(c.ID) == 0 || len(c.ID) > maxDeviceID || len(c.Key) == 0 || len(c.Key) > maxDevice || c.Name == "" || len(c.Name) > maxText {
		return mail.Fail(mail.Invalid, "invalid passkey")
	}
	d := PasskeyOf(c.ID)
	if v, err := tx.Get(passkeyKey(d)); err != nil || v != nil {
		if err == nil {
			err = mail.Fail(mail.Exists, "this passkey is already registered")
		}
		return err
	}
	n := 0
	var err error
	for p := range (Reader{tx}).Passkeys(c.Who, &err) {
		if p.Of == c.Of {
			n++
		}
	}
	if err = unlessBroken(err); err == nil && n >= MaxPasskeys {
		err = mail.Fail(mail.Limit, fmt.Sprintf("the limit of %d passkeys has been reached; remove one first", n))
	}
	if err != nil {
		return err
	}
	if err := passkeyTable.Put(tx, passkeyKey(d), Passkey{Who: c.Who, Of: c.Of, ID: c.ID, Key: c.Key, Name: c.Name, Since: now}); err != nil {
		return err
	}
	return tx.Set(deviceKey(c.Who, d), nil)
}

// RemovePasskey takes one of somebody's passkeys, or all.
type RemovePasskey struct {
	Who    Who    `cbor:"1,keyasint"`
	Digest Digest `cbor:"2,keyasint,omitempty"` // empty: all
	By     string `cbor:"3,keyasint"`
	Reason string `cbor:"4,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (RemovePasskey) NoResult() {}

// Apply does it, and gives the names of those that went. mail.NotFound: there is none.
func (c RemovePasskey) Apply(tx kv.Tx) (names []string, err error) {
	if err := c.Who.check(); err != nil {
		return nil, err
	}
	rows, n := deviceOf(c.Who), 0
	for _, d := range digestsIn(tx, rows, MaxPasskeys*2, &err) {
		if c.Digest != (Digest{}) && c.Digest != d {
			continue
		}
		p, err := Reader{tx}.Passkey(d)
		if err = unlessBroken(err); err != nil {
			return nil, err
		}
		if p != nil {
			names = append(names, p.Name)
		}
		if err := dropPasskey(tx, c.Who, d); err != nil {
			return nil, err
		}
		n++
	}
	if err == nil && n == 0 {
		err = mail.Fail(mail.NotFound, "the passkey no longer exists")
	}
	return names, err
}

// digestsIn are the ends of keys, at most so many.
func digestsIn(tx kv.Tx, rows []byte, most int, errp *error) (out []Digest) {
	for k := range tx.Scan(rows, kv.PrefixEnd(rows), errp) {
		if len(out) == most {
			break
		}
		if len(k) >= len(Digest{}) {
			out = append(out, Digest(k[len(k)-len(Digest{}):]))
		}
	}
	return out
}

func dropPasskey(tx kv.Tx, who Who, d Digest) error {
	if err := tx.Delete(passkeyKey(d)); err != nil {
		return err
	}
	return tx.Delete(deviceKey(who, d))
}

// answered uses up the answer of a passkey.
func (c Enter) answered(tx kv.Tx, now mail.Time) error {
	p, err := Reader{tx}.Passkey(c.Passkey)
	if err != nil {
		return err
	}
	if p == nil || p.Who != c.Session.Who || p.Of != c.Session.Of {
		return mail.Fail(mail.Denied, "this passkey is no longer registered")
	}
	if c.Asked <= p.Asked {
		return mail.Fail(mail.Denied, "this passkey response has already been used; try again")
	}
	p.Asked, p.Used, p.Count = c.Asked, now, c.Count
	return passkeyTable.Put(tx, passkeyKey(c.Passkey), *p)
}
