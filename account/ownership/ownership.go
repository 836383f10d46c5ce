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
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// Owner is the owner of an address, from the point of view of one account or user mailbox.
type Owner uint8

// The owners.
const (
	Foreign       Owner = iota // neither the provider nor a customer
	Own                        // the account or user mailbox itself
	OtherCustomer              // another account
	Provider                   // the provider
	Colleague                  // the account that owns the user mailbox, or another of its users
)

// Resolver looks up the owners of addresses.
type Resolver struct {
	Directory directory.Reader

	// ProviderNames are the provider's domains and host names in addition to Directory.ProviderDomains. They only
	// distinguish Provider from Foreign.
	ProviderNames []mail.Domain
}

// Owner returns the owner of an address. For Own it also returns the customer's or provider's domain that contains
// the address.
//
// An account owns its mailbox and all addresses in its domains. A user mailbox owns only its own addresses. Both also
// own what their SendAs covers, a user mailbox only as far as its account does.
func (r Resolver) Owner(login mail.Login, a mail.Address) (Owner, mail.Domain, error) {
	h, err := r.hostingOf(a)
	if err != nil || h.owner == Foreign || login == "" {
		return h.owner, "", err
	}
	if h.account == login {
		return Own, h.domain, nil
	}
	sender, err := r.Directory.Account(login)
	account := sender
	if sender != nil && sender.IsMailbox() {
		account, err = r.Directory.Account(sender.Owner)
	}
	if account == nil || account.Login != h.account && !h.isGrantedTo(account, a) {
		return h.owner, "", err
	}
	if sender.IsMailbox() && !h.isGrantedTo(sender, a) {
		if own, err := r.isAddressOf(sender, a); !own {
			return Colleague, "", err
		}
	}
	return Own, h.domain, nil
}

// hosting describes where an address is hosted.
type hosting struct {
	owner      Owner       // as other accounts see it
	account    mail.Login  // set for OtherCustomer
	domain     mail.Domain // the customer's or provider's domain that contains the address
	atProvider bool        // domain is the provider's
}

func (h hosting) isGrantedTo(sender *directory.Account, a mail.Address) bool {
	return sender.MaySendAs(a, h.domain) || sender.MaySendAs(a, a.Domain())
}

// hostingOf looks up an address. A subdomain belongs to the owner of the nearest registered domain above it.
func (r Resolver) hostingOf(a mail.Address) (hosting, error) {
	name := a.Domain()
	if slices.Contains(r.Directory.ProviderDomains, name) {
		d, err := r.Directory.Lookup(a)
		if err != nil || d.Account == nil {
			return hosting{Provider, "", name, true}, err
		}
		return hosting{OtherCustomer, d.Account.Login, name, true}, nil
	}
	for ; strings.Contains(string(name), "."); name = parent(name) {
		if slices.Contains(r.Directory.ProviderDomains, name) {
			return hosting{Provider, "", name, true}, nil
		}
		switch d, err := r.Directory.Domain(name); {
		case err != nil:
			return hosting{owner: OtherCustomer}, err
		case d != nil:
			return hosting{OtherCustomer, d.Login, name, false}, nil
		}
	}
	if name = a.Domain(); AlignedWithAny(name, r.Directory.ProviderDomains) || AlignedWithAny(name, r.ProviderNames) {
		return hosting{Provider, "", organization(name), true}, nil
	}
	return hosting{}, nil
}

// isAddressOf reports whether the mail for an address goes to a user mailbox. That excludes an address such as
// anna-maria, which looks like anna with a tag, if it has a forward of its own.
func (r Resolver) isAddressOf(user *directory.Account, a mail.Address) (bool, error) {
	d, err := r.Directory.Lookup(a)
	if err != nil || d.User == nil || d.User.Login != user.Login {
		return false, err
	}
	locals := slices.Collect(d.Candidates(a))
	for _, local := range locals[:len(locals)-1] {
		tagged := mail.Address(mail.QuoteLocal(local) + "@" + string(a.Domain()))
		if forwarded, err := (relay.Reader{R: r.Directory.R}).HasForward(user.Owner, tagged); forwarded || err != nil {
			return false, err
		}
	}
	return true, nil
}

// KeyHolder returns the account whose DKIM keys sign a login's mail from an address, or "" for the provider. That is
// the login's account, unless SendAs lets it use another's address.
func (r Resolver) KeyHolder(login mail.Login, a mail.Address) (mail.Login, error) {
	account, err := r.Directory.Customer(login)
	if err != nil {
		return account, err
	}
	h, err := r.hostingOf(a)
	if err != nil || h.account == account {
		return account, err
	}
	switch owner, _, err := r.Owner(login, a); {
	case owner != Own:
		return account, err
	case h.atProvider:
		return "", nil
	}
	return h.account, nil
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
	Submitter         mail.Login   // the submitting account or user mailbox; empty for an external sender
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
