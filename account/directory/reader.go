package directory

import (
	"fmt"
	"iter"
	"net/netip"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Reader reads the directory. It sees the newest applied state at each call; wrap
// a kv.Snapshot for one unchanging state over several. Errors are those of the
// disk, or mail.Broken for a row that does not decode; a sequence passes over such
// a row and sets the error at its end.
type Reader struct {
	R               kv.Reader
	ProviderDomains []mail.Domain // the provider's own mail domains: mail there is for mailboxes
}

// Account reads one account; nil: there is none.
func (r Reader) Account(login mail.Login) (*Account, error) {
	a, err := accountTable.Get(r.R, accountKey(login))
	return a, wrapAccountError(login, err)
}

// Accounts gives the accounts after a login, in order of login.
func (r Reader) Accounts(after mail.Login, err *error) iter.Seq[Account] {
	return accountTable.ScanAfter(r.R, string(after), err)
}

// Domain reads one domain; nil: there is none.
func (r Reader) Domain(name mail.Domain) (*Domain, error) {
	return domainTable.Get(r.R, domainKey(name))
}

// Domains gives the domains after a name, in order of name.
func (r Reader) Domains(after mail.Domain, err *error) iter.Seq[Domain] {
	return domainTable.ScanAfter(r.R, string(after), err)
}

// DomainsOf gives the domains of an account in order of name, at most MaxDomains.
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

// ByAddress is the account that a fixed address belongs to; empty: nobody's.
func (r Reader) ByAddress(a netip.Addr) (mail.Login, error) {
	if !a.IsValid() {
		return "", nil
	}
	return readOwner(r.R, addressKey(a))
}

// InNetwork is an account with a fixed address in a network, and that address; empty: there is
// none. It looks at all fixed addresses, unless the network is one address.
func (r Reader) InNetwork(n netip.Prefix) (login mail.Login, a netip.Addr, err error) {
	if n.IsSingleIP() {
		login, err = r.ByAddress(n.Addr())
		return login, n.Addr(), err
	}
	for k, v := range r.R.Scan([]byte(addressPrefix), kv.PrefixEnd([]byte(addressPrefix)), &err) {
		if a, perr := netip.ParseAddr(string(k[len(addressPrefix):])); perr == nil && n.Contains(a) {
			return mail.Login(v), a, nil
		}
	}
	return "", netip.Addr{}, err
}

// CheckOwner returns a mail.NotFound error unless the account exists and has the domain. The domain may be empty.
func (r Reader) CheckOwner(login mail.Login, name mail.Domain) error {
	a, err := r.Account(login)
	if err == nil && a == nil {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("there is no account %s", login))
	}
	if err != nil || name == "" {
		return err
	}
	d, err := r.Domain(name)
	if err == nil && (d == nil || d.Login != login) {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("account %s has no domain %s", login, name))
	}
	return err
}
