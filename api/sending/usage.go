package sending

import (
	"cmp"
	"context"
	"iter"
	"log/slog"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/mirrors"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// UsageHandler reports billable usage.
type UsageHandler struct {
	Node   Node
	Relay  Relay
	Mirror Mirror
	Log    *slog.Logger

	Streams *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *UsageHandler) Register(a huma.API) {
	endpoint.NewGroup(a, "usage").ForAccount(endpoint.ByCaller).WithReadScope().Handle("GET", "/usage", "list-usage",
		"List monthly traffic and charges per account, including removed accounts, as JSON lines of Usage", h.listUsage)
}

func (h *UsageHandler) listUsage(ctx context.Context, in *struct{ wire.UsageFilter }) (*huma.StreamResponse, error) {
	from, to, err := parseMonthRange(&in.UsageFilter, h.Node.Now())
	if err != nil {
		return nil, err
	}
	b := biller{relay: h.Node.Relay(), prices: h.Relay.Prices(), from: from, to: to, mirrors: h.Mirror.Catalog()}
	_, b.mirrorDayPrice, _ = h.Mirror.Terms()
	planLogin := endpoint.CallerOf(ctx).Account
	b.hideFormer = planLogin != ""
	if in.Account != "" {
		planLogin, _ = mail.ParseLogin(in.Account) // resolveAccount reports an invalid login
	}
	b.plans, err = h.planHistory(planLogin, from.Start())
	if mail.KindOf(err) == mail.Broken {
		h.Log.Error("an audit record is corrupt; usage reports may show the current plan for past months", "error", err)
		err = nil
	}
	if err != nil {
		return nil, err
	}
	onlyLogin, err := h.resolveAccount(endpoint.CallerOf(ctx), in.Account, b.plans)
	if err != nil {
		return nil, err
	}
	return h.Streams.Stream(func(emit func(any) error) error {
		var err error
		for login, acct := range h.billedAccounts(onlyLogin, b.plans, &err) {
			if berr := b.bill(login, acct, emit); berr != nil {
				return berr
			}
		}
		return err
	}), nil
}

// planHistory returns the plans that accounts have had since the given time. A nonempty onlyLogin restricts the
// result to that account.
func (h *UsageHandler) planHistory(onlyLogin mail.Login, since mail.Time) (directory.PlanHistory, error) {
	if onlyLogin != "" {
		return h.Node.Directory().PlansOf(onlyLogin, since)
	}
	return h.Node.Directory().PlansSince(since)
}

// parseMonthRange returns the first and last month of a usage query; the default is the previous month. It rejects
// months that are no longer retained, because their bills would be wrong.
func parseMonthRange(f *wire.UsageFilter, now mail.Time) (from, to relay.Month, err error) {
	current := relay.MonthOf(now)
	if to = current.Add(-1); f.To != "" {
		if to, err = relay.ParseMonth(f.To); err != nil {
			return "", "", err
		}
	}
	if from = to; f.From != "" {
		if from, err = relay.ParseMonth(f.From); err != nil {
			return "", "", err
		}
	}
	if f.To == "" {
		to = max(from, to)
	}
	switch oldest := relay.OldestRetainedMonth(now); {
	case from > to:
		err = mail.Failf(mail.Invalid, "%s is after %s", from, to)
	case to > current:
		err = mail.Failf(mail.Invalid, "%s is in the future", to)
	case from < oldest:
		err = mail.Failf(mail.Invalid, "usage is retained for two years; specify %s or later", oldest)
	}
	return from, to, err
}

// resolveAccount returns the account to which a usage query is restricted, or "" for all accounts.
func (h *UsageHandler) resolveAccount(c endpoint.Caller, account string, plans directory.PlanHistory) (mail.Login, error) {
	if account == "" {
		return c.Account, nil
	}
	login, err := endpoint.ParseLogin(account)
	if err != nil {
		return "", err
	}
	if !c.CanSee(login) {
		return "", c.NotFoundError()
	}
	acct, err := h.Node.Directory().Account(login)
	if acct != nil || err != nil || slices.Contains(plans.Logins(), login) {
		return login, err
	}
	for range h.Node.Relay().Usage(login, "", &err) { // a removed account that still has usage records
		return login, nil
	}
	_, err = endpoint.RequireFound(acct, err, "account", login)
	return "", err
}

// billedAccounts yields the accounts to bill, in login order. A removed account is yielded as its login with a nil
// record.
func (h *UsageHandler) billedAccounts(onlyLogin mail.Login, plans directory.PlanHistory, errp *error) iter.Seq2[mail.Login, *directory.Account] {
	dir := h.Node.Directory()
	return func(yield func(mail.Login, *directory.Account) bool) {
		if onlyLogin != "" {
			a, err := dir.Account(onlyLogin)
			if *errp = err; err == nil {
				yield(onlyLogin, a)
			}
			return
		}
		changed := plans.Logins()
		for a := range endpoint.AccountsAfter(dir, "", errp) {
			for ; len(changed) > 0 && changed[0] <= a.Login; changed = changed[1:] {
				if changed[0] < a.Login && !yield(changed[0], nil) {
					return
				}
			}
			if !yield(a.Login, &a) {
				return
			}
		}
		for _, login := range changed {
			if !yield(login, nil) {
				return
			}
		}
	}
}

// biller computes the bills for a range of months.
type biller struct {
	relay    relay.Reader
	plans    directory.PlanHistory
	prices   relay.Prices
	from, to relay.Month

	mirrors        catalog.Reader
	mirrorDayPrice relay.Money

	hideFormer bool // omit the months before an account was created, which are those of a former account
}

// bill emits an account's usage for each month in which it had traffic or charges.
func (b *biller) bill(login mail.Login, acct *directory.Account, emit func(any) error) error {
	onlyMonth := b.from
	if b.from != b.to {
		onlyMonth = ""
	}
	var records []relay.UsageRecord
	var err error
	for record := range b.relay.Usage(login, onlyMonth, &err) {
		if b.from <= record.Month && record.Month <= b.to {
			records = append(records, record)
		}
	}
	mirrorUsage := slices.Collect(b.mirrors.Usage(login, &err))
	for m := b.from; m <= b.to && err == nil; m = m.Add(1) {
		n := 0
		for n < len(records) && records[n].Month == m {
			n++
		}
		if u := b.monthUsage(login, acct, m, records[:n], mirrorUsage); u != nil {
			err = emit(u)
		}
		records = records[n:]
	}
	return err
}

// monthUsage returns an account's bill for one month, or nil if it had no traffic and no charges.
func (b *biller) monthUsage(login mail.Login, acct *directory.Account, m relay.Month, records []relay.UsageRecord, mirrorUsage []catalog.Usage) *wire.Usage {
	if b.hideFormer && acct.CreatedAfter(m.Add(1).Start()-1) {
		return nil
	}
	plan := b.plans.PlanDuring(m.Start(), m.Add(1).Start(), login, acct)
	if plan == "" && len(records) == 0 {
		return nil
	}
	u := wire.Usage{Account: login, Month: string(m), Plan: string(cmp.Or(plan, directory.PlanFree)), Currency: b.prices.Currency}
	for _, record := range records {
		d := wire.DomainUsage{
			Domain:      record.Domain,
			MessagesIn:  record.In.Messages,
			BytesIn:     record.In.Bytes,
			MessagesOut: record.Out.Messages,
			BytesOut:    record.Out.Bytes,
		}
		u.Domains = append(u.Domains, d)
		u.Add(d.Traffic)
	}
	u.PriceCents = int64(b.prices.ForPlan(plan).Total(u.BytesOut))
	if mirrors.AddUsage(&u, mirrorUsage, b.mirrorDayPrice); u.PriceCents == 0 && len(u.Domains) == 0 {
		return nil
	}
	return &u
}
