package filtering

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// maxEntryWarnings is the number of other entries that the warnings about one entry name.
const maxEntryWarnings = 3

// entryChecker explains why adding or removing a list entry has no effect, or less than it seems to have. The
// explanations follow a successful change, so a record that cannot be read yields no warning instead of an error.
type entryChecker struct {
	h      *ListHandler
	caller endpoint.Caller
	entry  *lists.Entry
}

func listWarning(code wire.ListWarningCode, format string, args ...any) []wire.ListWarning {
	return []wire.ListWarning{{Code: code, Text: fmt.Sprintf(format, args...)}}
}

// added returns the warnings about a new entry. previous is the entry that it replaces, or nil.
func (c entryChecker) added(previous *lists.Entry) (warnings []wire.ListWarning) {
	if previous != nil && previous.Equivalent(c.entry) {
		warnings = listWarning(wire.ListUnchanged, "the entry already existed, so nothing changed")
	}
	warnings = append(warnings, c.overrides()...)
	if slices.ContainsFunc(warnings, func(w wire.ListWarning) bool { return w.Code == wire.ListOverridden }) {
		return warnings
	}
	return slices.Concat(warnings, c.rules(), c.senderLimits())
}

// removed returns a warning if another entry still decides about the mail that the entry matched.
func (c entryChecker) removed() []wire.ListWarning {
	provider, own := index(c.related(func(o *lists.Entry) bool { return o.Pattern.Covers(c.entry.Pattern) }))
	other := lists.Lookup(provider, own, c.query(c.entry.Pattern, c.entry.Domain)).Entry
	if other == nil {
		return nil
	}
	code := wire.ListStillBlocked
	if other.Allow {
		code = wire.ListStillAllowed
	}
	return listWarning(code, "%s is %sed by %s", c.entry.Pattern, other.Action(), c.describe(other))
}

// related returns the other entries of the provider and of the entry's account that keep selects. The lists of all
// customers are too large to search for an entry of the provider.
func (c entryChecker) related(keep func(*lists.Entry) bool) (entries []lists.Entry) {
	for _, owner := range slices.Compact([]mail.Login{"", c.entry.Account}) {
		var err error
		for o := range c.h.Node.Lists().Entries(owner, lists.Key{}, &err) {
			if o.Key() != c.entry.Key() && keep(&o) {
				entries = append(entries, o)
			}
		}
	}
	return entries
}

// index divides entries into the provider's list and an account's.
func index(entries []lists.Entry) (provider, own *lists.List) {
	var providerEntries, ownEntries []lists.Entry
	for _, e := range entries {
		if e.Account == "" {
			providerEntries = append(providerEntries, e)
		} else {
			ownEntries = append(ownEntries, e)
		}
	}
	return lists.NewList(0, providerEntries), lists.NewList(0, ownEntries)
}

// query returns the query for an authenticated message that matches pattern and is addressed to domain.
func (c entryChecker) query(pattern lists.Pattern, domain mail.Domain) lists.Query {
	q := lists.Query{Domain: domain, Now: c.h.Node.Now()}
	if network, ok := pattern.Network(); ok {
		q.Client = network.Addr()
		return q
	}
	q.Sender = mail.Address(pattern)
	if !strings.Contains(string(pattern), "@") {
		q.Sender = "*@" + q.Sender // no entry has this local part
	}
	q.AuthDomains = []mail.Domain{q.Sender.Domain()}
	return q
}

// overrides returns a warning for each entry of the opposite list that decides about some of the entry's mail.
func (c entryChecker) overrides() (warnings []wire.ListWarning) {
	e := c.entry
	related := c.related(func(o *lists.Entry) bool { return o.Pattern.Covers(e.Pattern) || e.Pattern.Covers(o.Pattern) })
	provider, own := index(append(related, *e))
	var named []lists.Key
	for _, o := range append([]lists.Entry{*e}, related...) {
		pattern := e.Pattern
		if pattern.Covers(o.Pattern) {
			pattern = o.Pattern
		}
		winner := lists.Lookup(provider, own, c.query(pattern, cmp.Or(e.Domain, o.Domain))).Entry
		if winner == nil || winner.Allow == e.Allow || slices.Contains(named, winner.Key()) {
			continue
		}
		coversDomain := winner.Domain == "" || winner.Domain == e.Domain
		if coversDomain && winner.Pattern.Covers(e.Pattern) {
			return listWarning(wire.ListOverridden, "the entry has no effect, because it is overridden by %s", c.describe(winner))
		}
		warnings = append(warnings, listWarning(wire.ListException, "some of this mail is still %sed by %s", winner.Action(), c.describe(winner))...)
		if named = append(named, winner.Key()); len(named) == maxEntryWarnings {
			break
		}
	}
	return warnings
}

// describe names another entry and the command that removes it. Customers do not see the provider's entries.
func (c entryChecker) describe(o *lists.Entry) string {
	if o.Account == "" && c.caller.Account != "" {
		return fmt.Sprintf("the %slist of your provider; contact your provider", o.Action())
	}
	kind := o.Action() + "list entry"
	switch {
	case o.Final:
		kind = "final " + kind
	case o.Account == "":
		kind = "global " + kind
	}
	return fmt.Sprintf("the %s %s; to remove that: bsmtpd %s remove %s%s", kind, o.Key(), o.Action(), host.ShellQuote(string(o.Pattern)), ownerFlag(o))
}

// ownerFlag returns the flag that selects the list of an entry, with a leading space, or "" for the global list.
func ownerFlag(e *lists.Entry) string {
	switch {
	case e.Domain != "":
		return " --domain " + string(e.Domain)
	case e.Account != "":
		return " --account " + string(e.Account)
	}
	return ""
}

// rules returns a warning if an operator rule stops the mail of an allowlist entry, whatever its subject and mailbox.
func (c entryChecker) rules() []wire.ListWarning {
	if !c.entry.Allow {
		return nil
	}
	q := c.query(c.entry.Pattern, c.entry.Domain)
	msg := rulebook.Mail{
		ToAccount: cmp.Or(c.entry.Account, "*"), From: q.Sender, To: mail.Address("*@" + q.Domain), Client: q.Client,
		Queue: spool.AccountQueue(c.entry.Account),
	}
	rules, _, _ := rulebook.Reader{R: c.h.Node.Spool().R}.Rules()
	ruleSet, _ := rulebook.NewRuleSet(rules, nil)
	for _, r := range ruleSet.Rules {
		if !r.IsActive(q.Now) || !r.Matches(&msg) {
			continue
		}
		remedy := c.caller.OperatorRemedy(fmt.Sprintf("to remove it: bsmtpd rule remove %d", r.ID))
		return listWarning(wire.ListRule, "the allowlist does not override %s, which still applies to this mail; %s", r.ID, remedy)
	}
	return nil
}

// senderLimits returns the warnings about the mail that an entry for an address or domain does not match.
func (c entryChecker) senderLimits() []wire.ListWarning {
	e := c.entry
	if _, isNetwork := e.Pattern.Network(); isNetwork {
		return nil
	}
	filterOff := c.h.FilterOffReason(c.caller, policy.Scope{Login: e.Account, Domain: e.Domain})
	owner := c.senderOwner()
	isOwn := owner != "" && cmp.Or(e.Account, owner) == owner
	switch {
	case !e.Allow && isOwn:
		return c.blocksCustomer()
	case !e.Allow && filterOff != "":
		return listWarning(wire.ListEnvelopeOnly, "the entry matches only the envelope sender and not the From header, because %s", filterOff)
	case !e.Allow:
		return nil
	case filterOff != "":
		return listWarning(wire.ListFilterOff, "the entry only overrides blocklists, and only if SPF passes, because %s", filterOff)
	case isOwn:
		return listWarning(wire.ListOwnDomain, "the entry has no effect on a web form or other service that sends as %s without passing SPF or DKIM, "+
			"because anyone can forge that sender; add the service to the SPF record of the domain and use the domain as its envelope sender, "+
			"or allow the IP address of its server: bsmtpd allow add IP-ADDRESS%s",
			e.Pattern, ownerFlag(&lists.Entry{Account: owner, Domain: e.Domain}))
	}
	return listWarning(wire.ListNeedsAuthentication, "the entry applies only to mail for which SPF or DKIM authenticates the sender's domain")
}

// senderOwner returns the account that has the domain of the entry's sender, or "".
func (c entryChecker) senderOwner() mail.Login {
	d, _ := c.h.Node.Directory().DomainFor(c.query(c.entry.Pattern, "").Sender.Domain())
	if d == nil {
		return ""
	}
	return d.Login
}

func (c entryChecker) blocksCustomer() []wire.ListWarning {
	const text = "the blocklist applies only to incoming mail, and does not stop what this sender sends to other domains"
	if c.caller.Account != "" {
		return listWarning(wire.ListInboundOnly, text)
	}
	rule := "bsmtpd rule add hold --sent --sender " + host.ShellQuote(string(c.entry.Pattern)) + " --reason blocked"
	return listWarning(wire.ListInboundOnly, text+"; %s", c.caller.OperatorRemedy("to hold that mail: "+rule))
}
