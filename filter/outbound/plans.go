package outbound

import (
	"errors"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// Plans is how much customers may send, and what they pay. 0 is no limit.
type Plans struct {
	Currency string `key:"currency" reload:"yes" doc:"That of the prices, such as EUR. It stands in exports."`

	Free FreePlan `key:"free" doc:"Accounts that pay nothing, and those whose plan is not known."`
	Paid PaidPlan `key:"paid" doc:"Accounts that pay."`
}

// FreePlan and PaidPlan differ in their defaults alone.
type FreePlan struct {
	Volume            mail.Size `key:"volume" default:"1GB" reload:"yes" doc:"What may leave in a month (UTC) in the name of one domain of the account, beside what inbound adds. 0: any."`
	Inbound           int       `key:"inbound" default:"2" reload:"yes" doc:"So many times what has come for the domain in that month may leave, too."`
	Messages          int       `key:"messages" default:"100" reload:"yes" doc:"Messages of the account in 5 minutes. 0: any."`
	MessagesUnknown   int       `key:"messages_unknown" default:"10" reload:"yes" doc:"Of them those from unknown senders: the domain of their From field is not one of the account's. 0: any."`
	MessagesSuspect   int       `key:"messages_suspect" default:"10" reload:"yes" doc:"Messages in 5 minutes of each server that is suspect, towards people to whom it did not write before. 0: any."`
	Recipients        int       `key:"recipients" default:"50" reload:"yes" doc:"Recipients of one message. 0: any."`
	RecipientsUnknown int       `key:"recipients_unknown" default:"5" reload:"yes" doc:"Recipients of a message from an unknown sender. 0: as recipients."`

	Price      relay.Money `key:"price" default:"0" reload:"yes" doc:"What the plan costs in a month, for \"bsmtpd usage\": 10 or 9.95."`
	Included   mail.Size   `key:"included" default:"0" reload:"yes" doc:"What may leave in a month for that price, in the names of all domains together."`
	PricePerGB relay.Money `key:"price_per_gb" default:"0" reload:"yes" doc:"What each GB (10^9 bytes) beside it costs; a part of one costs that part."`
}

// PaidPlan is how much who pays may send.
type PaidPlan struct {
	Volume            mail.Size `key:"volume" default:"0" reload:"yes" doc:"What may leave in a month (UTC) in the name of one domain of the account, beside what inbound adds. 0: any."`
	Inbound           int       `key:"inbound" default:"2" reload:"yes" doc:"So many times what has come for the domain in that month may leave, too."`
	Messages          int       `key:"messages" default:"1000" reload:"yes" doc:"Messages of the account in 5 minutes. 0: any."`
	MessagesUnknown   int       `key:"messages_unknown" default:"1000" reload:"yes" doc:"Of them those from unknown senders: the domain of their From field is not one of the account's. 0: any."`
	MessagesSuspect   int       `key:"messages_suspect" default:"10" reload:"yes" doc:"Messages in 5 minutes of each server that is suspect, towards people to whom it did not write before. 0: any."`
	Recipients        int       `key:"recipients" default:"500" reload:"yes" doc:"Recipients of one message. 0: any."`
	RecipientsUnknown int       `key:"recipients_unknown" default:"500" reload:"yes" doc:"Recipients of a message from an unknown sender. 0: as recipients."`

	Price      relay.Money `key:"price" default:"10" reload:"yes" doc:"What the plan costs in a month, for \"bsmtpd usage\": 10 or 9.95."`
	Included   mail.Size   `key:"included" default:"1GB" reload:"yes" doc:"What may leave in a month for that price, in the names of all domains together."`
	PricePerGB relay.Money `key:"price_per_gb" default:"10" reload:"yes" doc:"What each GB (10^9 bytes) beside it costs; a part of one costs that part."`
}

// Trust is when servers are doubted, and what becomes of the mail of unsafe ones.
type Trust struct {
	BurstLeast int  `key:"burst_least" default:"250" reload:"yes" doc:"Recipients that a server may write to in an hour without a doubt. 0: nobody looks for bursts."`
	BurstTimes int  `key:"burst_times" default:"5" reload:"yes" doc:"A server that writes to so many times the recipients of its busiest hour of the last weeks, and to more than burst_least, is suspect, and people are told at once."`
	HoldUnsafe bool `key:"hold_unsafe" reload:"yes" doc:"What unsafe servers send is taken and held until an operator decides, instead of refused with 554 5.7.1."`
}

const maxCurrency = 8 // bytes

const maxCounted = 50_000 // messages in 5 minutes that can be told apart

func (p Plans) check(bad func(format string, args ...any)) {
	for name, plan := range map[string]FreePlan{"free": p.Free, "paid": FreePlan(p.Paid)} {
		for key, n := range map[string]int{"messages": plan.Messages, "messages_unknown": plan.MessagesUnknown, "messages_suspect": plan.MessagesSuspect,
			"recipients": plan.Recipients, "recipients_unknown": plan.RecipientsUnknown, "inbound": plan.Inbound} {
			if n < 0 || n > maxCounted {
				bad("plans.%s.%s: %d is not allowed; use 0 to %d", name, key, n, maxCounted)
			}
		}
		for key, size := range map[string]mail.Size{"volume": plan.Volume, "included": plan.Included} {
			if size < 0 {
				bad("plans.%s.%s: %s is not allowed; use 0 or more", name, key, size)
			}
		}
	}
	if len(p.Currency) > maxCurrency {
		bad("plans.currency: %q is too long; write for example EUR", p.Currency)
	}
}

func (t Trust) check(bad func(format string, args ...any)) {
	if t.BurstLeast < 0 || t.BurstLeast > 1e6 {
		bad("trust.burst_least: %d is not allowed; use 0 to 1000000", t.BurstLeast)
	}
	if t.BurstTimes < 1 || t.BurstTimes > 1000 {
		bad("trust.burst_times: %d is not allowed; use 1 to 1000", t.BurstTimes)
	}
}

// limits is how much an account may send.
func (c *Config) limits(a *directory.Account) relay.Plan {
	p := c.Plans.Free
	if a != nil && a.Plan == directory.PlanPaid {
		p = FreePlan(c.Plans.Paid)
	}
	return relay.Plan{Volume: int64(p.Volume), PerInbound: int64(p.Inbound), Messages: p.Messages, Unknown: p.MessagesUnknown, Suspect: p.MessagesSuspect,
		To: p.Recipients, ToUnknown: p.RecipientsUnknown}
}

// Plan is how much an account may send.
func (d *Desk) Plan(a *directory.Account) relay.Plan { return d.set.Load().limits(a) }

// Prices are what the plans cost.
func (d *Desk) Prices() relay.Prices {
	p := d.set.Load().Plans
	return relay.Prices{Free: p.Free.cost(), Paid: FreePlan(p.Paid).cost(), Currency: p.Currency}
}

func (p FreePlan) cost() relay.Price {
	return relay.Price{Month: p.Price, Included: int64(p.Included), PerGB: p.PricePerGB}
}

func checks(all ...func(bad func(format string, args ...any))) error {
	var errs []error
	for _, check := range all {
		check(func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) })
	}
	return errors.Join(errs...)
}
