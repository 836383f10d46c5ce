package directory

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"bsmtpd/mail"
)

// DestinationKind classifies a recipient address.
type DestinationKind uint8

// The kinds of destination.
const (
	Unknown       DestinationKind = iota // a domain that this server does not host
	Customer                             // any address at a customer's domain (guarantee B8); see InMailbox and Accepts
	Mailbox                              // a login or alias at a provider domain (guarantee B9)
	NoSuchMailbox                        // an unknown local part at a provider domain
)

// Destination is the result of looking up a recipient address.
type Destination struct {
	Kind    DestinationKind
	Account *Account // set for Customer and Mailbox; may be inactive
	Domain  *Domain  // set for Customer

	// Forwarded is set if the address is forwarded, so it need not exist on the customer's server.
	Forwarded bool

	// Configured is set if the address has a forward or is the postmaster's, so it need not be on a recipient list.
	Configured bool

	// DirectoryEmpty is set if the lookup failed because there are no domains or no accounts at all. The server is
	// then new or has lost its data, and must not reject mail permanently.
	DirectoryEmpty bool

	// Move is the state of the account. It is also MoveClosed, whatever the Kind, if the address is reserved for an
	// account that is moving here. Such mail must be deferred.
	Move MoveState
}

// maxTags limits the lookups for an address with many plus signs.
const maxTags = 8

// Lookup returns the destination of an address. At the provider's domains, local parts are case-insensitive and
// login+tag resolves to login.
func (r Reader) Lookup(addr mail.Address) (Destination, error) {
	d, err := r.lookup(addr)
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
	return Destination{Kind: Customer, Account: a, Domain: d}, nil
}

// IsPushed reports whether mail for an address is pushed to a customer's server. It is false if the lookup fails.
func (r Reader) IsPushed(addr mail.Address) bool {
	d, err := r.Lookup(addr)
	return err == nil && d.Account != nil && !d.InMailbox()
}

// localPartCandidates yields the lowercase local part of addr, and then the same with one more +tag removed each
// time. The longest comes first, because a login or alias may itself contain a plus sign.
func localPartCandidates(addr mail.Address) iter.Seq[string] {
	return func(yield func(string) bool) {
		local := strings.ToLower(mail.UnquoteLocal(addr.Local()))
		for range maxTags {
			i := strings.LastIndexByte(local, '+')
			if !yield(local) || i <= 0 {
				return
			}
			local = local[:i]
		}
	}
}

func (r Reader) lookupMailbox(addr mail.Address) (Destination, error) {
	for local := range localPartCandidates(addr) {
		login, err := readOwner(r.R, localPartKey(local))
		if err != nil {
			return Destination{}, err
		}
		if login != "" {
			a, err := r.indexedAccount(login, "local part", local)
			if err != nil {
				return Destination{}, err
			}
			return Destination{Kind: Mailbox, Account: a}, nil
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
	return d.Account, err
}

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
