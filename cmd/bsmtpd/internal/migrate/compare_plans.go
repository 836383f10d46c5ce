package migrate

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// comparePlans gives the accounts the service plans that the operator has chosen, and reports their sending limits.
func (c *Changes) comparePlans() {
	members := map[directory.Plan][]mail.Login{}
	for _, login := range slices.Sorted(maps.Keys(c.plan.Accounts)) {
		if a := c.plan.Accounts[login]; a.Owner == "" && c.hasAccount(login) {
			plan := c.comparePlan(login, a)
			members[plan] = append(members[plan], login)
		}
	}
	addShared := func(login mail.Login, clients int) {
		if clients > 0 {
			plan := cmp.Or(directory.Plan(c.server.accounts[login].Plan), directory.PlanPaid)
			members[plan] = append(members[plan], login)
		}
	}
	addShared(hostsLogin, len(c.plan.Hosts))
	addShared(networksLogin, len(c.plan.Networks))

	recipients, at := highestLimit(c.plan.config, "smtpd_recipient_limit")
	for _, plan := range slices.Sorted(maps.Keys(members)) {
		limits := c.server.limits().Paid
		advice := ""
		if plan != directory.PlanPaid {
			limits = c.server.limits().Free
			advice = "; choose the plan of new accounts with --plan or the plan column of --accounts, " +
				"or run: bsmtpd account set LOGIN --plan paid"
		}
		c.plan.config.Notef(at, "accounts with the %s plan (%d: %s) have %s (see relay.plans.%[1]s); Postfix allows %[5]d recipients%s",
			plan, len(members[plan]), abbreviate(members[plan]), describeLimits(limits), recipients, advice)
	}
}

// comparePlan returns the service plan that an account has after this run.
func (c *Changes) comparePlan(login mail.Login, a *Account) directory.Plan {
	has := cmp.Or(directory.Plan(c.server.accounts[login].Plan), directory.PlanFree)
	switch {
	case a.Plan == "" || a.Plan == has:
		return has
	case !c.server.has(login):
	case c.overwrite:
		c.note(Update, a.object(login), a.Source, "plan %s → %s", has, a.Plan)
	default:
		c.note(Keep, a.object(login), a.Source, "plan %s; to change it, run: bsmtpd account set %s --plan %s", has, login, a.Plan)
		return has
	}
	c.records.of(login).Plan = a.Plan
	return a.Plan
}

func describeLimits(l wire.PlanLimits) string {
	var parts []string
	if l.Recipients > 0 {
		parts = append(parts, fmt.Sprintf("%d recipients per message", l.Recipients))
	}
	if l.Messages > 0 {
		parts = append(parts, fmt.Sprintf("%d messages in 5 minutes for all of an account's users", l.Messages))
	}
	if l.Volume > 0 {
		parts = append(parts, mail.Size(l.Volume).AsSet()+" per domain and month")
	}
	if l.RecipientsUnknown > 0 && l.RecipientsUnknown != l.Recipients {
		parts = append(parts, fmt.Sprintf("%d recipients per message from other domains", l.RecipientsUnknown))
	}
	if l.MessagesUnknown > 0 && l.MessagesUnknown != l.Messages {
		parts = append(parts, fmt.Sprintf("%d messages in 5 minutes from other domains", l.MessagesUnknown))
	}
	if len(parts) == 0 {
		return "no sending limits"
	}
	return "sending limits of " + strings.Join(parts, ", ")
}

// compareAllowances lets each owner add as many mailboxes to the migrated ones as a new customer may have. It only
// reports a full allowance that an operator may have chosen.
func (c *Changes) compareAllowances() {
	used, getsMailboxes := c.mailboxTotals()
	standard := c.server.limits().Allowance
	spare := max(standard.Mailboxes, 1)
	for _, login := range slices.Sorted(maps.Keys(used)) {
		a := c.plan.Accounts[login]
		own := c.server.accounts[login].Allowance
		has := cmp.Or(own, &standard)
		hasRoom := used[login].Mailboxes < has.Mailboxes && used[login].Space < has.Space
		if a == nil || hasRoom {
			continue
		}
		wants := wire.Allowance{
			Mailboxes: min(max(used[login].Mailboxes+spare, has.Mailboxes), directory.MaxMailboxes),
			Space:     min(max(used[login].Space+int64(spare)*c.plan.headroom, has.Space), directory.MaxQuota),
		}
		if own == nil && standard.Mailboxes > 0 && getsMailboxes[login] {
			c.records.of(login).Allowance = &wants
			c.note(Add, "allowance "+string(login), a.Source, "%d mailboxes with %s", wants.Mailboxes, mail.Size(wants.Space))
			continue
		}
		c.plan.config.Notef(a.Source, "the owner of account %s cannot add a mailbox, because its allowance is used up; to raise it, run: "+
			"bsmtpd account set %[1]s --mailboxes %d --mailbox-space %s", login, wants.Mailboxes, mail.Size(wants.Space).Exact())
	}
}

// mailboxTotals returns the user mailboxes that each account has after this run, and the accounts to which it adds some.
func (c *Changes) mailboxTotals() (used map[mail.Login]wire.Allowance, getsMailboxes map[mail.Login]bool) {
	used = map[mail.Login]wire.Allowance{}
	getsMailboxes = map[mail.Login]bool{}
	add := func(owner mail.Login, quota int64) {
		used[owner] = wire.Allowance{Mailboxes: used[owner].Mailboxes + 1, Space: used[owner].Space + quota}
	}
	for login, m := range c.server.mailboxes {
		if raised := c.records[login]; raised != nil {
			m.Quota = max(m.Quota, raised.Quota)
		}
		if m.Removed.IsZero() {
			add(m.Account, m.Quota)
		}
	}
	for _, r := range c.mailboxes {
		if r.add != nil {
			add(r.Owner, r.add.Quota)
			getsMailboxes[r.Owner] = true
		}
	}
	return used, getsMailboxes
}
