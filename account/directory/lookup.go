package directory

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"bsmtpd/mail"
)

// DestinationKind says whose mail an address is.
type DestinationKind uint8

// The kinds of destination.
const (
	Unknown       DestinationKind = iota // a domain that is not ours
	Customer                             // any address of a customer's domain (B8), of whatever kind: see InMailbox and Takes
	Mailbox                              // login or alias at a domain of the provider (B9)
	NoSuchMailbox                        // a domain of the provider, and nobody's local part
)

// Destination is where mail for an address belongs.
type Destination struct {
	Kind    DestinationKind
	Account *Account // Customer, Mailbox; it may be inactive
	Domain  *Domain  // Customer

	// Elsewhere: mail for the address is forwarded, so the customer's server need not know it.
	Forwarded bool

	// Configured is set if the address has a forward or is the postmaster's, so it need not be on a recipient list.
	Configured bool

	// Blank: there is no domain at all, or no account. Then this is a new server, or one
	// that has lost its data, and nothing may be refused for good.
	DirectoryEmpty bool
}

// maxTags bounds the look-ups that one address with many plus signs can cost.
const maxTags = 8

// Lookup says whose an address is. Local parts at the provider's domains are
// compared without case, and login+tag is the login's.
func (r Reader) Lookup(addr mail.Address) (Destination, error) {
	name := addr.Domain()
	if slices.Contains(r.ProviderDomains, name) {
		return r.lookupMailbox(addr)
	}
	d, err := r.Domain(name)
	if err == nil && d == nil {
		var empty bool
		empty, err = r.HasNoDomains()
		return Destination{DirectoryEmpty: empty}, err
	}
	if err != nil {
		return Destination{}, err
	}
	a, err := r.indexedAccount(d.Login, "domain", string(name))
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

// localPartCandidates gives an address's local part in lower case, and then with one +tag less each time. A name may
// itself have a plus sign, so the longest comes first.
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
		if a.Login != Postmaster { // which a server makes that knows nobody
			return Destination{Kind: NoSuchMailbox}, err
		}
	}
	return Destination{Kind: NoSuchMailbox, DirectoryEmpty: err == nil}, err
}

// Postmaster is the account that keeps the postmaster's mail where the operator has said nothing of it.
const Postmaster mail.Login = "postmaster"

// Postmaster is the account that has this name, or this alias; nil: there is none.
func (r Reader) Postmaster() (*Account, error) {
	d, err := r.lookupMailbox(mail.Address(Postmaster + "@"))
	return d.Account, err
}

// HasNoDomains reports whether no customer has a domain.
func (r Reader) HasNoDomains() (bool, error) {
	var err error
	for range r.Domains("", &err) {
		return false, err
	}
	return err == nil, err
}

// indexedAccount reads the account that an index row names.
func (r Reader) indexedAccount(login mail.Login, kind, name string) (*Account, error) {
	a, err := r.Account(login)
	if err == nil && a == nil {
		err = &mail.Error{Op: "directory", Kind: mail.Broken,
			Err: fmt.Errorf("%s %s belongs to account %s, which does not exist", kind, name, login)}
	}
	return a, err
}
