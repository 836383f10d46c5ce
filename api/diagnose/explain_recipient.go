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
	to      mail.Address
	textKey string // of the customer-facing text
	finding string
	advice  string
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
		return &rejectedRecipient{to, "recipient-no-members",
			fmt.Sprintf("mail for %s is rejected: no destination of its forward can receive mail", to),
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
		return &rejectedRecipient{to, "recipient-unlisted",
			fmt.Sprintf("mail for %s is rejected: the address is not on the recipient list of %s", to, d.Name),
			"if the address exists, add it: bsmtpd recipients add " + string(to)}, nil
	case !listOnly && r.Status() == learned.Unknown:
		return &rejectedRecipient{to, "recipient-bad",
			fmt.Sprintf("mail for %s is rejected because the customer's server reported an unknown user at %s: %s", to, formatUTC(r.Verification.Last), r.Verification.ReplyText),
			"if the address has since been created, clear the cached result: bsmtpd recipients reset " + string(to)}, nil
	}
	return nil, nil
}

// loadRecipient checks the recipient address in the request, or else that of a user mailbox. Without either, it
// looks for a paused forward.
func (e *inboundExplainer) loadRecipient(text string) error {
	if text == "" && e.acct.IsMailbox() {
		text = string(e.acct.PrimaryAddress())
	}
	if text == "" {
		e.pausedAddress = e.findPausedForward()
		return nil
	}
	a, err := mail.ParseAddress(idn.AddressToASCII(endpoint.ExtractAddress(text)))
	if err != nil {
		return endpoint.Invalid(err)
	}
	if e.rejectedRcpt, err = e.h.findRecipientRejection(e.acct, a); err != nil {
		return err
	}
	res := e.resolve(a)
	if _, isActive := res.WithoutPaused(); !isActive {
		e.pausedAddress = a
	}
	dest, err := e.h.Node.Directory().Lookup(a)
	if err != nil {
		return err
	}
	if dest.User == nil || !e.covers(dest) {
		return nil
	}
	e.rcptMailbox = &recipientMailbox{Account: dest.User, to: a, isPaused: e.pausedAddress != "", forwardsWhenFull: !res.NeedsHolderQuota()}
	return e.rcptMailbox.loadUsage(e.h.Node.Quota())
}

// covers reports whether a destination belongs to the account or user mailbox that is being explained.
func (e *inboundExplainer) covers(d directory.Destination) bool {
	if d.Account == nil {
		return false
	}
	return d.Account.Login == e.acct.Login || d.Holder().Login == e.acct.Login
}

// resolve returns where the mail for an address goes, or the zero value if that is unknown or another customer's.
func (e *inboundExplainer) resolve(a mail.Address) recipient.Result {
	if e.h.Resolver == nil {
		return recipient.Result{}
	}
	res, err := e.h.Resolver.Resolve(a)
	if err != nil || !e.covers(res.Destination) { // other checks report a move or a damaged forward
		return recipient.Result{}
	}
	return res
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
	hasOmittedCopies bool // and little space has been freed since
}

// loadUsage reads how full the mailbox is.
func (m *recipientMailbox) loadUsage(r quota.Reader) (err error) {
	if m.usage, err = r.Usage(m.Login); err != nil {
		return err
	}
	o, err := quota.GetOverflow(r.R, m.Login)
	m.hasOmittedCopies = o.NotKeptQuota == m.Quota
	return err
}

// pausedFinding is the format of the finding for an address whose forward is paused.
const pausedFinding = "mail for %s is deferred: messages that could not be forwarded were returned, and exceed the quota"

// check reports whether the mailbox accepts mail.
func (m *recipientMailbox) check() wire.Check {
	const name = "user-mailbox"
	address := m.PrimaryAddress()
	freeSpace := fmt.Sprintf("the user must delete mail and empty Trash, or raise the quota: bsmtpd mailbox set %s --quota SIZE", address)
	switch {
	case m.Inactive != "":
		return endpoint.NewCheck(name, wire.Bad, fmt.Sprintf("see: bsmtpd mailbox show %s", address), "mail for %s is rejected: mailbox %s is disabled: %s", m.to, address, m.Inactive)
	case m.isPaused:
		return endpoint.NewCheck(name, wire.Bad, freeSpace, pausedFinding, m.to)
	case m.usage.Bytes >= m.Quota && m.forwardsWhenFull:
		return endpoint.NewCheck(name, wire.Warn, freeSpace,
			"mail for %s is forwarded without a copy: mailbox %s has reached its quota of %s", m.to, address, mail.Size(m.Quota))
	case m.hasOmittedCopies && m.forwardsWhenFull:
		return endpoint.NewCheck(name, wire.Warn, freeSpace, "mail for %s that does not fit is forwarded without a copy: mailbox %s uses %s of %s",
			m.to, address, mail.Size(m.usage.Bytes), mail.Size(m.Quota))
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
	if e.pausedAddress != "" {
		advice := "delete mail and empty Trash, or raise the quota; to see which mailbox is full: bsmtpd forward list " + string(e.acct.Login)
		return endpoint.NewCheck("paused-forward", wire.Bad, advice, pausedFinding, e.pausedAddress), true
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
