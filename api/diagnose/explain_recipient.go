package diagnose

import (
	"context"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/api/accounts"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/finding"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/internal/i18n"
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
	refusal i18n.Text // see describeRefusal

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

// check reports whether the mailbox accepts mail.
func (m *recipientMailbox) check() finding.Finding {
	args := []any{"to", m.to, "mailbox", m.PrimaryAddress(), "used", mail.Size(m.usage.Bytes), "limit", mail.Size(m.Quota)}
	isFull := m.usage.Bytes >= m.Quota
	switch {
	case m.Inactive != "":
		return finding.Bad("user-mailbox/closed/disabled", append(args, "result", m.refusal)...)
	case m.isPaused:
		return finding.Bad("user-mailbox/paused", args...)
	case isFull && m.forwardsWhenFull:
		return finding.Warn("user-mailbox/no-copy", args...)
	case m.hasOmittedCopies && m.forwardsWhenFull:
		return finding.Warn("user-mailbox/no-copy/some", args...)
	case isFull && m.defersWhenFull:
		return finding.Bad("user-mailbox/closed", append(args, "result", i18n.T("deferred-now"))...)
	case isFull:
		return finding.Bad("user-mailbox/closed", append(args, "result", i18n.T("not-accepted"))...)
	}
	return finding.OK("user-mailbox/ok", args...)
}

func (e *inboundExplainer) checkRecipient() []finding.Finding {
	switch f, isRefused := e.rcpt.check(); {
	case isRefused && e.forCustomer:
		return only(f.Case("hidden"))
	case isRefused:
		return only(f)
	case e.rcptMailbox != nil:
		return only(e.rcptMailbox.check())
	case e.pausedAddress != "":
		return only(finding.Bad("paused-forward", "to", e.pausedAddress))
	}
	return nil
}

// checkLDAP warns about the first domain whose last LDAP sync failed. Another check reports an offline customer.
func (e *inboundExplainer) checkLDAP() []finding.Finding {
	var err error // an unreadable source is not reported
	for s := range accounts.LDAPSources(e.h.Node.Learned()).Sources(e.acct.Login, &err) {
		if s.Status.Problem != "" && s.Status.Problem != sources.Offline {
			return only(finding.Warn("ldap", "domain", s.Key.Domain, "error", s.Status.Explanation()))
		}
	}
	return nil
}
