package diagnose

import (
	"fmt"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/api/accounts"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/quota"
)

// rejectedRecipient describes a single customer address whose mail is rejected.
type rejectedRecipient struct {
	to       mail.Address
	unlisted bool // the address is missing from a list, rather than unknown to the customer's server
	finding  string
	advice   string
}

// findRecipientRejection returns why mail for an address is rejected, or nil if the stored data gives no reason to
// reject it. It follows the same logic as (*filter.Transaction).verifyRecipient.
func (h *ExplainHandler) findRecipientRejection(acct *directory.Account, to mail.Address) (*rejectedRecipient, error) {
	dest, err := h.Node.Directory().Lookup(to)
	d := dest.Domain
	if err != nil || d == nil || d.Login != acct.Login {
		return nil, err
	}
	expansion, err := h.Node.Relay().Expand(h.Node.Directory(), to, dest)
	if err == nil && expansion != nil && expansion.IsAlias {
		own, err := h.Node.Learned().Recipient(d.Login, to, h.Node.Now())
		if err != nil || own.Listed || own.BaseListed {
			return nil, err
		}
		if len(expansion.Targets) == 1 && !slices.Contains(expansion.Via, relay.NormalizeAddress(expansion.Targets[0].To)) {
			return h.findRecipientRejection(acct, expansion.Targets[0].To)
		}
	}
	switch {
	case err != nil:
		return nil, err
	case expansion != nil && len(expansion.Targets) == 0:
		return &rejectedRecipient{to, true, fmt.Sprintf("mail for %s is rejected: no destination of its forward can receive mail", to),
			fmt.Sprintf("check the destinations: bsmtpd forward list %s", acct.Login)}, nil
	case dest.InMailbox() && expansion == nil:
		return findMailboxRejection(to, dest), nil
	case dest.InMailbox(), to.IsOffice(), dest.Route != nil:
		return nil, nil
	case expansion != nil && !expansion.DeliversTo(acct.Login):
		return nil, nil // a forwarded address need not exist on the customer's server
	}
	_, layers, err := h.Settings.Layers(policy.Scope{Login: d.Login, Domain: d.Name})
	if err != nil {
		return nil, endpoint.IgnoreCorrupt(err)
	}
	rules := policy.Resolve(layers...)
	mode, listOnly := rules.Recipients, !acct.Filtered || rules.Off
	if listOnly {
		enforced, err := h.Node.Policy().ListEnforced(policy.Scope{Login: d.Login, Domain: d.Name})
		if err != nil || !enforced {
			return nil, err
		}
		mode = policy.Listed
	}
	r, err := h.Node.Learned().Recipient(d.Login, learned.AddressOf(learned.LocalPart(to), d.Name), h.Node.Now())
	if err != nil {
		return nil, err
	}
	r = r.DiscardBefore(accounts.ServerChangedAt(h.Node.Directory(), d))
	switch {
	case mode == policy.Off:
	case mode == policy.Listed && r.Domain.List.Addresses > 0 && !r.Listed && !r.BaseListed:
		return &rejectedRecipient{to, true, fmt.Sprintf("mail for %s is rejected: the address is not on the recipient list of %s", to, d.Name),
			"if the address exists, add it: bsmtpd recipients add " + string(to)}, nil
	case !listOnly && r.Status() == learned.Unknown:
		return &rejectedRecipient{to, false, fmt.Sprintf("mail for %s is rejected because the customer's server reported an unknown user at %s: %s", to, formatUTC(r.Verification.Last), r.Verification.ReplyText),
			"if the address has since been created, clear the cached result: bsmtpd recipients reset " + string(to)}, nil
	}
	return nil, nil
}

// loadRecipient checks the recipient address in the request, if there is one, and sets e.rejectedRcpt.
func (e *inboundExplainer) loadRecipient(text string) error {
	if text == "" {
		return nil
	}
	a, err := mail.ParseAddress(idn.AddressToASCII(endpoint.ExtractAddress(text)))
	if err != nil {
		return endpoint.Invalid(err)
	}
	if e.rejectedRcpt, err = e.h.findRecipientRejection(e.acct, a); err != nil {
		return err
	}
	dest, err := e.h.Node.Directory().Lookup(a)
	if dest.User != nil && dest.User.Owner == e.acct.Login {
		e.rcptMailbox = &recipientMailbox{Account: dest.User, to: a}
		e.rcptMailbox.usage, err = e.h.Node.Quota().Usage(dest.User.Login)
		e.rcptMailbox.loadForward(e.h.Resolver)
	}
	return err
}

// Resolver finds where the mail for an address goes. forward.Forwarder implements it.
type Resolver interface {
	Resolve(to mail.Address) (recipient.Result, error)
}

// recipientMailbox is the user mailbox of the address in a request.
type recipientMailbox struct {
	*directory.Account
	to    mail.Address
	usage quota.Usage

	isPaused         bool // its forward is paused; see quota.Overflow
	forwardsWhenFull bool
}

// loadForward determines how a full mailbox affects its forward. resolver may be nil.
func (m *recipientMailbox) loadForward(resolver Resolver) {
	if resolver == nil {
		return
	}
	res, err := resolver.Resolve(m.to)
	if err != nil { // other checks report a move or a damaged forward
		return
	}
	_, isActive := res.WithoutPaused()
	m.isPaused = !isActive
	m.forwardsWhenFull = !res.NeedsHolderQuota()
}

// check reports whether the mailbox accepts mail.
func (m *recipientMailbox) check() wire.Check {
	const name = "user-mailbox"
	address := m.PrimaryAddress()
	freeSpace := fmt.Sprintf("the user must delete mail, or raise the quota: bsmtpd mailbox set %s --quota SIZE", address)
	switch {
	case m.Inactive != "":
		return endpoint.NewCheck(name, wire.Bad, fmt.Sprintf("see: bsmtpd mailbox show %s", address), "mail for %s is rejected: mailbox %s is disabled: %s", m.to, address, m.Inactive)
	case m.isPaused:
		return endpoint.NewCheck(name, wire.Bad, freeSpace,
			"mail for %s is deferred: messages that could not be forwarded were returned, and exceed the quota", m.to)
	case m.usage.Bytes >= m.Quota && m.forwardsWhenFull:
		return endpoint.NewCheck(name, wire.Warn, freeSpace,
			"mail for %s is forwarded without a copy: mailbox %s has reached its quota of %s", m.to, address, mail.Size(m.Quota))
	case m.usage.Bytes >= m.Quota:
		return endpoint.NewCheck(name, wire.Bad, freeSpace,
			"mail for %s is not accepted: mailbox %s has reached its quota of %s", m.to, address, mail.Size(m.Quota))
	}
	return endpoint.NewCheck(name, wire.OK, "", "%s leads to mailbox %s, which uses %s of %s", m.to, address, mail.Size(m.usage.Bytes), mail.Size(m.Quota))
}

func (e *inboundExplainer) checkRecipient() (c wire.Check, ok bool) {
	if e.rcptMailbox != nil {
		return e.rcptMailbox.check(), true
	}
	if e.rejectedRcpt == nil {
		return c, false
	}
	return endpoint.NewCheck("recipient", wire.Bad, e.rejectedRcpt.advice, "%s", e.rejectedRcpt.finding), true
}

// checkLDAP warns about the first domain whose last LDAP sync failed. Another check reports an offline customer.
func (e *inboundExplainer) checkLDAP() (wire.Check, bool) {
	var err error // an unreadable source is not reported
	for s := range accounts.LDAPSources(e.h.Node.Learned()).Sources(e.acct.Login, &err) {
		if s.Status.Problem != "" && s.Status.Problem != sources.Offline {
			e.failedLDAP = s.Key.Domain
			return endpoint.NewCheck("ldap", wire.Warn, "after correcting it: bsmtpd recipients ldap sync "+string(s.Key.Domain),
				"the last LDAP sync of %s failed, so mail for new addresses is delayed: %s", s.Key.Domain, s.Status.Explanation()), true
		}
	}
	return wire.Check{}, false
}
