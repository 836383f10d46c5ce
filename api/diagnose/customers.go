package diagnose

import (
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
	endpoint.Register(a, endpoint.ForPartner(endpoint.ForAccount(endpoint.ByCaller, endpoint.Operation("GET", "/customers", "accounts", "find-customers", "Search for customers, with a one-line status for each", endpoint.ScopeRead))), h.findCustomers)
}

func (h *FindHandler) findCustomers(ctx context.Context, in *struct {
	Text  string `query:"text" maxLength:"300" doc:"an email address, or text to match in the login, contact, aliases, domains or fixed IP addresses"`
	After string `query:"after" doc:"cursor: the value of next in the previous response"`
	Limit int    `query:"limit" minimum:"1" maximum:"500" default:"50"`
}) (*endpoint.Response[wire.Customers], error) {
	dir, c, after := h.Node.Directory(), endpoint.CallerOf(ctx), mail.Login(in.After)
	var found []directory.Account
	var err error
	if c.Account == "" && c.Partner == "" {
		found, err = dir.Search(in.Text, after, in.Limit+1)
	} else {
		found, err = h.searchHis(c, in.Text, after, in.Limit+1)
	}
	if err != nil && mail.KindOf(err) != mail.Broken { // the others are told
		return nil, err
	}
	out := wire.Customers{Rows: []wire.Customer{}}
	if len(found) > in.Limit {
		found = found[:in.Limit]
		out.Next = string(found[in.Limit-1].Login)
	}
	now := h.Node.Now().Std()
	for i := range found {
		row, err := h.customerOut(&found[i], now)
		if err != nil {
			return nil, err
		}
		out.Rows = append(out.Rows, row)
	}
	return &endpoint.Response[wire.Customers]{Body: out}, nil
}

// searchHis is for callers who see some accounts only: those are few.
func (h *FindHandler) searchHis(c endpoint.Caller, text string, after mail.Login, most int) (out []directory.Account, err error) {
	for a := range h.Accounts.AccountsFor(c, after, &err) {
		one, serr := h.Node.Directory().Matches(&a, text)
		if serr != nil {
			return nil, serr
		}
		if one {
			if out = append(out, a); len(out) == most {
				break
			}
		}
	}
	return out, err
}

// shownOfCustomer is how many domains stand in a line.
const shownOfCustomer = 3

func (h *FindHandler) customerOut(a *directory.Account, now time.Time) (wire.Customer, error) {
	node := h.Node
	out := wire.Customer{Login: a.Login, Contact: a.Contact, Plan: string(a.Plan), Inactive: a.Inactive, Filtered: a.Filtered}
	if out.Plan == "" {
		out.Plan = string(directory.PlanFree)
	}
	for _, ip := range a.Addresses {
		out.Addresses = append(out.Addresses, ip.String())
	}
	domains, err := node.Directory().DomainsOf(a.Login)
	if err != nil && mail.KindOf(err) != mail.Broken {
		return out, err
	}
	for _, d := range domains[:min(len(domains), shownOfCustomer)] {
		out.Domains = append(out.Domains, d.Name)
	}
	out.More = len(domains) - len(out.Domains)
	at, life := endpoint.SessionClock(h.Node)
	if p, err := node.Directory().Presence(a.Login, at, life); err == nil && p.LastEvent != 0 {
		out.Heard, out.Online, out.Since = true, p.Online, p.Since.Std()
	}
	use, err := node.Quota().Usage(a.Login)
	if err != nil {
		return out, err
	}
	_, limits := node.Settings()
	if limit := limits.QuotaOf(a); limit > 0 {
		out.QuotaPercent = endpoint.RoundTenth(100 * float64(use.Bytes) / float64(limit))
	}
	name := spool.AccountQueue(a.Login)
	q, known, err := node.Spool().Queue(name)
	if err != nil || !known {
		return out, endpoint.IgnoreCorrupt(err)
	}
	sus, err := node.Spool().ActiveSuspension(name, mail.At(now))
	if err != nil {
		return out, err
	}
	out.Messages, out.Failures, out.Held = q.Messages, q.Failures, sus != nil || queues.IsHoldActive(q.Hold, mail.At(now))
	if q.Failures > 0 {
		out.Words = q.LastReason
	}
	if t, ok, err := node.Spool().Problem(name); err == nil && ok {
		out.Refuses, out.Words = true, t.Rejection.Reply.String()
	}
	return out, nil
}
