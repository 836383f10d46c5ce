package relay

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// An account signs only with the keys of its own domains (RFC 6376), so that one customer cannot impersonate another.

// DKIM holds a domain's signing keys, at most two, newest first. The old key keeps signing until the new key's DNS
// record is published. The old DNS record must then remain until the mail signed with it has been delivered.
type DKIM struct {
	Login  mail.Login  `cbor:"-"`
	Domain mail.Domain `cbor:"-"`
	Keys   []DKIMKey   `cbor:"1,keyasint"`
}

// DKIMKey holds the private RSA key of a selector and the private key of the matching Ed25519 selector.
type DKIMKey struct {
	Selector    string    `cbor:"1,keyasint"`
	RSA         []byte    `cbor:"2,keyasint"`           // PKCS #1
	Ed25519     []byte    `cbor:"3,keyasint,omitempty"` // seed; empty to sign with RSA only
	Added       mail.Time `cbor:"4,keyasint"`
	By          string    `cbor:"5,keyasint,omitempty"`
	ActiveSince mail.Time `cbor:"6,keyasint,omitempty"` // when it started signing; 0 while waiting for its DNS record
	Forced      bool      `cbor:"7,keyasint,omitempty"` // activated manually, regardless of DNS
	RetainUntil mail.Time `cbor:"8,keyasint,omitempty"` // when its DNS record may be removed; 0 until the key is replaced
}

// selectors are the two DKIM selectors, which successive generated keys use alternately.
var selectors = [2]string{"bsmtp1", "bsmtp2"}

// Ed25519Selector returns the selector of the Ed25519 key. Two keys never share a selector (RFC 8463 section 3).
func (k *DKIMKey) Ed25519Selector() string { return k.Selector + "e" }

// ActiveKey returns the current signing key, or nil if there is none.
func (d *DKIM) ActiveKey() *DKIMKey {
	return d.find(func(k *DKIMKey) bool { return k.ActiveSince != 0 && k.RetainUntil == 0 })
}

// PendingKey returns the key that is waiting for its DNS record, or nil if there is none.
func (d *DKIM) PendingKey() *DKIMKey {
	return d.find(func(k *DKIMKey) bool { return k.ActiveSince == 0 })
}

func (d *DKIM) find(match func(*DKIMKey) bool) *DKIMKey {
	if d != nil {
		for i := range d.Keys {
			if match(&d.Keys[i]) {
				return &d.Keys[i]
			}
		}
	}
	return nil
}

func dkimKey(login mail.Login, domain mail.Domain) []byte {
	return append(accountKey(dkimPrefix, login), domain...)
}

// DKIM returns the keys of an account's domain, or nil if there are none.
func (r Reader) DKIM(login mail.Login, domain mail.Domain) (*DKIM, error) {
	v, err := r.R.Get(dkimKey(login, domain))
	if err != nil || v == nil {
		return nil, err
	}
	return decodeDKIM(login, domain, v)
}

// DKIMs iterates over the keys of all of an account's domains, ordered by domain name.
func (r Reader) DKIMs(login mail.Login, err *error) iter.Seq[DKIM] {
	prefix := accountKey(dkimPrefix, login)
	return kv.ScanFunc(r.R, kv.Prefix(prefix), err, func(k, v []byte) (*DKIM, error) {
		return decodeDKIM(login, mail.Domain(k[len(prefix):]), v)
	})
}

// SigningDomains iterates over the domains that have DKIM keys, ordered by account and name. If after is not nil,
// it starts with the domain that follows it.
func (r Reader) SigningDomains(after *directory.AccountDomain, err *error) iter.Seq[directory.AccountDomain] {
	return func(yield func(directory.AccountDomain) bool) {
		from := []byte(dkimPrefix)
		if after != nil {
			from = append(dkimKey(after.Login, after.Name), 0)
		}
		for k := range r.R.Scan(from, kv.PrefixEnd([]byte(dkimPrefix)), err) {
			login, domain, _ := bytes.Cut(k[len(dkimPrefix):], []byte{0})
			if !yield(directory.AccountDomain{Login: mail.Login(login), Name: mail.Domain(domain)}) {
				return
			}
		}
	}
}

func decodeDKIM(login mail.Login, domain mail.Domain, v []byte) (*DKIM, error) {
	d := &DKIM{Login: login, Domain: domain}
	if err := kv.Decode(v, d); err != nil {
		return nil, &mail.Error{Op: "relay", Kind: mail.Broken, Err: fmt.Errorf("the DKIM keys of %s are damaged; remove them and create new ones: %w", domain, err)}
	}
	return d, nil
}

// PutDKIM is the command that adds a signing key to a domain. It carries the private keys, because every node signs
// with them.
type PutDKIM struct {
	Login   mail.Login  `cbor:"1,keyasint"`
	Domain  mail.Domain `cbor:"2,keyasint"`
	RSA     []byte      `cbor:"3,keyasint"`
	Ed25519 []byte      `cbor:"4,keyasint,omitempty"`
	By      string      `cbor:"5,keyasint"`

	// Selector is the selector of an imported key. If it is empty, Apply chooses one.
	Selector string `cbor:"6,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (PutDKIM) Result() (_ string) { return }

const (
	maxRSAKeyBytes = 4096
	seedBytes      = 32
)

// Apply adds the key as pending and returns its selector. A replaced key is deleted if its retention time has
// passed. The caller must have checked that the domain belongs to the account.
func (c PutDKIM) Apply(tx kv.Tx, now mail.Time) (string, error) {
	if len(c.RSA) == 0 || len(c.RSA) > maxRSAKeyBytes || len(c.Ed25519) != 0 && len(c.Ed25519) != seedBytes {
		return "", mail.Fail(mail.Invalid, "invalid DKIM signing key")
	}
	d, err := Reader{tx}.DKIM(c.Login, c.Domain)
	if err != nil {
		return "", err
	}
	if d == nil {
		d = &DKIM{}
	}
	if c.Selector != "" {
		if err := c.checkImport(d); err != nil {
			return "", err
		}
	}
	if k := d.PendingKey(); k != nil {
		return "", mail.Failf(mail.Exists, "%s already has a new key that is waiting for its DNS record; see: bsmtpd dkim show %s", c.Domain, c.Domain)
	}
	d.Keys = slices.DeleteFunc(d.Keys, func(k DKIMKey) bool { return k.RetainUntil != 0 && k.RetainUntil <= now })
	if len(d.Keys) == len(selectors) {
		return "", mail.Failf(mail.Conflict, "mail signed with key %s of %s may be in transit until %s; create the new key after that, or remove the old one: bsmtpd dkim remove %s %s",
			d.Keys[1].Selector, c.Domain, d.Keys[1].RetainUntil.Std().UTC().Format("2006-01-02 15:04 UTC"), c.Domain, d.Keys[1].Selector)
	}
	k := DKIMKey{Selector: selectors[0], RSA: c.RSA, Ed25519: c.Ed25519, Added: now, By: c.By}
	if c.Selector != "" {
		k.Selector = c.Selector
	} else if len(d.Keys) > 0 && (d.Keys[0].Selector == k.Selector || d.Keys[0].Selector == k.Ed25519Selector()) {
		k.Selector = selectors[1]
	}
	d.Keys = slices.Insert(d.Keys, 0, k)
	return k.Selector, tx.Set(dkimKey(c.Login, c.Domain), kv.Encode(d))
}

// checkImport returns an error if the selector of an imported key is in use, or if another key is pending.
func (c PutDKIM) checkImport(d *DKIM) error {
	if k := d.find(func(k *DKIMKey) bool {
		return k.Selector == c.Selector || len(k.Ed25519) > 0 && k.Ed25519Selector() == c.Selector
	}); k != nil {
		return mail.Failf(mail.Exists, "%s already has a key with the selector %s; to replace it, first run: bsmtpd dkim remove %s %s", c.Domain, c.Selector, c.Domain, k.Selector)
	}
	if k := d.PendingKey(); k != nil {
		return mail.Failf(mail.Exists, "key %s of %s is waiting for its DNS record; to import another key, first run: bsmtpd dkim remove %s %s", k.Selector, c.Domain, c.Domain, k.Selector)
	}
	return nil
}

// Key returns the key with a selector, or nil if there is none.
func (d *DKIM) Key(selector string) *DKIMKey {
	return d.find(func(k *DKIMKey) bool { return k.Selector == selector })
}

// ChangeDKIM is the command that activates or removes a DKIM key.
type ChangeDKIM struct {
	Login     mail.Login  `cbor:"1,keyasint"`
	Domain    mail.Domain `cbor:"2,keyasint"`
	Selector  string      `cbor:"3,keyasint"` // with Remove, empty means all keys
	Remove    bool        `cbor:"4,keyasint,omitempty"`
	Forced    bool        `cbor:"5,keyasint,omitempty"` // see DKIMKey
	By        string      `cbor:"6,keyasint,omitempty"`
	RSAPrefix []byte      `cbor:"7,keyasint,omitempty"` // identifies the checked key; a later key may reuse the selector
}

// NoResult implements command.WithoutResult.
func (ChangeDKIM) NoResult() {}

// RSAPrefix returns enough leading bytes of the RSA key to distinguish it from other keys.
func (k *DKIMKey) RSAPrefix() []byte {
	const prefixLen = 64 // the modulus begins within the first 12 bytes
	return k.RSA[:min(len(k.RSA), prefixLen)]
}

// verificationGrace is the time allowed for receivers to verify a signature, in addition to the time the message
// spends in the queue.
const verificationGrace = 2 * 24 * time.Hour

// Apply activates or removes the key and reports whether anything changed. queueLifetime is the longest time that
// mail can be in transit, and determines how long the replaced key is retained.
func (c ChangeDKIM) Apply(tx kv.Tx, now mail.Time, queueLifetime time.Duration) (changed bool, err error) {
	d, err := Reader{tx}.DKIM(c.Login, c.Domain)
	removesAll := c.Remove && c.Selector == ""
	exists := d != nil || mail.IsUndecodable(err)
	if removesAll && exists {
		return true, tx.Delete(dkimKey(c.Login, c.Domain))
	}
	if err != nil {
		return false, err
	}
	k := d.find(func(k *DKIMKey) bool {
		return k.Selector == c.Selector && bytes.HasPrefix(k.RSA, c.RSAPrefix)
	})
	switch {
	case k == nil:
		return false, mail.Failf(mail.NotFound, "%s has no key %s; see bsmtpd dkim show %s", c.Domain, c.Selector, c.Domain)
	case c.Remove:
		d.Keys = slices.DeleteFunc(d.Keys, func(o DKIMKey) bool { return o.Selector == c.Selector })
		if len(d.Keys) == 0 {
			return true, tx.Delete(dkimKey(c.Login, c.Domain))
		}
	case k.RetainUntil != 0:
		return false, mail.Failf(mail.Conflict, "a newer key of %s has replaced %s; to create another, run: bsmtpd dkim add %s", c.Domain, c.Selector, c.Domain)
	case k.ActiveSince != 0:
		return false, nil
	default:
		if old := d.ActiveKey(); old != nil {
			old.RetainUntil = now.Add(queueLifetime + verificationGrace)
		}
		k.ActiveSince, k.Forced = now, c.Forced
	}
	return true, tx.Set(dkimKey(c.Login, c.Domain), kv.Encode(d))
}

// DeleteDomain deletes the DKIM keys, SPF status and forwards of a domain that no longer belongs to the account.
func DeleteDomain(tx kv.Tx, login mail.Login, domain mail.Domain) error {
	return errors.Join(tx.Delete(dkimKey(login, domain)), tx.Delete(spfProblemKey(login, domain)), deleteForwards(tx, login, domain))
}
