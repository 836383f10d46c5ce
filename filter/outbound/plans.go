package outbound

import (
	"errors"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// Plans holds the sending limits and prices of each plan. A limit of 0 means unlimited.
type Plans struct {
	Currency string `key:"currency" reload:"yes" doc:"Currency of the prices, such as EUR. It appears in exports."`

	Free FreePlan `key:"free" doc:"The free plan. It also applies to accounts with an unknown plan."`
	Paid PaidPlan `key:"paid" doc:"The paid plan."`
}

// FreePlan holds the settings of the free plan. It differs from PaidPlan only in its defaults.
type FreePlan struct {
	Volume            mail.Size `key:"volume" default:"1GB" reload:"yes" doc:"Outbound volume per domain per month (UTC), in addition to the allowance set by inbound. 0: unlimited."`
	Inbound           int       `key:"inbound" default:"2" reload:"yes" doc:"Additional outbound allowance, as a multiple of the domain's inbound volume in the same month."`
	Messages          int       `key:"messages" default:"100" reload:"yes" doc:"Maximum messages per account in 5 minutes. 0: unlimited."`
	MessagesUnknown   int       `key:"messages_unknown" default:"10" reload:"yes" doc:"How many of those messages may be from unknown senders, whose From domain does not belong to the account. 0: unlimited."`
	MessagesSuspect   int       `key:"messages_suspect" default:"10" reload:"yes" doc:"Maximum messages in 5 minutes from each suspect server to recipients that got no clean mail from it in the two weeks before it became suspect. 0: unlimited."`
	Recipients        int       `key:"recipients" default:"50" reload:"yes" doc:"Maximum recipients per message. 0: unlimited."`
	RecipientsUnknown int       `key:"recipients_unknown" default:"5" reload:"yes" doc:"Maximum recipients per message from an unknown sender. 0: same as recipients."`

	Price      relay.Money `key:"price" default:"0" reload:"yes" doc:"Monthly price of the plan, such as 10 or 9.95. Used by \"bsmtpd usage\"."`
	Included   mail.Size   `key:"included" default:"0" reload:"yes" doc:"Monthly outbound volume included in the price, for all of the account's domains combined."`
	PricePerGB relay.Money `key:"price_per_gb" default:"0" reload:"yes" doc:"Price of each additional GB (10^9 bytes), prorated."`
}

// PaidPlan holds the settings of the paid plan.
type PaidPlan struct {
	Volume            mail.Size `key:"volume" default:"0" reload:"yes" doc:"Outbound volume per domain per month (UTC), in addition to the allowance set by inbound. 0: unlimited."`
	Inbound           int       `key:"inbound" default:"2" reload:"yes" doc:"Additional outbound allowance, as a multiple of the domain's inbound volume in the same month."`
	Messages          int       `key:"messages" default:"1000" reload:"yes" doc:"Maximum messages per account in 5 minutes. 0: unlimited."`
	MessagesUnknown   int       `key:"messages_unknown" default:"1000" reload:"yes" doc:"How many of those messages may be from unknown senders, whose From domain does not belong to the account. 0: unlimited."`
	MessagesSuspect   int       `key:"messages_suspect" default:"10" reload:"yes" doc:"Maximum messages in 5 minutes from each suspect server to recipients that got no clean mail from it in the two weeks before it became suspect. 0: unlimited."`
	Recipients        int       `key:"recipients" default:"500" reload:"yes" doc:"Maximum recipients per message. 0: unlimited."`
	RecipientsUnknown int       `key:"recipients_unknown" default:"500" reload:"yes" doc:"Maximum recipients per message from an unknown sender. 0: same as recipients."`

	Price      relay.Money `key:"price" default:"10" reload:"yes" doc:"Monthly price of the plan, such as 10 or 9.95. Used by \"bsmtpd usage\"."`
	Included   mail.Size   `key:"included" default:"1GB" reload:"yes" doc:"Monthly outbound volume included in the price, for all of the account's domains combined."`
	PricePerGB relay.Money `key:"price_per_gb" default:"10" reload:"yes" doc:"Price of each additional GB (10^9 bytes), prorated."`
}

// ReputationConfig holds the burst thresholds and the handling of mail from unsafe servers.
type ReputationConfig struct {
	BurstMinRecipients int  `key:"burst_min_recipients" default:"250" reload:"yes" doc:"Recipients per hour that never count as a burst from one server. 0: disable burst detection."`
	BurstMultiplier    int  `key:"burst_multiplier" default:"5" reload:"yes" doc:"Burst threshold, as a multiple of the recipients in the server's busiest hour of recent weeks. A server that exceeds both this and burst_min_recipients raises an alarm to smtpd.postmaster and the account's contact. Its status does not change."`
	HoldUnsafe         bool `key:"hold_unsafe" reload:"yes" doc:"Accept mail from unsafe servers and hold it for operator review, instead of rejecting it with 554 5.7.1."`
}

const maxCurrencyLen = 8 // bytes

const maxPlanLimit = 50_000 // the rate counters cannot count much higher

func (p Plans) check(errorf func(format string, args ...any)) {
	for name, plan := range map[string]FreePlan{"free": p.Free, "paid": FreePlan(p.Paid)} {
		for key, n := range map[string]int{"messages": plan.Messages, "messages_unknown": plan.MessagesUnknown, "messages_suspect": plan.MessagesSuspect,
			"recipients": plan.Recipients, "recipients_unknown": plan.RecipientsUnknown, "inbound": plan.Inbound} {
			if n < 0 || n > maxPlanLimit {
				errorf("plans.%s.%s: %d is not allowed; use 0 to %d", name, key, n, maxPlanLimit)
			}
		}
		for key, size := range map[string]mail.Size{"volume": plan.Volume, "included": plan.Included} {
			if size < 0 {
				errorf("plans.%s.%s: %s is not allowed; use 0 or more", name, key, size)
			}
		}
	}
	if len(p.Currency) > maxCurrencyLen {
		errorf("plans.currency: %q is too long; use a code such as EUR", p.Currency)
	}
}

func (c ReputationConfig) check(errorf func(format string, args ...any)) {
	if c.BurstMinRecipients < 0 || c.BurstMinRecipients > 1e6 {
		errorf("reputation.burst_min_recipients: %d is not allowed; use 0 to 1000000", c.BurstMinRecipients)
	}
	if c.BurstMultiplier < 1 || c.BurstMultiplier > 1000 {
		errorf("reputation.burst_multiplier: %d is not allowed; use 1 to 1000", c.BurstMultiplier)
	}
}

// planFor returns an account's sending limits.
func (c *Config) planFor(a *directory.Account) relay.Plan {
	p := c.Plans.Free
	if a != nil && a.Plan == directory.PlanPaid {
		p = FreePlan(c.Plans.Paid)
	}
	return relay.Plan{Volume: int64(p.Volume), InboundMultiplier: int64(p.Inbound), Messages: p.Messages, UnknownSenderMessages: p.MessagesUnknown, SuspectMessages: p.MessagesSuspect,
		MaxRecipients: p.Recipients, MaxUnknownSenderRecipients: p.RecipientsUnknown}
}

// Plan returns an account's sending limits.
func (c *Checker) Plan(a *directory.Account) relay.Plan { return c.config.Load().planFor(a) }

// Prices returns the configured prices of the plans.
func (c *Checker) Prices() relay.Prices {
	p := c.config.Load().Plans
	return relay.Prices{Free: p.Free.price(), Paid: FreePlan(p.Paid).price(), Currency: p.Currency}
}

func (p FreePlan) price() relay.Price {
	return relay.Price{Monthly: p.Price, Included: int64(p.Included), PerGB: p.PricePerGB}
}

func runChecks(checks ...func(errorf func(format string, args ...any))) error {
	var errs []error
	for _, check := range checks {
		check(func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) })
	}
	return errors.Join(errs...)
}
