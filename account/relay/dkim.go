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

// The keys that sign customers' mail (RFC 6376).
//
//	Rk/<login>\0<domain>  DKIM
//
// An account signs with keys of its own domains alone, so that nobody speaks in the name of
// another customer. The provider's own have no login.
const dkimPrefix = "Rk/"

// DKIM is the keys of a domain, the newest first: there are at most two. While a new one waits
// until its record is in DNS, the one before signs; then that one's record stays there until the
// mail which it has signed has arrived.
type DKIM struct {
	Login  mail.Login  `cbor:"-"`
	Domain mail.Domain `cbor:"-"`
	Keys   []DKIMKey   `cbor:"1,keyasint"`
}

// DKIMKey is the secrets that belong to one selector, and to its twin.
type DKIMKey struct {
	Selector    string    `cbor:"1,keyasint"`
	RSA         []byte    `cbor:"2,keyasint"`           // PKCS #1
	Ed25519     []byte    `cbor:"3,keyasint,omitempty"` // the seed; empty: it signs with RSA alone
	Added       mail.Time `cbor:"4,keyasint"`
	By          string    `cbor:"5,keyasint,omitempty"`
	ActiveSince mail.Time `cbor:"6,keyasint,omitempty"` // since then it signs; 0: its record is awaited
	Forced      bool      `cbor:"7,keyasint,omitempty"` // somebody said so, whatever DNS says
	RetainUntil mail.Time `cbor:"8,keyasint,omitempty"` // another one signs now, and the record may go then; 0: none does
}

// selectors take turns.
var selectors = [2]string{"bsmtp1", "bsmtp2"}

// Ed25519Selector is the selector of the Ed25519 key: two keys never share one (RFC 8463 section 3).
func (k *DKIMKey) Ed25519Selector() string { return k.Selector + "e" }

// ActiveKey is the key that signs now; nil: none does.
func (d *DKIM) ActiveKey() *DKIMKey {
	return d.find(func(k *DKIMKey) bool { return k.ActiveSince != 0 && k.RetainUntil == 0 })
}

// PendingKey is the key whose record is awaited; nil: there is none.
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

// DKIM reads the keys of an account's domain; nil: there are none.
func (r Reader) DKIM(login mail.Login, domain mail.Domain) (*DKIM, error) {
	v, err := r.R.Get(dkimKey(login, domain))
	if err != nil || v == nil {
		return nil, err
	}
	return decodeDKIM(login, domain, v)
}

// DKIMs gives those of all of an account's domains in order of name.
func (r Reader) DKIMs(login mail.Login, err *error) iter.Seq[DKIM] {
	prefix := accountKey(dkimPrefix, login)
	return kv.ScanFunc(r.R, kv.Prefix(prefix), err, func(k, v []byte) (*DKIM, error) {
		return decodeDKIM(login, mail.Domain(k[len(prefix):]), v)
	})
}

// SigningDomains lists the domains that have keys, by account and name. It starts behind after, unless that is nil.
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

// PutDKIM gives a domain a new key. The secrets are in it, for all nodes sign with them.
type PutDKIM struct {
	Login   mail.Login  `cbor:"1,keyasint"`
	Domain  mail.Domain `cbor:"2,keyasint"`
	RSA     []byte      `cbor:"3,keyasint"`
	Ed25519 []byte      `cbor:"4,keyasint,omitempty"`
	By      string      `cbor:"5,keyasint"`
}

// Result implements command.WithResult.
func (PutDKIM) Result() (_ string) { return }

const (
	maxRSAKeyBytes = 4096 // bytes
	seedBytes      = 32
)

// Apply does it, and gives the selector. Whether the domain is the account's has been looked at.
// A key that signed before the one that signs now makes room when its time is over.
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
	if k := d.PendingKey(); k != nil {
		return "", mail.Fail(mail.Exists, fmt.Sprintf("%s already has a new key that is waiting for its DNS record; see: bsmtpd dkim show %s", c.Domain, c.Domain))
	}
	d.Keys = slices.DeleteFunc(d.Keys, func(k DKIMKey) bool { return k.RetainUntil != 0 && k.RetainUntil <= now })
	if len(d.Keys) == len(selectors) {
		return "", mail.Fail(mail.Conflict, fmt.Sprintf("mail signed with key %s of %s may be in transit until %s; create the new key after that, or remove the old one: bsmtpd dkim remove %s %s",
			d.Keys[1].Selector, c.Domain, d.Keys[1].RetainUntil.Std().UTC().Format("2006-01-02 15:04 UTC"), c.Domain, d.Keys[1].Selector))
	}
	k := DKIMKey{Selector: selectors[0], RSA: c.RSA, Ed25519: c.Ed25519, Added: now, By: c.By}
	if len(d.Keys) > 0 && d.Keys[0].Selector == k.Selector {
		k.Selector = selectors[1]
	}
	d.Keys = slices.Insert(d.Keys, 0, k)
	return k.Selector, tx.Set(dkimKey(c.Login, c.Domain), kv.Encode(d))
}

// ChangeDKIM lets a key sign, or removes it.
type ChangeDKIM struct {
	Login     mail.Login  `cbor:"1,keyasint"`
	Domain    mail.Domain `cbor:"2,keyasint"`
	Selector  string      `cbor:"3,keyasint"` // empty: all, where they are removed
	Remove    bool        `cbor:"4,keyasint,omitempty"`
	Forced    bool        `cbor:"5,keyasint,omitempty"` // see DKIMKey
	By        string      `cbor:"6,keyasint,omitempty"`
	RSAPrefix []byte      `cbor:"7,keyasint,omitempty"` // the beginning of the key that was looked at: a later one may have the selector
}

// NoResult implements command.WithoutResult.
func (ChangeDKIM) NoResult() {}

// RSAPrefix is so much of a secret as tells keys apart.
func (k *DKIMKey) RSAPrefix() []byte {
	const prefixLen = 64 // the modulus begins within the first 12 bytes
	return k.RSA[:min(len(k.RSA), prefixLen)]
}

// verificationGrace is how long receivers may take to look at a signature, beside the time on its way.
const verificationGrace = 2 * 24 * time.Hour

// Apply does it. Mail is on its way for at most life. changed: it was not so before.
func (c ChangeDKIM) Apply(tx kv.Tx, now mail.Time, queueLifetime time.Duration) (changed bool, err error) {
	d, err := Reader{tx}.DKIM(c.Login, c.Domain)
	if err != nil && (!c.Remove || c.Selector != "" || mail.KindOf(err) != mail.Broken || kv.IsDamage(err)) {
		return false, err
	}
	if c.Remove && c.Selector == "" && (d != nil || err != nil) {
		return true, tx.Delete(dkimKey(c.Login, c.Domain))
	}
	k := d.find(func(k *DKIMKey) bool {
		return k.Selector == c.Selector && bytes.HasPrefix(k.RSA, c.RSAPrefix)
	})
	switch {
	case k == nil:
		return false, mail.Fail(mail.NotFound, fmt.Sprintf("%s has no key %s; see bsmtpd dkim show %s", c.Domain, c.Selector, c.Domain))
	case c.Remove:
		d.Keys = slices.DeleteFunc(d.Keys, func(o DKIMKey) bool { return o.Selector == c.Selector })
		if len(d.Keys) == 0 {
			return true, tx.Delete(dkimKey(c.Login, c.Domain))
		}
	case k.RetainUntil != 0:
		return false, mail.Fail(mail.Conflict, fmt.Sprintf("a newer key of %s has replaced %s; to create another, run: bsmtpd dkim add %s", c.Domain, c.Selector, c.Domain))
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

// DeleteDomain removes what is kept of an account's domain, which is its no more.
func DeleteDomain(tx kv.Tx, login mail.Login, domain mail.Domain) error {
	return errors.Join(tx.Delete(dkimKey(login, domain)), tx.Delete(spfProblemKey(login, domain)), deleteForwards(tx, login, domain))
}

// deleteDKIM removes all keys of an account.
func deleteDKIM(tx kv.Tx, login mail.Login) error {
	return kv.DeletePrefix(tx, accountKey(dkimPrefix, login))
}
