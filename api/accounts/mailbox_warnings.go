package accounts

import (
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// warnings describes the consequences of replacing the mailbox old, which may be empty, with m. It runs after the
// write, and ignores unreadable records.
func (h *MailboxHandler) warnings(c endpoint.Caller, owner, old, m *directory.Account) (out wire.CodedTexts) {
	dir := h.Node.Directory()
	added := addAndRemove(m.ActiveAddresses(), nil, old.ActiveAddresses())
	dropped := addAndRemove(old.ActiveAddresses(), nil, m.ActiveAddresses())
	var listed wire.CodedTexts
	var listedForwards []wire.Forward
	if len(added) > 0 || m.Removed != old.Removed || m.Inactive != old.Inactive {
		listed = endpoint.DescribeForwards(c, h.Node, m.Login)
		listedForwards, _ = endpoint.MailboxForwards(c, h.Node, m)
	}
	forwarded := map[mail.Address]bool{}
	for f := range h.Node.Relay().Forwards(owner.Login, new(error)) {
		if len(added)+len(dropped) == 0 {
			break
		}
		forwarded[f.From] = true
		if slices.Contains(added, f.From) && !f.KeepCopy {
			out = append(out, wire.Coded("forward-no-copy", "address", f.From))
		}
		if endpoint.IsFormOfAny(dir, f.From, dropped) {
			state := endpoint.ForwardToWire(h.Node, f)
			forwarded[f.From] = len(state.Stopped) < len(f.To)
			isListed := slices.ContainsFunc(listedForwards, func(l wire.Forward) bool { return l.From == state.From && l.Kind == state.Kind })
			if !isListed {
				out = append(out, wire.Coded("forward-stays", "forward", state.Description(c.IsProvider())))
			}
		}
	}
	out = append(out, endpoint.DescribeLostReferences(dir, endpoint.ChangedAddressReferences(c, dir, owner.Login, dropped))...)
	out = append(out, endpoint.DescribeReferences(c, dir, ofMailbox(m, endpoint.ChangedAddressReferences(c, dir, owner.Login, added)))...)
	for _, address := range added {
		if m.Version == 0 || old.IsMailbox() { // a converted account already got this mail
			out = append(out, takeoverWarning(dir, owner, address))
		}
		if owner.Contact != "" && address == relay.NormalizeAddress(owner.Contact) {
			out = append(out, wire.Coded("address-is-contact", "address", address))
		}
	}
	for _, address := range dropped {
		if !forwarded[address] {
			out = append(out, releaseWarning(dir, address, forwarded[mail.Address("@"+address.Domain())]))
		}
	}
	out = append(out, listed...)
	if !slices.Equal(m.SendAs, old.SendAs) {
		out = append(out, sendAsNoEffect(dir, owner, m.SendAs))
	}
	if owner.Inactive != "" && m.Inactive == "" && m.Removed == 0 {
		out = append(out, wire.Coded("account-disabled", "account", owner.Login))
	}
	return slices.DeleteFunc(out, wire.CodedText.IsZero)
}

// takeoverWarning says where the mail for an address went before it got a mailbox, or returns nothing if it was rejected.
func takeoverWarning(dir directory.Reader, owner *directory.Account, address mail.Address) wire.CodedText {
	d, _ := dir.Domain(address.Domain())
	switch {
	case d == nil:
	case d.IsPushed():
		return wire.Coded("address-not-pushed", "address", address, "domain", d.Name)
	case directory.Destination{Kind: directory.Customer, Account: owner, Domain: d}.Accepts(address):
		return wire.Coded("address-earlier-mail", "address", address, "account", owner.Login)
	}
	return wire.CodedText{}
}

// releaseWarning says where the mail for an address goes that has left a mailbox, or returns nothing if it is rejected.
func releaseWarning(dir directory.Reader, address mail.Address, domainForwarded bool) wire.CodedText {
	switch dest, err := dir.Lookup(address); {
	case err != nil || dest.Domain == nil:
	case dest.User != nil:
		return wire.Coded("address-to-mailbox", "address", address, "mailbox", dest.User.PrimaryAddress())
	case domainForwarded:
		return wire.Coded("address-to-forward", "address", address, "domain", address.Domain())
	case !dest.InMailbox():
		return wire.Coded("address-to-server", "address", address, "domain", dest.Domain.Name)
	case dest.Accepts(address):
		return wire.Coded("address-to-account", "address", address, "account", dest.Account.Login)
	}
	return wire.CodedText{}
}

// sendAsNoEffect names the entries of a mailbox's SendAs that its owner may not use, or returns nothing.
func sendAsNoEffect(dir directory.Reader, owner *directory.Account, sendAs []string) wire.CodedText {
	var foreign []string
	for _, s := range sendAs {
		if s == directory.SendAsAny {
			continue
		}
		address := mail.Address(s)
		if login, _ := relay.Owner(dir, address); login != owner.Login && !owner.MaySendAs(address, address.Domain()) {
			foreign = append(foreign, s)
		}
	}
	if len(foreign) == 0 {
		return wire.CodedText{}
	}
	return wire.Coded("send-as-no-effect", "addresses", strings.Join(foreign, ", "), "account", owner.Login)
}
