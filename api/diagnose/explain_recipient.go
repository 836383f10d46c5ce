package diagnose

import (
	"context"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/api/accounts"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/quota"
)

// loadRecipient checks the recipient address in the request, or else that of a user mailbox. Without either, it
// looks for a paused forward.
func (e *inboundExplainer) loadRecipient(ctx context.Context, text string) error {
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
	res, err := e.h.Resolver.ResolveInbound(a)
	if err != nil { // other checks report a move or a damaged forward
		res = recipient.Result{}
		if res.Destination, err = e.h.Node.Directory().Lookup(a); err != nil {
			return err
		}
	} else if e.covers(res.Destination) {
		if e.rcpt, err = e.h.decideRcpt(ctx, a, res); err != nil {
			return err
		}
	}
	e.out.Refusal = string(e.rcpt.Refusal)
	if e.rcpt.Refusal == recipient.ForwardPaused {
		e.pausedAddress = a
	}
	if res.User == nil || !e.covers(res.Destination) {
		return nil
	}
	e.rcptMailbox = &recipientMailbox{Account: res.User, to: a, isPaused: e.pausedAddress != "", forwardsWhenFull: !res.NeedsHolderQuota()}
	e.rcptMailbox.refusal = describeRefusal(res.DeferUntil, mail.At(e.now))
	_, limits := e.h.Node.Settings()
	e.rcptMailbox.defersWhenFull = limits.DefersWhenFull(res.User)
	return e.rcptMailbox.loadUsage(e.h.Node.Quota())
}

// covers reports whether a destination belongs to the account or user mailbox that is being explained.
func (e *inboundExplainer) covers(d directory.Destination) bool {
	if d.Account == nil {
		return false
	}
	return d.Account.Login == e.acct.Login || d.Holder().Login == e.acct.Login
}

// recipientMailbox is the user mailbox of the address in a request.
type recipientMailbox struct {
	*directory.Account
	to      mail.Address
	usage   quota.Usage
	refusal string // see describeRefusal

	isPaused         bool // its forward is paused; see quota.Overflow
	forwardsWhenFull bool
	defersWhenFull   bool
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
		return endpoint.NewCheck(name, wire.Bad, fmt.Sprintf("see: bsmtpd mailbox show %s", address),
			"mail for %s is %s: mailbox %s is disabled", m.to, m.refusal, address)
	case m.isPaused:
		return endpoint.NewCheck(name, wire.Bad, freeSpace, pausedFinding, m.to)
	case m.usage.Bytes >= m.Quota && m.forwardsWhenFull:
		return endpoint.NewCheck(name, wire.Warn, freeSpace,
			"mail for %s is forwarded without a copy: mailbox %s has reached its quota of %s", m.to, address, mail.Size(m.Quota))
	case m.hasOmittedCopies && m.forwardsWhenFull:
		return endpoint.NewCheck(name, wire.Warn, freeSpace, "mail for %s that does not fit is forwarded without a copy: mailbox %s uses %s of %s",
			m.to, address, mail.Size(m.usage.Bytes), mail.Size(m.Quota))
	case m.usage.Bytes >= m.Quota && m.defersWhenFull:
		return endpoint.NewCheck(name, wire.Bad, freeSpace,
			"mail for %s is deferred: mailbox %s has reached its quota of %s", m.to, address, mail.Size(m.Quota))
	case m.usage.Bytes >= m.Quota:
		return endpoint.NewCheck(name, wire.Bad, freeSpace,
			"mail for %s is not accepted: mailbox %s has reached its quota of %s", m.to, address, mail.Size(m.Quota))
	}
	return endpoint.NewCheck(name, wire.OK, "", "%s leads to mailbox %s, which uses %s of %s", m.to, address, mail.Size(m.usage.Bytes), mail.Size(m.Quota))
}

func (e *inboundExplainer) checkRecipient() (c wire.Check, ok bool) {
	if c, ok := e.rcpt.check(); ok {
		if e.forCustomer && e.rcpt.Refusal == recipient.ByRule {
			c.Advice = "contact your provider"
		}
		return c, true
	}
	if e.rcptMailbox != nil {
		return e.rcptMailbox.check(), true
	}
	if e.pausedAddress != "" {
		advice := "delete mail and empty Trash, or raise the quota; to see which mailbox is full: bsmtpd forward list " + string(e.acct.Login)
		return endpoint.NewCheck("paused-forward", wire.Bad, advice, pausedFinding, e.pausedAddress), true
	}
	return c, false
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
