// Package recipient resolves a recipient address to the queues that receive its mail. Every source of new mail uses
// [Resolver], so that an address means the same for SMTP, webmail, local submission, DSNs, notices and a release from
// quarantine. Mail that has been resolved before, such as a mirror copy that is sent again or mail from an account's
// former cluster, keeps its recipients.
//
// The steps are: return an SRS address to the original sender, replace this server's own addresses with the postmaster,
// look up the address in the directory, and expand its forwards.
package recipient

import (
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// Directory looks up addresses. directory.Reader implements it.
type Directory interface {
	Lookup(mail.Address) (directory.Destination, error)
}

// Forwards expands the customers' forwards and reverses this cluster's SRS addresses. forward.Forwarder implements it.
type Forwards interface {
	// Expand returns the forwarding targets of an address, or nil if it is not forwarded. d is the address's
	// destination.
	Expand(to mail.Address, d directory.Destination) (*relay.Expansion, error)
	// ReverseSRS returns the address to which a bounce for an SRS address goes, or "" if to is not an SRS address.
	// It returns a *policy.Rejection for a forged or expired one.
	ReverseSRS(to mail.Address) (mail.Address, error)
}

// Resolver resolves recipient addresses.
type Resolver struct {
	Directory  Directory
	Forwards   Forwards
	Hostname   string
	Postmaster mail.Address // smtpd.postmaster; may be empty

	// PostmasterAccount returns the account whose mailbox receives the postmaster's mail while Postmaster leads to no
	// account. If it is nil, such an address does not exist.
	PostmasterAccount func() (*directory.Account, error)

	// Local is set for mail that originates on this server. All addresses at Hostname, such as root, are then the
	// postmaster's, and Postmaster may be a remote address.
	Local bool
}

// Resolve returns where the mail for an address goes. It does not decide whether the mail is accepted.
func (r Resolver) Resolve(to mail.Address) (Result, error) {
	res, err := r.Locate(to)
	if err != nil {
		return res, err
	}
	if res.Account != nil && res.Account.Inactive == "" && res.Move != directory.MoveClosed {
		if res.Expansion, err = r.Forwards.Expand(res.Address, res.Destination); err != nil {
			return Result{}, err
		}
	}
	if res.Expansion != nil && len(res.Expansion.Targets) == 0 {
		if res.NoMembers = !r.isPostmaster(res.Address); res.NoMembers {
			if err := r.inheritDeferral(&res); err != nil {
				return Result{}, err
			}
		}
		res.Expansion = nil
	}
	res.Configured = res.Configured || res.Expansion != nil || r.isPostmaster(res.Address)
	if res.Expansion != nil {
		res.Forwarded, res.Forward = !res.Expansion.Includes(res.Address), res.forwardScope()
		if !r.isPostmaster(res.Address) && !res.Expansion.Includes(r.Postmaster) {
			res.Alias = res.aliasTarget()
		}
	}
	return res, nil
}

// inheritDeferral defers the mail for a forward without targets for as long as that of a skipped destination.
func (r Resolver) inheritDeferral(res *Result) error {
	for _, skipped := range res.Expansion.Skipped {
		d, err := r.Directory.Lookup(skipped)
		if err != nil {
			return err
		}
		res.DeferUntil = max(res.DeferUntil, d.DeferUntil)
	}
	return nil
}

// Locate is Resolve without the expansion of forwards.
func (r Resolver) Locate(to mail.Address) (Result, error) {
	d, err := r.Lookup(to)
	if err != nil {
		return Result{}, err
	}
	switch origin, err := r.Forwards.ReverseSRS(to); {
	case origin != "":
		r.Local = true // the original sender may be a local program
		res, err := r.Locate(origin)
		res.Returned = true
		return res, err
	case err != nil && d.Account == nil: // at a customer's domain, the address may be the customer's own
		return Result{}, err
	}
	res := Result{Address: to, Destination: d}
	if d.Move != directory.MoveClosed {
		if err := r.resolvePostmaster(&res); err != nil {
			return Result{}, err
		}
	}
	return res, nil
}

// resolvePostmaster changes res to the postmaster's destination if its address is one of the postmaster's.
func (r Resolver) resolvePostmaster(res *Result) error {
	if !r.IsForPostmaster(res.Address, res.Destination) && (res.Kind != directory.NoSuchMailbox || !r.isPostmaster(res.Address)) {
		return nil
	}
	if res.ForPostmaster = true; r.Postmaster != "" {
		d, err := r.Directory.Lookup(r.Postmaster)
		if err != nil || d.Account != nil || d.Move == directory.MoveClosed || d.Kind == directory.Unknown && r.Local {
			res.Address, res.Destination = r.Postmaster, d
			return err
		}
	}
	if res.Account != nil || r.PostmasterAccount == nil {
		return nil
	}
	a, err := r.PostmasterAccount()
	if err != nil {
		return err
	}
	res.Destination = directory.Destination{Kind: directory.Mailbox, Account: a}
	return nil
}

// Lookup returns the directory's entry for an address. The postmaster's addresses at this server's hostname stay with
// the provider even if a parent domain accepts subdomains, unless the operator has chosen the address as Postmaster.
func (r Resolver) Lookup(to mail.Address) (directory.Destination, error) {
	d, err := r.Directory.Lookup(to)
	if d.DomainName(to) != to.Domain() && r.isAtHostname(to) && (r.Local || to.IsOffice()) && !r.isPostmaster(to) {
		return directory.Destination{}, err
	}
	return d, err
}

// IsForPostmaster reports whether mail for to, for which Lookup returned d, goes to this server's postmaster. That
// includes postmaster at the provider's domains, which RFC 5321 section 4.5.1 requires, and abuse, unless an account
// has the address.
func (r Resolver) IsForPostmaster(to mail.Address, d directory.Destination) bool {
	switch {
	case r.isAtHostname(to):
		return strings.EqualFold(to.Local(), "postmaster") || d.Account == nil && (r.Local || to.IsOffice())
	default:
		return d.Kind == directory.NoSuchMailbox && to.IsOffice()
	}
}

func (r Resolver) isAtHostname(a mail.Address) bool {
	return strings.EqualFold(string(a.Domain()), r.Hostname)
}

func (r Resolver) isPostmaster(a mail.Address) bool {
	return r.Postmaster != "" && strings.EqualFold(string(a), string(r.Postmaster))
}
