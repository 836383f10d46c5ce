package migrate

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// Action is what a run does about a difference between the plan and the server.
type Action string

// The actions.
const (
	Add      Action = "add"
	Update   Action = "change"
	Keep     Action = "keep"     // the server differs from Postfix, and is left as it is
	Postpone Action = "postpone" // left for a run after the queue takeover
	Failed   Action = "failed"   // the server refused it; a finding gives the reason
)

// Change is one difference between the plan and the server.
type Change struct {
	Action Action
	Object string // such as "domain example.com"
	Detail string
	Source postfix.Position
}

// Changes are the differences between a plan and a server, and the requests that resolve them.
type Changes struct {
	List []Change

	plan      *Plan
	server    *Server
	overwrite bool

	records      accountRecords
	mailboxes    []mailboxRequest
	routes       []routeRequest
	domainRoutes []domainRouteRequest
	radiusNames  []mail.Login
	networks     []networksRequest
	forwards     []forwardRequest
	recipients   []recipientsRequest
	senders      []Sender
	refused      map[string]bool // by Change.Object

	sendingServers []netip.Addr
	mailboxSenders map[mail.Login][]string // the new SendAs of the user mailboxes whose list changes
}

// Compare finds what the server lacks. It removes nothing. Unless overwrite is set, it keeps values that differ and
// does not restore what an operator has removed.
func Compare(ctx context.Context, plan *Plan, server *Server, overwrite bool) (*Changes, error) {
	c := &Changes{plan: plan, server: server, overwrite: overwrite, records: accountRecords{}, refused: map[string]bool{}}
	c.mailboxSenders = map[mail.Login][]string{}
	accountsFirst := func(a, b mail.Login) int {
		return cmp.Or(cmp.Compare(plan.Accounts[a].Owner, plan.Accounts[b].Owner), cmp.Compare(a, b))
	}
	for _, login := range slices.SortedFunc(maps.Keys(plan.Accounts), accountsFirst) {
		if err := c.compareAccount(ctx, login); err != nil {
			return nil, err
		}
		c.compareRADIUSNames(login)
	}
	c.comparePlans()
	c.compareAllowances()
	for _, d := range plan.Domains {
		if d.Login != "" && !c.compareDomain(d) {
			continue
		}
		c.compareAddressRoutes(d)
		if err := c.compareForwards(ctx, d); err != nil {
			return nil, err
		}
		if err := c.compareRecipients(ctx, d); err != nil {
			return nil, err
		}
	}
	c.reportMailboxesInPushDomains()
	c.compareSenders()
	c.compareSendingServers()
	c.compareNetworks()
	c.reportETRN()
	c.reportForeignSenders()
	return c, c.reportUnreadMailboxes(ctx)
}

func (c *Changes) note(action Action, object string, at postfix.Position, format string, args ...any) {
	c.List = append(c.List, Change{action, object, fmt.Sprintf(format, args...), at})
}

// wasRemoved reports whether an object that the server lacks must stay absent, and notes that.
func (c *Changes) wasRemoved(key, object string, at postfix.Position) bool {
	if c.overwrite || !c.server.removed[key] {
		return false
	}
	c.note(Keep, object, at, "it was removed from bsmtpd")
	return true
}

// mayReplace reports whether a value that differs is replaced, and notes the outcome.
func (c *Changes) mayReplace(object string, at postfix.Position, name, has, wants string) bool {
	has, wants = cmp.Or(has, "none"), cmp.Or(wants, "none")
	if c.overwrite {
		c.note(Update, object, at, "%s %s → %s", name, has, wants)
	} else {
		c.note(Keep, object, at, "%s %s; Postfix has %s", name, has, wants)
	}
	return c.overwrite
}

// hasAccount reports whether an account exists or is being added.
func (c *Changes) hasAccount(login mail.Login) bool {
	return c.server.has(login) || c.records[login] != nil
}

func (c *Changes) compareForwards(ctx context.Context, d *Domain) error {
	for _, f := range d.Forwards {
		local, _, _ := postfix.SplitAddress(f.From)
		login := cmp.Or(d.Login, mail.Login(local))
		if err := c.server.load(ctx, login); err != nil {
			return err
		}
		if c.hasAccount(login) {
			c.compareForward(d, f, c.server.forwards[c.server.forwardKey(f.From)])
		}
	}
	return nil
}

// compareForward compares a forward with old, which is zero if the server has none.
func (c *Changes) compareForward(d *Domain, f Forward, old wire.Forward) {
	object := "forward " + f.From
	has, wants, own := describeTargets(convertAll[string](old.To), old.Keep), describeTargets(f.To, f.Keep), describeTargets(f.Own, f.Keep)
	if c.plan.Takeover && f.IncludesSelf && wants != own {
		if has == wants {
			c.plan.config.Notef(f.Source, "%s is already forwarded, so the other destinations will get a second copy of its queued mail", f.From)
			return
		}
		c.note(Postpone, object, f.Source, "%s", wants)
		f.To, wants = f.Own, own
	}
	switch {
	case has == wants || wants == "":
		return
	case has == "" && c.isAlias(f.From):
		if !c.mayReplace(object, f.Source, "goes", "to the mailbox of "+string(c.server.holders[f.From]), wants) {
			return
		}
	case has == "":
		if c.wasRemoved("forward/"+c.server.forwardKey(f.From), object, f.Source) {
			return
		}
		c.note(Add, object, f.Source, "%s", wants)
	case has == own, has == describeTargets([]string{c.server.mailboxAddress(d.Login)}, false): // as set during the takeover, or by fallBack
		c.note(Update, object, f.Source, "%s → %s", has, wants)
	case !c.mayReplace(object, f.Source, "goes", has, wants):
		return
	}
	c.forwards = append(c.forwards, forwardRequest{d, f})
}

// isAlias reports whether the server has an address as an alias of a user mailbox.
func (c *Changes) isAlias(address string) bool {
	return slices.Contains(c.server.mailboxes[c.server.holders[address]].Aliases, mail.Address(address))
}

// describeTargets returns the same text for equal forwards, and "" for none.
func describeTargets(to []string, keep bool) string {
	if len(to) == 0 {
		return ""
	}
	text := "to " + strings.Join(slices.Sorted(slices.Values(to)), " ")
	if keep {
		text += " and keeps a copy"
	}
	return text
}

// compareRecipients adds the addresses that a domain's list lacks, because their mail would be rejected.
func (c *Changes) compareRecipients(ctx context.Context, d *Domain) error {
	if d.Recipients == nil {
		return nil
	}
	object, mode := "recipients "+d.Name, c.server.domains[d.Name].Filter[policy.KeyRecipients]
	listed, err := c.server.recipients(ctx, d.Name)
	if err != nil {
		return err
	}
	missing := slices.DeleteFunc(slices.Clone(d.Recipients), func(a string) bool { return listed[a] })
	detail := fmt.Sprintf("%d: %s", len(missing), abbreviate(missing))
	switch {
	case mode == policy.Listed && len(missing) == 0:
		return nil
	case mode != "" && (mode != policy.Listed || len(listed) == 0): // an operator has turned the list off
		if !c.mayReplace(object, d.Source, "verification", mode+fmt.Sprintf(" with %d addresses", len(listed)), fmt.Sprintf("a list of %d", len(d.Recipients))) {
			return nil
		}
	case mode == "" && c.plan.Takeover:
		c.note(Postpone, object, d.Source, "%s", detail)
		return nil
	case len(missing) == 0:
		c.note(Update, object, d.Source, "accept only the listed addresses")
	default:
		c.note(Add, object, d.Source, "%s", detail)
	}
	c.recipients = append(c.recipients, recipientsRequest{d, slices.AppendSeq(missing, maps.Keys(listed))})
	return nil
}

func (c *Changes) compareSenders() {
	for _, s := range c.plan.Senders {
		object, has, wants := "sender "+s.Pattern, c.server.senders[s.Pattern], s.list()
		switch {
		case has == wants, has == "" && c.wasRemoved("list/"+s.Pattern, object, s.Source):
		case c.plan.Takeover && !s.Allow:
			c.note(Postpone, object, s.Source, "%s", wants)
		case has == "":
			c.note(Add, object, s.Source, "%s", wants)
			c.senders = append(c.senders, s)
		case c.mayReplace(object, s.Source, "list", has, wants):
			c.senders = append(c.senders, s)
		}
	}
}

func (s Sender) list() string {
	if s.Allow {
		return wire.ListAllow
	}
	return wire.ListBlock
}

// without returns the items of a short list that are not in other.
func without(list, other []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return slices.Contains(other, s) })
}
