package learned

import (
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxChanges is the maximum number of recipients in one ChangeRecipients command, not counting a replacement list.
const MaxChanges = 1000

// ChangeRecipients is the command that edits a domain's recipient list or clears its cached verification results.
// Local parts must be normalized with LocalPart. The change is atomic.
type ChangeRecipients struct {
	By     string      `cbor:"1,keyasint"`
	Domain mail.Domain `cbor:"2,keyasint"`

	Replace bool     `cbor:"3,keyasint,omitempty"` // replace the list with Add; an empty Add deletes the list
	Add     []string `cbor:"4,keyasint,omitempty"`
	Remove  []string `cbor:"5,keyasint,omitempty"`

	Forget    []string `cbor:"6,keyasint,omitempty"` // local parts whose verification results are cleared
	ForgetAll bool     `cbor:"7,keyasint,omitempty"` // clear all verification results and the server's behavior
}

// Result implements command.WithResult.
func (ChangeRecipients) Result() (_ ChangeResult) { return }

// ChangeResult is the result of ChangeRecipients.
type ChangeResult struct {
	Added     int
	Removed   int
	Forgotten int // addresses in Forget that had a cached result
	Listed    int // new size of the list
}

// Apply performs the change. login is the account that owns the domain.
func (c ChangeRecipients) Apply(tx kv.Tx, now mail.Time, login mail.Login) (res ChangeResult, err error) {
	if err := c.validate(); err != nil {
		return res, err
	}
	w, err := newWriter(tx, now)
	if err != nil {
		return res, err
	}
	d, _, err := getLenient[Domain](tx, recordKey(login, kindDomain, string(c.Domain)))
	if err != nil {
		return res, err
	}
	oldCount := d.List.Addresses
	if res, err = w.changeList(login, &c, oldCount); err != nil {
		return res, err
	}
	if res.Listed > MaxListSize {
		return res, mail.Failf(mail.Limit, "domain %s would have %d listed recipients (limit %d); use recipient verification by callout instead", c.Domain, res.Listed, MaxListSize)
	}
	if w.sizes.Listed = max(0, w.sizes.Listed+int64(res.Listed-oldCount)); w.sizes.Listed > MaxListed && res.Listed > oldCount {
		// Before protocol version 16, restoring a removed domain stores this text in the audit log. Do not reword it.
		return res, mail.Failf(mail.Limit, "all domains together would list %d recipients, and %d is the most: remove lists that nobody needs", w.sizes.Listed, MaxListed)
	}
	for _, local := range c.Forget {
		key := verificationKey(login, c.Domain, local)
		if _, exists, err := getLenient[Verification](tx, key); err != nil || !exists {
			if err != nil {
				return res, err
			}
			continue
		}
		if err := w.delete(key, kindVerification); err != nil {
			return res, err
		}
		res.Forgotten++
	}
	err = w.updateDomain(login, c.Domain, func(d *Domain) {
		if res.Added+res.Removed > 0 || c.Replace {
			d.List = ListInfo{Addresses: res.Listed, Changed: now, By: c.By}
		}
		if res.Listed == 0 {
			d.List = ListInfo{}
		}
		if c.ForgetAll {
			d.Server, d.ResetAt = ServerBehavior{}, now
		}
	})
	if err != nil {
		return res, err
	}
	return res, w.flush()
}

func (c *ChangeRecipients) validate() error {
	if c.Domain == "" || c.Replace && len(c.Remove) > 0 {
		return mail.Fail(mail.Invalid, "a recipient change needs a domain, and cannot both replace the list and remove entries")
	}
	if n := len(c.Remove) + len(c.Forget); n > MaxChanges || !c.Replace && n+len(c.Add) > MaxChanges {
		return mail.Failf(mail.Invalid, "cannot change more than %d recipients of %s at once; split the change, or replace the whole list", MaxChanges, c.Domain)
	}
	for _, locals := range [][]string{c.Add, c.Remove, c.Forget} {
		for _, local := range locals {
			if local == "" || strings.ContainsAny(local, "\n\x00") {
				return mail.Failf(mail.Invalid, "%q is not a valid recipient at %s", local, c.Domain)
			}
		}
	}
	return nil
}

func (w *writer) changeList(login mail.Login, c *ChangeRecipients, oldCount int) (res ChangeResult, err error) {
	if c.Replace {
		locals := slices.Clone(c.Add)
		slices.Sort(locals)
		locals = slices.Compact(locals)
		if len(locals) > MaxListSize { // the caller rejects this count
			return ChangeResult{Listed: len(locals)}, nil
		}
		if _, err := w.deletePrefix(listKey(login, c.Domain, ""), 0); err != nil {
			return res, err
		}
		return ChangeResult{Added: len(locals), Removed: oldCount, Listed: len(locals)}, w.writeBlocks(login, c.Domain, "", locals)
	}
	for _, local := range c.Add {
		changed, err := w.setListed(login, c.Domain, local, true)
		if err != nil {
			return res, err
		}
		if changed {
			res.Added++
		}
	}
	for _, local := range c.Remove {
		changed, err := w.setListed(login, c.Domain, local, false)
		if err != nil {
			return res, err
		}
		if changed {
			res.Removed++
		}
	}
	res.Listed = oldCount + res.Added - res.Removed
	return res, nil
}
