package learned

import (
	"fmt"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxChanges is how many recipients one Change may name that does not replace the list.
const MaxChanges = 1000

// Change is what people want for the recipients of one domain: another list, or that what the
// filter has learned is forgotten. Local parts are in the form of Local. All of it is done, or
// nothing.
type Change struct {
	By     string      `cbor:"1,keyasint"`
	Domain mail.Domain `cbor:"2,keyasint"`

	Replace bool     `cbor:"3,keyasint,omitempty"` // the list is Add from now on; empty: he keeps none
	Add     []string `cbor:"4,keyasint,omitempty"`
	Remove  []string `cbor:"5,keyasint,omitempty"`

	Forget    []string `cbor:"6,keyasint,omitempty"` // what his server said of these
	ForgetAll bool     `cbor:"7,keyasint,omitempty"` // and of all addresses, and how it answers
}

// Result implements command.WithResult.
func (Change) Result() (_ Changed) { return }

// Changed says what a Change has done.
type Changed struct {
	Added     int
	Removed   int
	Forgotten int // addresses of Forget of which something was known
	Listed    int // addresses that the list has now
}

// Apply does it. login is whose domain it is.
func (c Change) Apply(tx kv.Tx, now mail.Time, login mail.Login) (done Changed, err error) {
	if err := c.check(); err != nil {
		return done, err
	}
	b, err := open(tx, now)
	if err != nil {
		return done, err
	}
	d, _, err := hint[Domain](tx, keyOf(login, domainRow, string(c.Domain)))
	if err != nil {
		return done, err
	}
	had := d.List.Addresses
	if done, err = b.changeList(login, &c, had); err != nil {
		return done, err
	}
	if done.Listed > MaxList {
		return done, mail.Fail(mail.Limit, fmt.Sprintf("domain %s would have %d listed recipients (limit %d); use recipient verification by callout instead", c.Domain, done.Listed, MaxList))
	}
	if b.sizes.Listed = max(0, b.sizes.Listed+int64(done.Listed-had)); b.sizes.Listed > MaxListed && done.Listed > had {
		// Before protocol version 16, restoring a removed domain stores this text in the audit log. Do not reword it.
		return done, mail.Fail(mail.Limit, fmt.Sprintf("all domains together would list %d recipients, and %d is the most: remove lists that nobody needs", b.sizes.Listed, MaxListed))
	}
	for _, local := range c.Forget {
		key := heardKey(login, c.Domain, local)
		if _, there, err := hint[Heard](tx, key); err != nil || !there {
			if err != nil {
				return done, err
			}
			continue
		}
		if err := b.drop(key, heardRow); err != nil {
			return done, err
		}
		done.Forgotten++
	}
	err = b.changeDomain(login, c.Domain, func(d *Domain) {
		if done.Added+done.Removed > 0 || c.Replace {
			d.List = List{Addresses: done.Listed, Changed: now, By: c.By}
		}
		if done.Listed == 0 {
			d.List = List{}
		}
		if c.ForgetAll {
			d.Server, d.Reset = Server{}, now
		}
	})
	if err != nil {
		return done, err
	}
	return done, b.close()
}

func (c *Change) check() error {
	if c.Domain == "" || c.Replace && len(c.Remove) > 0 {
		return mail.Fail(mail.Invalid, "a recipient change needs a domain, and cannot both replace the list and remove entries")
	}
	if n := len(c.Remove) + len(c.Forget); n > MaxChanges || !c.Replace && n+len(c.Add) > MaxChanges {
		return mail.Fail(mail.Invalid, fmt.Sprintf("cannot change more than %d recipients of %s at once; split the change, or replace the whole list", MaxChanges, c.Domain))
	}
	for _, all := range [][]string{c.Add, c.Remove, c.Forget} {
		for _, local := range all {
			if local == "" || strings.ContainsAny(local, "\n\x00") {
				return mail.Fail(mail.Invalid, fmt.Sprintf("%q is not a valid recipient at %s", local, c.Domain))
			}
		}
	}
	return nil
}

func (b *book) changeList(login mail.Login, c *Change, had int) (done Changed, err error) {
	if c.Replace {
		locals := slices.Clone(c.Add)
		slices.Sort(locals)
		locals = slices.Compact(locals)
		if len(locals) > MaxList { // refused by the caller
			return Changed{Listed: len(locals)}, nil
		}
		if _, err := b.clear(listKey(login, c.Domain, ""), 0); err != nil {
			return done, err
		}
		return Changed{Added: len(locals), Removed: had, Listed: len(locals)}, b.setBlocks(login, c.Domain, "", locals)
	}
	for _, local := range c.Add {
		did, err := b.list(login, c.Domain, local, true)
		if err != nil {
			return done, err
		}
		if did {
			done.Added++
		}
	}
	for _, local := range c.Remove {
		did, err := b.list(login, c.Domain, local, false)
		if err != nil {
			return done, err
		}
		if did {
			done.Removed++
		}
	}
	done.Listed = had + done.Added - done.Removed
	return done, nil
}
