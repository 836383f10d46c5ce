package accounts

import (
	"cmp"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// This file reports the groups and forwards that name the addresses of a mailbox, an account or a domain.

// memberships returns wire.UserMailbox.Groups.
func memberships(dir directory.Reader, m *directory.Account) (groups []wire.Membership) {
	for _, ref := range ofMailbox(m, endpoint.AccountReferences(dir, m.Owner, allAddresses(dir, m))) {
		from, kind := endpoint.ForwardName(dir, ref.Forward)
		groups = append(groups, wire.Membership{From: from, Kind: kind, To: ref.To, Skipped: ref.Removed})
	}
	return groups
}

// ofMailbox keeps the references whose address leads to m. A tagged form of its address may be another mailbox's.
func ofMailbox(m *directory.Account, refs []relay.Reference) []relay.Reference {
	return slices.DeleteFunc(refs, func(ref relay.Reference) bool { return ref.Mailbox != m.Login })
}

// allAddresses returns the addresses of an account or user mailbox, including those at the provider's domains.
func allAddresses(dir directory.Reader, a *directory.Account) []mail.Address {
	addresses := slices.Clone(a.ActiveAddresses())
	for _, domain := range dir.ProviderDomains {
		for _, local := range append([]string{string(a.Login)}, a.Aliases...) {
			addresses = append(addresses, mail.Address(local+"@"+string(domain)))
		}
	}
	return addresses
}

// reusedAddressWarning lists the forwards that skip the addresses that a has gained since old, which may be nil.
func reusedAddressWarning(c endpoint.Caller, dir directory.Reader, old, a *directory.Account) string {
	added := addAndRemove(allAddresses(dir, a), nil, allAddresses(dir, cmp.Or(old, &directory.Account{})))
	if !endpoint.IsAnyReused(dir, added) {
		return ""
	}
	refs := endpoint.ChangedAddressReferences(c, dir, a.Customer(), added)
	return joinNotes(endpoint.DescribeReferences(c, dir, endpoint.OnlyRemoved(refs)).Strings()...)
}

// domainForwardWarnings lists the forwards into a domain that has just been given to an account. old is nil for a new domain.
func domainForwardWarnings(c endpoint.Caller, dir directory.Reader, d, old *directory.Domain) []string {
	hasSameOwner := old != nil && old.Login == d.Login
	if hasSameOwner || c.Account != "" || c.Partner != "" {
		return nil
	}
	refs := endpoint.DomainReferences(dir, d.Name)
	if old == nil {
		refs = endpoint.OnlyRemoved(refs)
	}
	texts := endpoint.DescribeReferences(c, dir, refs)
	for i := range texts {
		if texts[i].Code == "reference-active" {
			texts[i].Code = "reference-moved"
		}
	}
	return texts.Strings()
}
