package directory

import (
	"cmp"
	"iter"
	"net/netip"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Reader reads the directory. Each call sees the latest applied state; set R to a kv.Snapshot for a consistent view
// across calls. Methods return disk errors, or mail.Broken for a record that cannot be decoded. Iterators skip such
// a record and report the error at the end.
type Reader struct {
	R               kv.Reader
	ProviderDomains []mail.Domain // the provider's own domains, whose mail goes to mailboxes
	Delimiters      Delimiters

	// Servers is nil for commands before AddressOwnerVersion, which compare only IP address claims of the same kind.
	Servers ServerIndex
}

// Account returns an account or user mailbox, or nil if it does not exist. A user mailbox has its owner's Plan and
// Filtered, and is inactive if its owner is.
func (r Reader) Account(login mail.Login) (*Account, error) {
	a, err := r.StoredAccount(login)
	if err = cmp.Or(err, r.resolveOwner(a)); err != nil {
		return nil, err
	}
	return a, nil
}

// StoredAccount is like Account, but a user mailbox inherits nothing.
func (r Reader) StoredAccount(login mail.Login) (*Account, error) {
	a, err := accountTable.Get(r.R, accountKey(login))
	return a, wrapAccountError(login, err)
}

// Accounts iterates in login order over the accounts after the given login. It omits user mailboxes.
func (r Reader) Accounts(after mail.Login, err *error) iter.Seq[Account] {
	return func(yield func(Account) bool) {
		for a := range accountTable.ScanAfter(r.R, string(after), err) {
			if !a.IsMailbox() && !yield(a) {
				return
			}
		}
	}
}

// AccountsAndMailboxes is like Accounts, but includes user mailboxes as Account returns them.
func (r Reader) AccountsAndMailboxes(after mail.Login, err *error) iter.Seq[Account] {
	return func(yield func(Account) bool) {
		var ownerErr error
		for a := range accountTable.ScanAfter(r.R, string(after), err) {
			if ownerErr = cmp.Or(ownerErr, r.resolveOwner(&a)); !yield(a) {
				break
			}
		}
		*err = cmp.Or(*err, ownerErr)
	}
}

// Domain returns a domain, or nil if it does not exist.
func (r Reader) Domain(name mail.Domain) (*Domain, error) {
	return domainTable.Get(r.R, domainKey(name))
}

// Domains iterates in name order over the domains after the given name.
func (r Reader) Domains(after mail.Domain, err *error) iter.Seq[Domain] {
	return domainTable.ScanAfter(r.R, string(after), err)
}

// DomainsOf returns an account's domains in name order. There are at most MaxDomains.
func (r Reader) DomainsOf(login mail.Login) ([]Domain, error) {
	var out []Domain
	var err error
	prefix := domainIndexOf(login)
	for k := range r.R.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		name := mail.Domain(k[len(prefix):])
		d, err := r.Domain(name)
		if err != nil {
			return nil, err
		}
		if d == nil {
			continue // removed since the scan began
		}
		out = append(out, *d)
	}
	return out, err
}

// HasPushedDomain reports whether an account has a domain whose mail is pushed. It skips undecodable domains.
func (r Reader) HasPushedDomain(login mail.Login) (_ bool, err error) {
	prefix := domainIndexOf(login)
	for k := range r.R.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		d, err := r.Domain(mail.Domain(k[len(prefix):]))
		if err := mail.IgnoreUndecodable(err); err != nil {
			return false, err
		}
		if d != nil && d.IsPushed() {
			return true, nil
		}
	}
	return false, err
}

// DomainNames returns the names of an account's first limit domains, in order.
func (r Reader) DomainNames(login mail.Login, limit int) (names []mail.Domain, err error) {
	prefix := domainIndexOf(login)
	keys, err := kv.Keys(r.R, kv.Prefix(prefix), limit)
	for _, k := range keys {
		names = append(names, mail.Domain(k[len(prefix):]))
	}
	return names, err
}

// ByAddress returns the login that owns a fixed IP address, or "" if there is none.
func (r Reader) ByAddress(a netip.Addr) (mail.Login, error) {
	if !a.IsValid() {
		return "", nil
	}
	return readOwner(r.R, addressKey(a))
}

// InNetwork returns an account that has a fixed address in n, and that address. login is empty if there is none.
// Unless n is a single address, InNetwork scans all fixed addresses.
func (r Reader) InNetwork(n netip.Prefix) (login mail.Login, a netip.Addr, err error) {
	for c := range r.fixedAddressClaims("", n, &err) {
		return c.Login, c.Range.Addr(), nil
	}
	return "", netip.Addr{}, err
}

// CheckOwner returns a mail.NotFound error unless the account exists and has the domain. The domain may be empty.
func (r Reader) CheckOwner(login mail.Login, name mail.Domain) error {
	a, err := r.Account(login)
	if err == nil && a == nil {
		err = mail.Failf(mail.NotFound, "there is no account %s", login)
	}
	if err != nil || name == "" {
		return err
	}
	d, err := r.Domain(name)
	if err == nil && (d == nil || d.Login != login) {
		err = mail.Failf(mail.NotFound, "account %s has no domain %s", login, name)
	}
	return err
}
