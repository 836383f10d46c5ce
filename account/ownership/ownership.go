// Package ownership decides who owns a sender or author address, and which domains this server may therefore
// authenticate a message with. A [Resolver] returns the [Owner] of an address, and [Authors] holds the possible
// authors of a message.
//
// A receiver attributes a message to its author if DKIM or SPF passes for any domain that is aligned with the From
// header (RFC 7489 section 3.1). This server's keys and source IPs pass for the provider and for all customers. It
// therefore must not use a domain that is aligned with an author address that the submitter does not own.
package ownership

import (
	"slices"
	"strings"

	"golang.org/x/net/publicsuffix"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// Owner is the owner of an address, from the point of view of one account.
type Owner uint8

// The owners.
const (
	Foreign       Owner = iota // neither the provider nor a customer
	Own                        // the account itself
	OtherCustomer              // another account
	Provider                   // the provider
)

// Resolver looks up the owners of addresses.
type Resolver struct {
	Directory directory.Reader

	// ProviderNames are the provider's domains and host names in addition to Directory.ProviderDomains. They only
	// distinguish Provider from Foreign.
	ProviderNames []mail.Domain
}

// Owner returns the owner of an address. For Own it also returns the account's domain that contains
// the address, or the provider's domain if the address is a mailbox.
//
// A subdomain belongs to the owner of the nearest registered domain above it.
func (r Resolver) Owner(login mail.Login, a mail.Address) (Owner, mail.Domain, error) {
	domain := a.Domain()
	if slices.Contains(r.Directory.ProviderDomains, domain) {
		d, err := r.Directory.Lookup(a)
		if err != nil || d.Account == nil {
			return Provider, "", err
		}
		return accountOwner(login, d.Account.Login, domain)
	}
	for name := domain; strings.Contains(string(name), ".") && !slices.Contains(r.Directory.ProviderDomains, name); name = parent(name) {
		d, err := r.Directory.Domain(name)
		if err != nil {
			return OtherCustomer, "", err
		}
		if d != nil {
			return accountOwner(login, d.Login, name)
		}
	}
	if AlignedWithAny(domain, r.Directory.ProviderDomains) || AlignedWithAny(domain, r.ProviderNames) {
		return Provider, "", nil
	}
	return Foreign, "", nil
}

func accountOwner(login, owner mail.Login, domain mail.Domain) (Owner, mail.Domain, error) {
	if owner == login {
		return Own, domain, nil
	}
	return OtherCustomer, "", nil
}

// Unowned returns the author addresses that an account does not own. An address whose directory
// record is damaged counts as unowned, so that it cannot block other customers' mail.
func (r Resolver) Unowned(login mail.Login, authors Authors) (Authors, error) {
	out := Authors{Incomplete: authors.Incomplete}
	for _, a := range authors.Addresses {
		owner, _, err := r.Owner(login, a)
		if err != nil && mail.KindOf(err) != mail.Broken {
			return Authors{}, err
		}
		if owner != Own {
			out.Addresses = append(out.Addresses, a)
		}
	}
	return out, nil
}

// OwnedDomains returns the domains at which an account owns every author address.
func (r Resolver) OwnedDomains(login mail.Login, authors Authors) ([]mail.Domain, error) {
	unowned, err := r.Unowned(login, authors)
	if err != nil || authors.Incomplete {
		return nil, err
	}
	var out []mail.Domain
	for _, a := range authors.Addresses {
		d := a.Domain()
		if !slices.Contains(out, d) && !slices.ContainsFunc(unowned.Addresses, func(u mail.Address) bool { return u.Domain() == d }) {
			out = append(out, d)
		}
	}
	return out, nil
}

// Origin describes a message that needs a new envelope sender.
type Origin struct {
	From              mail.Address // the original envelope sender
	Login             mail.Login   // the account on whose behalf the message is sent; empty for a relayed bounce
	Submitter         mail.Login   // the submitting account; empty for an external sender
	SenderVerified    bool         // bounces may go to From; otherwise they go to the account
	UnverifiedAuthors Authors      // author addresses for which the message is not authenticated
}

// Aligned reports whether two domains have the same organizational domain, which is relaxed
// alignment in DMARC.
func Aligned(a, b mail.Domain) bool { return a != "" && organization(a) == organization(b) }

// AlignedWithAny reports whether a domain is aligned with one of the others.
func AlignedWithAny(d mail.Domain, others []mail.Domain) bool {
	return slices.ContainsFunc(others, func(o mail.Domain) bool { return Aligned(d, o) })
}

// organization returns the organizational domain. It ignores the private section of the Public
// Suffix List, because receivers that walk the DNS tree do not use it.
func organization(d mail.Domain) mail.Domain {
	suffix, icann := publicsuffix.PublicSuffix(string(d))
	for !icann && strings.Contains(suffix, ".") {
		suffix, icann = publicsuffix.PublicSuffix(string(parent(mail.Domain(suffix))))
	}
	rest, ok := strings.CutSuffix(string(d), "."+suffix)
	if !ok {
		return d
	}
	return d[strings.LastIndexByte(rest, '.')+1:]
}

func parent(d mail.Domain) mail.Domain {
	_, rest, _ := strings.Cut(string(d), ".")
	return mail.Domain(rest)
}
