package diagnose

import (
	"context"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/rulebook"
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
func describeRefusal(deferUntil, now mail.Time) string {
	if now < deferUntil {
		return fmt.Sprintf("deferred until %s, and then rejected", formatUTC(deferUntil))
	}
	return "rejected"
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
	if c, ok := d.check(); ok {
		return c.Found + "; " + c.Advice
	}
	if d.Refusal == "" {
		return ""
	}
	return fmt.Sprintf("mail for %s is refused (%s); see: bsmtpd account explain %[1]s", d.Address, d.Refusal)
}

// check returns the finding for a refusal of the address. It reports false for an accepted address, and for a refusal
// that another check explains.
func (d *rcptDecision) check() (wire.Check, bool) {
	verdict, result := wire.Bad, "rejected"
	var reason, advice string
	switch d.Refusal {
	case recipient.NoMembers:
		result = describeRefusal(d.resolved.DeferUntil, d.now)
		reason = "no destination of its forward can receive mail"
		advice = fmt.Sprintf("check the destinations: bsmtpd forward list %s", d.resolved.Account.Login)
	case recipient.NotInMailboxDomain:
		domain := d.resolved.DomainName(d.Address)
		reason = fmt.Sprintf("the address is not listed for mailbox domain %s", domain)
		advice = fmt.Sprintf("if the address should exist, add it: bsmtpd domain set %s --add-address %s", domain, d.Address.Local())
	case recipient.NotListed:
		reason = "the address is not on the recipient list of its domain"
		advice = "if the address exists, add it: bsmtpd recipients add " + string(d.Address)
	case recipient.UnknownUser:
		reason = fmt.Sprintf("the customer's server reported an unknown user at %s, so senders get: %s", formatUTC(d.CheckedAt), d.Reply)
		advice = "if the address has since been created, clear the cached result: bsmtpd recipients reset " + string(d.Address)
	case recipient.ListOutdated:
		verdict, result = wire.Warn, "deferred"
		reason = "the address is not on the recipient list, which is out of date"
		advice = "check the LDAP sync: bsmtpd recipients ldap sync " + string(d.Address.Domain())
	case recipient.Harvest:
		verdict, result = wire.Warn, "deferred"
		reason = "directory harvest protection is active, and the address is not confirmed"
		advice = "if the address exists, add it: bsmtpd recipients add " + string(d.Address)
	case recipient.ByRule:
		if !d.rule.Spec.Permanent {
			result = "deferred"
		}
		reason = fmt.Sprintf("provider %s applies to it", d.rule.ID)
		advice = fmt.Sprintf("see: bsmtpd rule show %d", d.rule.ID)
	default:
		return wire.Check{}, false
	}
	return endpoint.NewCheck("recipient", verdict, advice, "mail for %s is %s (%s): %s", d.Address, result, d.Refusal, reason), true
}

// refusalTextKeys maps the refusals for which check has a finding to the keys of their customer-facing texts.
var refusalTextKeys = map[recipient.Refusal]string{
	recipient.NoMembers:          "recipient-no-members",
	recipient.NotInMailboxDomain: "recipient-unlisted",
	recipient.NotListed:          "recipient-unlisted",
	recipient.UnknownUser:        "recipient-bad",
	recipient.ListOutdated:       "recipient-unconfirmed",
	recipient.Harvest:            "recipient-unconfirmed",
	recipient.ByRule:             "recipient-rule",
}
