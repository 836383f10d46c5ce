package endpoint

import (
	"iter"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// This file finds and describes the forwards that name an address. It ignores unreadable records.

// maxDescribedReferences limits the destinations that DescribeReferences names.
const maxDescribedReferences = 20

// IsFormOfAny reports whether a is one of the addresses, with or without tags.
func IsFormOfAny(dir directory.Reader, a mail.Address, addresses []mail.Address) bool {
	for local := range dir.Delimiters.Candidates(a) {
		if slices.Contains(addresses, mail.Address(local+"@"+string(a.Domain()))) {
			return true
		}
	}
	return false
}

// AccountReferences returns the destinations of an account's groups and provider forwards that name one of the addresses.
func AccountReferences(dir directory.Reader, account mail.Login, addresses []mail.Address) []relay.Reference {
	return findReferences(dir, relay.Reader{R: dir.R}.Forwards(account, new(error)), addressMatcher(dir, account, addresses))
}

// ChangedAddressReferences is AccountReferences for addresses that have just been assigned or lost. If a mailbox has ever
// lost one of them, it searches all forwards that the caller may see, which is too slow for every new address.
func ChangedAddressReferences(c Caller, dir directory.Reader, account mail.Login, addresses []mail.Address) []relay.Reference {
	if len(addresses) == 0 {
		return nil
	}
	if c.Partner != "" || !IsAnyReused(dir, addresses) {
		return AccountReferences(dir, account, addresses)
	}
	state := relay.Reader{R: dir.R}
	match := addressMatcher(dir, account, addresses)
	if c.Account == "" {
		return findReferences(dir, state.AllForwards(new(error)), match)
	}
	var found []relay.Reference
	logins, _ := dir.LoginsOf(account)
	for _, login := range logins {
		found = append(found, findReferences(dir, state.Forwards(login, new(error)), match)...)
	}
	return found
}

// IsAnyReused reports whether a mailbox has ever lost one of the addresses.
func IsAnyReused(dir directory.Reader, addresses []mail.Address) bool {
	return slices.ContainsFunc(addresses, func(a mail.Address) bool {
		d, _ := dir.Lookup(a)
		former, _ := dir.FormerHolders(a, d)
		return len(former) > 0
	})
}

// DomainReferences returns the destinations in a domain of all accounts' forwards. Only staff may see them.
func DomainReferences(dir directory.Reader, domain mail.Domain) []relay.Reference {
	return findReferences(dir, relay.Reader{R: dir.R}.AllForwards(new(error)), func(to mail.Address) bool { return to.Domain() == domain })
}

// addressMatcher matches the addresses with any tags, also in the account's alias domains.
func addressMatcher(dir directory.Reader, account mail.Login, addresses []mail.Address) func(mail.Address) bool {
	aliasDomains, _ := relay.Reader{R: dir.R}.AliasDomains(account)
	return func(to mail.Address) bool {
		if IsFormOfAny(dir, to, addresses) {
			return true
		}
		domain, isAlias := aliasDomains[to.Domain()]
		return isAlias && IsFormOfAny(dir, mail.Address(to.Local()+"@"+string(domain)), addresses)
	}
}

// findReferences omits the forwards of removed mailboxes.
func findReferences(dir directory.Reader, forwards iter.Seq[relay.Forward], match func(mail.Address) bool) (found []relay.Reference) {
	for f := range forwards {
		found = append(found, f.References(dir, match)...)
	}
	return slices.DeleteFunc(found, func(ref relay.Reference) bool {
		holder, _ := dir.StoredAccount(ref.Forward.Login)
		return holder == nil || holder.Removed != 0
	})
}

// OnlyRemoved returns the references that get no mail until they are resumed.
func OnlyRemoved(refs []relay.Reference) []relay.Reference {
	return slices.DeleteFunc(slices.Clone(refs), func(ref relay.Reference) bool { return !ref.Removed })
}

// DescribeReferences returns a warning for each reference. The removed ones come first, with the caller's way to resume them.
func DescribeReferences(c Caller, dir directory.Reader, refs []relay.Reference) wire.CodedTexts {
	var removed, active wire.CodedTexts
	for _, ref := range refs {
		name := forwardLabel(dir, ref.Forward)
		d, _ := dir.Lookup(ref.To)
		switch {
		case ref.Forward.Group && !ref.Forward.IsOwn(d):
			removed = append(removed, wire.Coded("reference-outside", "source", name, "to", ref.To))
		case ref.Removed:
			from, kind := ForwardName(dir, ref.Forward)
			advice := resumeAdvice(c, from, kind, ref.To)
			removed = append(removed, wire.Coded("reference-removed", "source", name, "to", ref.To, "advice", advice))
		default:
			active = append(active, wire.Coded("reference-active", "source", name, "to", ref.To))
		}
	}
	return limitDescriptions(append(removed, active...))
}

// DescribeLostReferences returns a warning for each reference to an address that a mailbox has just lost.
func DescribeLostReferences(dir directory.Reader, refs []relay.Reference) wire.CodedTexts {
	var texts wire.CodedTexts
	for _, ref := range refs {
		code := "reference-kept"
		if ref.Removed {
			code = "reference-lost"
		}
		texts = append(texts, wire.Coded(code, "source", forwardLabel(dir, ref.Forward), "to", ref.To))
	}
	return limitDescriptions(texts)
}

func forwardLabel(dir directory.Reader, f *relay.Forward) wire.CodedText {
	from, kind := ForwardName(dir, f)
	if kind == wire.ForwardGroup {
		return wire.Coded("group-of", "group", from)
	}
	return wire.Coded("forward-of", "forward", from)
}

func limitDescriptions(texts wire.CodedTexts) wire.CodedTexts {
	if more := len(texts) - maxDescribedReferences; more > 0 {
		texts = append(texts[:maxDescribedReferences], wire.Coded("references-omitted", "count", more))
	}
	return texts
}

func resumeAdvice(c Caller, from mail.Address, kind string, to mail.Address) wire.CodedText {
	switch {
	case c.Account == "":
		return wire.Coded("resume-command", "from", host.ShellQuote(string(from)), "to", host.ShellQuote(string(to)), "kind", kind)
	case kind == wire.ForwardGroup:
		return wire.Coded("resume-by-owner")
	case kind == wire.ForwardUser:
		return wire.Coded("resume-by-user")
	}
	return wire.Coded("resume-by-provider")
}
