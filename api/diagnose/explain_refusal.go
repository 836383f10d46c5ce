package diagnose

import (
	"context"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/finding"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Resolver resolves an address as the MX listener does. forward.Forwarder implements it.
type Resolver interface {
	ResolveInbound(to mail.Address) (recipient.Result, error)
}

// Verifier runs the MX listener's recipient verification without side effects. filter.Filter implements it.
type Verifier interface {
	DryRunVerification(ctx context.Context, to mail.Address, d directory.Destination) (recipient.Verification, error)
}

// RuleAgainstFunc returns the operator's rule that refuses a recipient for every sender, or nil if there is none.
type RuleAgainstFunc func(mail.Address, spool.QueueName) (*rulebook.Rule, error)

// rcptDecision is the MX listener's decision about an address, apart from the quota and the checks of the client.
type rcptDecision struct {
	recipient.Verification
	resolved recipient.Result
	rule     *rulebook.Rule // set for recipient.ByRule
	now      mail.Time
}

// describeRefusal says what happens to the mail for a disabled recipient; see directory.Destination.DeferUntil.
func describeRefusal(deferUntil, now mail.Time) i18n.Text {
	if now < deferUntil {
		return i18n.T("deferred-until", "until", formatUTC(deferUntil))
	}
	return i18n.T("rejected")
}

// decideRcpt runs the MX listener's checks on a resolved address of a customer. It causes no callout, greylist entry
// or count.
func (h *ExplainHandler) decideRcpt(ctx context.Context, to mail.Address, res recipient.Result) (d rcptDecision, err error) {
	d.resolved, d.Refusal = res.Admit()
	d.Address = to
	d.now = h.Node.Now()
	if d.Refusal != "" || res.Returned {
		return d, nil
	}
	d.Verification, err = h.Verifier.DryRunVerification(ctx, to, d.resolved.Destination)
	if err != nil {
		return d, endpoint.IgnoreCorrupt(err)
	}
	if d.Refusal != "" || h.RuleAgainst == nil {
		return d, nil
	}
	d.rule, err = h.RuleAgainst(to, d.resolved.Queue())
	if d.rule != nil {
		d.Refusal = recipient.ByRule
		d.Address = to
	}
	return d, endpoint.IgnoreCorrupt(err)
}

// describe returns the finding and the advice for any refusal, or "" if the address is accepted.
func (d *rcptDecision) describe() string {
	if f, ok := d.check(); ok {
		c := finding.Renderer{}.Check(f)
		return c.Found + "; " + c.Advice
	}
	if d.Refusal == "" {
		return ""
	}
	return fmt.Sprintf("mail for %s is refused (%s); see: bsmtpd account explain %[1]s", d.Address, d.Refusal)
}

// check returns the finding for a refusal of the address. It reports false for an accepted address, and for a refusal
// that another check explains.
func (d *rcptDecision) check() (f finding.Finding, ok bool) {
	result := i18n.T("rejected")
	switch d.Refusal {
	case recipient.NoMembers:
		f = finding.Bad("recipient/no-members", "account", d.resolved.Account.Login)
		result = describeRefusal(d.resolved.DeferUntil, d.now)
	case recipient.NotInMailboxDomain:
		f = finding.Bad("recipient/unlisted/mailbox", "domain", d.resolved.DomainName(d.Address), "local", d.Address.Local())
	case recipient.NotListed:
		f = finding.Bad("recipient/unlisted")
	case recipient.UnknownUser:
		f = finding.Bad("recipient/unknown", "at", formatUTC(d.CheckedAt), "reply", d.Reply)
	case recipient.ListOutdated:
		f = finding.Warn("recipient/unconfirmed/outdated", "domain", d.Address.Domain())
		result = i18n.T("deferred-now")
	case recipient.Harvest:
		f = finding.Warn("recipient/unconfirmed")
		result = i18n.T("deferred-now")
	case recipient.ByRule:
		f = finding.Bad("recipient/rule", "id", d.rule.ID, "number", uint64(d.rule.ID))
		if !d.rule.Spec.Permanent {
			result = i18n.T("deferred-now")
		}
	default:
		return f, false
	}
	f.Args = append(f.Args, "to", d.Address, "result", result, "refusal", d.Refusal)
	return f, true
}
