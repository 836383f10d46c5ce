package migrate

import (
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/mail"
)

// recipientMaps returns the tables that list a domain's valid recipients, apart from its aliases.
func (p *planner) recipientMaps(d *Domain) addressMaps {
	switch d.class {
	case classMailbox:
		return p.mailboxMaps
	case classRelay:
		return p.relayRecipients
	}
	if d.class == classLocal && d.Kind == directory.KindPush {
		return p.localMaps
	}
	return addressMaps{}
}

// localRecipients returns the tables that list the valid local parts in mydestination.
func (p *planner) localRecipients() postfix.Maps {
	p.cfg.Maps("alias_maps") // local_recipient_maps usually includes these tables, which have a syntax of their own
	return p.cfg.Maps("local_recipient_maps")
}

// unknownRecipients returns why Postfix may accept addresses in a domain that the plan cannot list, or "" if the
// plan knows them all.
func (p *planner) unknownRecipients(d *Domain) string {
	valid := p.recipientMaps(d)
	switch {
	case d.class == classLocal && (len(p.localRecipients()) == 0 || p.localRecipients().Incomplete(d.Name)):
		return "its Unix users are unknown"
	case len(valid.Maps) == 0 && d.class != classAlias && d.class != classLocal:
		return "Postfix has no list of its recipients"
	case valid.Incomplete(d.Name), p.virtual.Incomplete(d.Name), p.canonical.Incomplete(d.Name), len(p.canonical.byDomain[d.Name]) > 0:
		return "a table with its addresses is not translated"
	case strings.Trim(p.cfg.Value("recipient_delimiter"), directory.DelimiterCharacters) != "":
		return "bsmtpd supports only the characters " + directory.DelimiterCharacters + " in recipient_delimiter"
	case p.acceptsUnlisted() && !d.usesPaths && d.class != classAlias:
		return "smtpd_reject_unlisted_recipient is no"
	}
	return ""
}

// acceptsUnlisted reports whether Postfix accepts recipients that its tables do not list. The delivery agent then
// decides.
func (p *planner) acceptsUnlisted() bool {
	return !p.cfg.Bool("smtpd_reject_unlisted_recipient") && !slices.ContainsFunc(restrictionLists(), func(param string) bool {
		return slices.ContainsFunc(p.restrictions[param], func(r restriction) bool { return r.name == "reject_unlisted_recipient" })
	})
}

// planRecipients restricts a domain to the recipients that Postfix accepts, if all of them are known.
func (p *planner) planRecipients(d *Domain) {
	valid, why := p.recipientMaps(d), p.unknownRecipients(d)
	switch {
	case d.Kind != directory.KindPush && why != "" && d.Login == "":
		p.cfg.Problemf(d.Source, "recipients:"+d.Name, "%s may have more addresses, because %s; add an account for each", d.Name, why)
	case d.Kind != directory.KindPush && why != "":
		d.Kind = directory.KindCatchAll
		p.cfg.Problemf(d.Source, "recipients:"+d.Name, "%s becomes a catch-all domain, because %s; mail for other addresses goes to the mailbox of account %s", d.Name, why, d.Login)
	case d.Kind != directory.KindPush, len(valid.Maps) == 0, p.acceptsUnlisted(), valid.Lookup("@"+d.Name) != nil, p.virtual.Lookup("@"+d.Name) != nil:
	case why != "":
		p.cfg.Problemf(d.Source, "recipients:"+d.Name, "%s accepts every recipient, because %s", d.Name, why)
	default:
		d.Recipients = p.listRecipients(d, slices.Concat(valid.byDomain[d.Name], p.virtual.byDomain[d.Name]))
	}
}

// listRecipients returns the addresses of a domain's entries, or nil if one of them is invalid.
func (p *planner) listRecipients(d *Domain, entries []*postfix.Entry) []string {
	var list []string
	for _, e := range entries {
		local, _, _ := postfix.SplitAddress(e.Key)
		address, err := mail.ParseAddress(local + "@" + d.Name)
		if err != nil {
			p.cfg.Problemf(e.Position, "recipients:"+d.Name, "%v; %s accepts every recipient", err, d.Name)
			return nil
		}
		list = append(list, strings.ToLower(string(address)))
	}
	if list == nil {
		p.cfg.Problemf(d.Source, "recipients:"+d.Name, "Postfix lists no recipient of %s; bsmtpd accepts every recipient", d.Name)
	}
	slices.Sort(list)
	return slices.Compact(list)
}
