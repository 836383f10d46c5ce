package accounts

import (
	"fmt"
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
func (h *MailboxHandler) warnings(c endpoint.Caller, owner, old, m *directory.Account) (out []string) {
	dir := h.Node.Directory()
	added := addAndRemove(m.ActiveAddresses(), nil, old.ActiveAddresses())
	dropped := addAndRemove(old.ActiveAddresses(), nil, m.ActiveAddresses())
	var listed string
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
			out = append(out, fmt.Sprintf("the mailbox gets no mail for %s, because that address is forwarded without keeping a copy; the provider can change or remove the forward", f.From))
		}
		if endpoint.IsFormOfAny(dir, f.From, dropped) {
			state := endpoint.ForwardToWire(h.Node, f)
			forwarded[f.From] = len(state.Stopped) < len(f.To)
			isListed := slices.ContainsFunc(listedForwards, func(l wire.Forward) bool { return l.From == state.From && l.Kind == state.Kind })
			if !isListed {
				out = append(out, "the forward of "+state.Describe()+", and stays with the address")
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
			out = append(out, fmt.Sprintf("%s is the account's contact address, so the mailbox gets its notifications, and its login links are withheld", address))
		}
	}
	for _, address := range dropped {
		if !forwarded[address] {
			out = append(out, releaseWarning(dir, address, forwarded[mail.Address("@"+address.Domain())]))
		}
	}
	out = append(out, listed)
	if !slices.Equal(m.SendAs, old.SendAs) {
		out = append(out, sendAsNoEffect(dir, owner, m.SendAs))
	}
	if owner.Inactive != "" && m.Inactive == "" && m.Removed == 0 {
		out = append(out, fmt.Sprintf("the mailbox is disabled while account %s is", owner.Login))
	}
	return slices.DeleteFunc(out, func(s string) bool { return s == "" })
}

// takeoverWarning says where the mail for an address went before it got a mailbox, or returns "" if it was rejected.
func takeoverWarning(dir directory.Reader, owner *directory.Account, address mail.Address) string {
	d, _ := dir.Domain(address.Domain())
	switch {
	case d == nil:
	case d.IsPushed():
		return fmt.Sprintf("new mail for %s is stored here instead of being delivered to the server of %s", address, d.Name)
	case directory.Destination{Kind: directory.Customer, Account: owner, Domain: d}.Accepts(address):
		return fmt.Sprintf("earlier mail for %s stays in the mailbox of account %s", address, owner.Login)
	}
	return ""
}

// releaseWarning says where the mail for an address goes that has left a mailbox, or returns "" if it is rejected.
func releaseWarning(dir directory.Reader, address mail.Address, domainForwarded bool) string {
	switch dest, err := dir.Lookup(address); {
	case err != nil || dest.Domain == nil:
	case dest.User != nil:
		return fmt.Sprintf("new mail for %s goes to mailbox %s", address, dest.User.PrimaryAddress())
	case domainForwarded:
		return fmt.Sprintf("new mail for %s follows the forward of @%s", address, address.Domain())
	case !dest.InMailbox():
		return fmt.Sprintf("new mail for %s is delivered to the server of %s", address, dest.Domain.Name)
	case dest.Accepts(address):
		return fmt.Sprintf("new mail for %s goes to the mailbox of account %s", address, dest.Account.Login)
	}
	return ""
}

// sendAsNoEffect names the entries of a mailbox's SendAs that its owner may not use, or returns "".
func sendAsNoEffect(dir directory.Reader, owner *directory.Account, sendAs []string) string {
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
		return ""
	}
	return fmt.Sprintf("sending as %s has no effect, because account %s may not do so itself", strings.Join(foreign, ", "), owner.Login)
}
