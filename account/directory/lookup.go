package directory

import (
	"fmt"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Lookup returns the destination of an address, without regard to forwards. Local parts are case-insensitive, and an
// address with a tag resolves like the address without it unless the directory knows the longer one.
func (r Reader) Lookup(addr mail.Address) (Destination, error) {
	d, err := r.lookup(addr)
	d.delimiters = r.Delimiters
	switch {
	case err != nil:
	case d.Account != nil:
		d.DeferUntil, err = r.DeferUntil(d.Holder())
	case d.Kind == Unknown:
		d.DeferUntil, err = r.domainDeferUntil(addr.Domain())
	}
	if err == nil {
		d.Move, err = r.moveStateOf(addr, &d)
	}
	return d, err
}

func (r Reader) lookup(addr mail.Address) (Destination, error) {
	name := addr.Domain()
	if slices.Contains(r.ProviderDomains, name) {
		return r.lookupMailbox(addr)
	}
	d, err := r.DomainFor(name)
	if err == nil && d == nil {
		var empty bool
		empty, err = r.HasNoDomains()
		return Destination{DirectoryEmpty: empty}, err
	}
	if err != nil {
		return Destination{}, err
	}
	a, err := r.indexedAccount(d.Login, "domain", string(d.Name))
	if err != nil {
		return Destination{}, err
	}
	dest := Destination{Kind: Customer, Account: a, Domain: d}
	if d.Name == name { // as with forwards, a subdomain has no mailboxes or routes of its own
		err = r.matchAddress(&dest, addr)
	}
	return dest, err
}

// matchAddress finds the mailbox, route or list entry of an address in a customer's domain.
func (r Reader) matchAddress(d *Destination, addr mail.Address) error {
	for local := range r.Delimiters.Candidates(addr) {
		login, err := readOwner(r.R, mailboxAddressKey(d.Account.Login, mail.Address(local+"@"+string(d.Domain.Name))))
		if err != nil {
			return err
		}
		if login == "" {
			d.Route = d.Domain.AddressRoute(local)
		} else if d.User, err = r.indexedAccount(login, "address", string(addr)); err != nil {
			return err
		}
		if d.Configured = d.IsKnown(); d.Configured || d.Domain.Kind == KindMailbox && d.isListed(local) {
			d.matched = local
			break
		}
	}
	return nil
}

// IsPushed reports whether mail for an address is pushed to a customer's server. It is false if the lookup fails.
func (r Reader) IsPushed(addr mail.Address) bool {
	d, err := r.Lookup(addr)
	return err == nil && d.Account != nil && !d.InMailbox()
}

func (r Reader) lookupMailbox(addr mail.Address) (Destination, error) {
	for local := range r.Delimiters.Candidates(addr) {
		login, err := readOwner(r.R, localPartKey(local))
		if err != nil {
			return Destination{}, err
		}
		if login != "" {
			d := Destination{Kind: Mailbox, matched: local}
			if d.Account, err = r.indexedAccount(login, "local part", local); err == nil && d.Account.IsMailbox() {
				d.User = d.Account
				d.Account, err = r.indexedAccount(d.User.Owner, "mailbox", string(login))
			}
			if err != nil {
				return Destination{}, err
			}
			return d, nil
		}
	}
	var err error
	for a := range r.Accounts("", &err) {
		if a.Login != Postmaster { // even an empty server creates this account
			return Destination{Kind: NoSuchMailbox}, err
		}
	}
	return Destination{Kind: NoSuchMailbox, DirectoryEmpty: err == nil}, err
}

// Postmaster is the login of the account that receives postmaster mail unless the operator configures another
// destination.
const Postmaster mail.Login = "postmaster"

// Postmaster returns the account with the login or alias "postmaster", or nil if there is none.
func (r Reader) Postmaster() (*Account, error) {
	d, err := r.lookupMailbox(mail.Address(Postmaster + "@"))
	return d.Holder(), err
}

// HasAccounts reports whether any account exists.
func (r Reader) HasAccounts() (bool, error) { return kv.Any(r.R, kv.Prefix(accountPrefix)) }

// HasNoDomains reports whether the directory contains no customer domains.
func (r Reader) HasNoDomains() (bool, error) {
	var err error
	for range r.Domains("", &err) {
		return false, err
	}
	return err == nil, err
}

// indexedAccount reads an account that another record refers to. It returns mail.Broken if the account does not
// exist.
func (r Reader) indexedAccount(login mail.Login, kind, name string) (*Account, error) {
	a, err := r.Account(login)
	if err == nil && a == nil {
		err = &mail.Error{Op: "directory", Kind: mail.Broken,
			Err: fmt.Errorf("%s %s belongs to account %s, which does not exist", kind, name, login)}
	}
	return a, err
}
