package relay

import (
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// GroupOptions makes a PutForward store a group that the account's owner manages. Such a group has only members in the
// account, and takes no mail away from a mailbox, a route or the provider's forward of an address.
type GroupOptions struct {
	Delimiters directory.Delimiters `cbor:"1,keyasint,omitempty"` // those of the proposing node
	ByProvider bool                 `cbor:"2,keyasint,omitempty"` // the group may replace the provider's forward
}

// HasGroup implements directory.ServerIndex. An undecodable record is no group.
func (r Reader) HasGroup(login mail.Login, address mail.Address) (bool, error) {
	f, err := r.forward(login, address)
	if mail.IsUndecodable(err) {
		return false, nil
	}
	return f != nil && f.Group, err
}

// check returns an error unless group may replace old, which may be nil.
func (o *GroupOptions) check(dir directory.Reader, old, group *Forward) error {
	dir.Delimiters = o.Delimiters
	switch {
	case group.From == "" || isDomain(group.From):
		return mail.Fail(mail.Invalid, "a group needs a single address in one of the account's domains")
	case group.KeepCopy:
		return mail.Fail(mail.Invalid, "a group keeps no copy; add a mailbox as a member instead")
	}
	var members []mail.Address
	if old != nil && old.Group {
		members = old.To
	} else if err := o.checkAddress(dir, group.From); err != nil {
		return err
	}
	for _, to := range group.To {
		if slices.Contains(members, to) {
			continue
		}
		d, err := dir.Lookup(to)
		if err != nil {
			return err
		}
		if d.Account == nil || d.Account.Login != group.Login {
			const reason = "%s cannot be a member, because it is not an address of account %s; only the provider can forward mail outside"
			return mail.Failf(mail.Invalid, reason, to, group.Login)
		}
	}
	return nil
}

// checkAddress returns an error unless an address in a customer's domain is free for a new group.
func (o *GroupOptions) checkAddress(dir directory.Reader, address mail.Address) error {
	d, err := dir.Lookup(address)
	if err != nil {
		return err
	}
	inAccountMailbox := d.Domain.Kind == directory.KindMailbox && d.Accepts(address) && !address.IsOffice()
	if d.IsKnown() || inAccountMailbox {
		return mail.Failf(mail.Exists, "%s already has a mailbox or a route; choose another address for the group", address)
	}
	if o.ByProvider {
		return nil
	}
	for local := range d.Candidates(address) {
		f, err := Reader{dir.R}.forward(d.Account.Login, mail.Address(local+"@"+string(address.Domain())))
		if err != nil {
			return err
		}
		if f != nil && !f.Group {
			return providerForwardError(f.From)
		}
	}
	// The addresses of an alias domain have their own readers. A catch-all only takes unassigned addresses.
	f, err := Reader{dir.R}.forward(d.Account.Login, mail.Address("@"+address.Domain()))
	if f != nil && slices.ContainsFunc(f.To, isDomain) {
		return providerForwardError(f.From)
	}
	return err
}

func providerForwardError(from mail.Address) error {
	return mail.Failf(mail.Denied, "%s has a forward that only the provider can change", from).
		WithCode(mail.CodeProviderOnly)
}
