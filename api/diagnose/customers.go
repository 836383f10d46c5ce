package diagnose

import (
	"cmp"
	"context"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// RegisterCustomers adds the customer endpoints to the API.
func (h *FindHandler) RegisterCustomers(a huma.API) {
	endpoint.NewGroup(a, "accounts").ForAccount(endpoint.ByCaller).ForPartner().WithReadScope().Handle("GET", "/customers", "find-customers",
		"Search for customers, with a one-line status for each", h.findCustomers)
}

func (h *FindHandler) findCustomers(ctx context.Context, in *struct {
	Text  string `query:"text" maxLength:"300" doc:"an email address, or text to match in the login, name, reference, contact, aliases, domains or fixed IP addresses"`
	After string `query:"after" doc:"cursor: the value of next in the previous response"`
	Limit int    `query:"limit" minimum:"1" maximum:"500" default:"50"`
}) (*endpoint.Response[wire.Customers], error) {
	dir, c, after := h.Node.Directory(), endpoint.CallerOf(ctx), mail.Login(in.After)
	var found []directory.Account
	var err error
	if c.Account == "" && c.Partner == "" {
		found, err = dir.Search(in.Text, after, in.Limit+1)
	} else {
		found, err = h.searchVisible(c, in.Text, after, in.Limit+1)
	}
	if endpoint.IsFatal(err) { // return the accounts that are not corrupt
		return nil, err
	}
	out := wire.Customers{Rows: []wire.Customer{}}
	if len(found) > in.Limit {
		found = found[:in.Limit]
		out.Next = string(found[in.Limit-1].Login)
	}
	now := h.Node.Now().Std()
	for i := range found {
		row, err := h.customerToWire(&found[i], now)
		if err != nil {
			return nil, err
		}
		out.Rows = append(out.Rows, row)
	}
	return endpoint.Respond(out), nil
}

// searchVisible searches the accounts of a customer or partner. There are few of them, so it tests each one.
func (h *FindHandler) searchVisible(c endpoint.Caller, text string, after mail.Login, limit int) (out []directory.Account, err error) {
	for a := range h.Accounts.VisibleAccounts(c, after, &err) {
		matches, serr := h.Node.Directory().Matches(&a, text)
		if serr != nil {
			return nil, serr
		}
		if matches {
			if out = append(out, a); len(out) == limit {
				break
			}
		}
	}
	return out, err
}

// maxCustomerDomains is the number of domains shown per customer in the list.
const maxCustomerDomains = 3

func (h *FindHandler) customerToWire(a *directory.Account, now time.Time) (wire.Customer, error) {
	node := h.Node
	out := wire.Customer{Login: a.Login, Name: a.Name, Reference: a.Reference, Contact: a.Contact, Plan: string(a.Plan),
		Inactive: a.Inactive, Filtered: a.Filtered}
	out.Plan = cmp.Or(out.Plan, string(directory.PlanFree))
	for _, ip := range a.Addresses {
		out.Addresses = append(out.Addresses, ip.String())
	}
	domains, err := node.Directory().DomainsOf(a.Login)
	if endpoint.IsFatal(err) {
		return out, err
	}
	for _, d := range domains[:min(len(domains), maxCustomerDomains)] {
		out.Domains = append(out.Domains, d.Name)
	}
	out.More = len(domains) - len(out.Domains)
	at, lifetime := endpoint.SessionClock(h.Node)
	if p, err := node.Directory().Presence(a.Login, at, lifetime); err == nil && p.LastEvent != 0 {
		out.Heard, out.Online, out.Since = true, p.Online, p.Since.Std()
	}
	usage, err := node.Quota().Usage(a.Login)
	if err != nil {
		return out, err
	}
	_, limits := node.Settings()
	if limit := limits.QuotaOf(a); limit > 0 {
		out.QuotaPercent = endpoint.RoundTenth(100 * float64(usage.Bytes) / float64(limit))
	}
	name := spool.AccountQueue(a.Login)
	q, exists, err := node.Spool().Queue(name)
	if err != nil || !exists {
		return out, endpoint.IgnoreCorrupt(err)
	}
	suspension, err := node.Spool().ActiveSuspension(name, mail.At(now))
	if err != nil {
		return out, err
	}
	out.Messages = q.Messages
	out.Failures = queues.FailedAttempts(q.Route())
	out.Held = suspension != nil || queues.IsHoldActive(q.Hold, mail.At(now))
	isRefused := q.Messages > q.Held && q.Fault().IsRefusal() && q.LastSuccess < q.LastAttempt
	if out.Failures > 0 || isRefused {
		out.Words = q.LastReason
	}
	routes, err := node.Spool().RouteStates(&q)
	if err != nil {
		return out, err
	}
	if since, reason := longestDown(routes); since != 0 && q.Messages > q.Held {
		out.DownSince = since.Std()
		out.Words = cmp.Or(out.Words, reason)
	}
	if t, ok, err := node.Spool().Problem(name); err == nil && ok && !t.Rejection.IsPartial {
		out.Refuses, out.Words = true, t.Rejection.Reply.String()
	}
	return out, nil
}

// longestDown returns since when one of the routes has taken no mail, and its last error. It returns 0 if all work.
// Unlike spool.Downtime, it includes a server whose refusals look like those of single mailboxes.
func longestDown(routes []spool.RouteState) (since mail.Time, reason string) {
	for i := range routes {
		r := &routes[i]
		start := r.Downtime.Since
		if start == 0 && r.Next != 0 && r.RefusesMail() {
			start = r.Refusals.Streak.Since
		}
		isLongest := since == 0 || start < since
		if start != 0 && isLongest {
			since, reason = start, r.LastReason
		}
	}
	return since, reason
}
