package directory

import (
	"cmp"
	"iter"
	"slices"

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
	Account *Account // the customer, whose settings apply; never a user mailbox; set for Customer and Mailbox; may be inactive
	Domain  *Domain  // set for Customer

	User  *Account      // the user mailbox that has the address, if any; see Holder
	Route *AddressRoute // the address's own route, if any

	// Forwarded is set if the address is forwarded, so it need not exist on the customer's server.
	Forwarded bool

	// Forward is set if a forward applies to the address. Unlike Forwarded, it includes one that keeps a copy.
	Forward *ForwardScope

	// Alias is set if the address is in an alias domain, and exists only if its target does.
	Alias *AliasTarget

	// Configured is set if the address has a forward, a mailbox or a route, or is the postmaster's, so it need not
	// be on a recipient list.
	Configured bool

	// DirectoryEmpty is set if the lookup failed because there are no domains or no accounts at all. The server is
	// then new or has lost its data, and must not reject mail permanently.
	DirectoryEmpty bool

	// DeferUntil is set if the holder was disabled or the domain was removed; see IsDeferred.
	DeferUntil mail.Time

	// Move is the state of the account. It is also MoveClosed, whatever the Kind, if the address is reserved for an
	// account that is moving here. Such mail must be deferred.
	Move MoveState

	delimiters Delimiters
	matched    string // the local part, with or without tags, that is in the directory; empty if there is none
}

// AliasTarget is the address that an address in an alias domain stands for. An alias domain is forwarded as a whole to
// another domain of the same account.
type AliasTarget struct {
	Address     mail.Address
	Destination Destination
}

// ForwardScope describes who in the account gets the mail of an address with a forward.
type ForwardScope struct {
	Holders []mail.Login // the account and user mailboxes that may store a copy
	Private bool         // the mail is only for the user of the one mailbox in Holders
	Outside bool         // a destination is outside the account, and so gets no tagged mail
}

// PrivateMailbox returns the mailbox whose user alone gets the address's mail, or "" if there is none.
func (d Destination) PrivateMailbox() mail.Login {
	switch {
	case d.Forward == nil && d.InMailbox():
		return d.Holder().Login
	case d.Forward != nil && d.Forward.Private:
		return d.Forward.Holders[0]
	}
	return ""
}

// Holder returns the record under whose login the address's mail, quarantine and history are stored: the user
// mailbox, or else the account. It is inactive if either is, and nil unless the address belongs to an account.
func (d Destination) Holder() *Account { return cmp.Or(d.User, d.Account) }

// IsDeferred reports whether the address accepts no mail because of a recent change that may still be undone. Its mail
// must then be deferred instead of rejected.
func (d Destination) IsDeferred(now mail.Time) bool { return now < d.DeferUntil }

// InMailbox reports whether the mail is stored in the holder's mailbox instead of being pushed.
func (d Destination) InMailbox() bool {
	return d.Kind == Mailbox || d.User != nil || d.Route == nil && d.Domain != nil && !d.Domain.IsPushed()
}

// Accepts reports whether addr, the address that was looked up, exists for SMTP clients. A KindMailbox domain accepts
// addresses with a mailbox or route, those on its list, the account's login and aliases, postmaster and abuse, each
// with any tag. It also accepts forwarded addresses, but the caller must check for those. The provider's domains
// accept all but a login with NoLoginAddress.
func (d Destination) Accepts(addr mail.Address) bool {
	switch {
	case d.Kind == Mailbox:
		return d.Account == nil || !d.Holder().NoLoginAddress || d.matched != string(d.Holder().Login)
	case d.Domain == nil || d.Domain.Kind != KindMailbox || d.matched != "":
		return true
	}
	for local := range d.delimiters.Candidates(addr) {
		if d.isListed(local) {
			return true
		}
	}
	return false
}

// isListed reports whether a KindMailbox domain accepts a local part for the account's own mailbox.
func (d Destination) isListed(local string) bool {
	return slices.Contains(d.Domain.Addresses, local) || local == string(d.Account.Login) && !d.Account.NoLoginAddress ||
		slices.Contains(d.Account.Aliases, local) || mail.Address(local+"@"+string(d.Domain.Name)).IsOffice()
}

// IsKnown reports whether the address has a mailbox or a route of its own, which a forward of its whole domain does
// not override.
func (d Destination) IsKnown() bool { return d.User != nil || d.Route != nil }

// IsAssigned reports whether the directory names the address: it has a mailbox or a route, or is on its domain's list.
func (d Destination) IsAssigned() bool { return d.matched != "" }

// Candidates yields the local parts that addr, the address that was looked up, may stand for, longest first. It
// ends with the local part that matched.
func (d Destination) Candidates(addr mail.Address) iter.Seq[string] {
	return func(yield func(string) bool) {
		for local := range d.delimiters.Candidates(addr) {
			if !yield(local) || local == d.matched {
				return
			}
		}
	}
}
