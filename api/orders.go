package api

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Shop has what customers can order. Errors are *mail.Error.
type Shop interface {
	Offers() []wire.Offer
	// Order changes an account, notes the price in its trail, and tells the provider.
	Order(ctx context.Context, put directory.PutAccounts, offer, price string) error
}

func (s *Server) registerOrders(a huma.API) {
	const tag = "accounts"
	register(a, forAccount(ofLogin, call("GET", "/accounts/{login}/offers", tag, "list-offers", "List the paid upgrades available to a customer", ScopeRead)), s.listOffers)
	register(a, forAccount(ofLogin, call("POST", "/accounts/{login}/orders", tag, "order", "Order an upgrade; it takes effect immediately, and the price is recorded in the audit log", ScopeAdmin)), s.order)
	register(a, notForPartners(forAccount(ofLogin, call("PUT", "/accounts/{login}/contact", tag, "set-contact", "Set the contact address and language for notifications", ScopeAdmin))), s.setContact)
}

func (s *Server) offers(acct *directory.Account) []wire.Offer {
	out := []wire.Offer{}
	if s.deps.Shop == nil {
		return out
	}
	_, limits := s.deps.Node.Settings()
	for _, o := range s.deps.Shop.Offers() {
		o.Has = (o.Plan == "" || o.Plan == string(acct.Plan)) && (!o.Filter || acct.Filtered) && o.Quota <= limits.QuotaOf(acct)
		out = append(out, o)
	}
	return out
}

func (s *Server) listOffers(_ context.Context, in *LoginPath) (*body[[]wire.Offer], error) {
	acct, err := s.accountOf(in.Login)
	if err != nil {
		return nil, err
	}
	return &body[[]wire.Offer]{s.offers(acct)}, nil
}

func (s *Server) order(ctx context.Context, in *struct {
	LoginPath
	Body wire.PutOrder
}) (*struct{}, error) {
	acct, err := s.accountOf(in.Login)
	if err != nil {
		return nil, err
	}
	offers := s.offers(acct)
	i := slices.IndexFunc(offers, func(o wire.Offer) bool { return o.Name == in.Body.Name })
	if i < 0 {
		return nil, mail.Fail(mail.NotFound, fmt.Sprintf("%q is not offered", in.Body.Name))
	}
	o := offers[i]
	switch {
	case o.Has:
		return nil, nil // a button that was pressed twice: he pays once
	case in.Body.Price != o.Price && (o.PriceNL == "" || in.Body.Price != o.PriceNL):
		return nil, mail.Fail(mail.Conflict, fmt.Sprintf("the price of %s has changed to %s; the order was not placed", o.Name, o.Price))
	}
	version := acct.Version
	acct.Plan = cmp.Or(directory.Plan(o.Plan), acct.Plan)
	acct.Filtered = acct.Filtered || o.Filter
	if _, limits := s.deps.Node.Settings(); o.Quota > limits.QuotaOf(acct) {
		acct.Quota = o.Quota
	}
	checked, err := directory.CheckAccount(*acct)
	if err != nil {
		return nil, invalid(err)
	}
	return nil, s.deps.Shop.Order(ctx, directory.PutAccounts{By: callerOf(ctx).Name, Items: []directory.PutAccount{{Account: checked, IfVersion: version}}}, o.Name, in.Body.Price)
}

// setContact changes where links to log in go, too: it needs a new log-in, as a password does.
func (s *Server) setContact(ctx context.Context, in *struct {
	LoginPath
	Body wire.PutContact
}) (*body[wire.Put], error) {
	return untilWritten(func() (*body[wire.Put], error) {
		acct, err := s.accountOf(in.Login)
		if err != nil {
			return nil, err
		}
		was, c := acct.Contact, callerOf(ctx)
		set(&acct.Contact, in.Body.Contact)
		set(&acct.Locale, in.Body.Locale)
		checked, err := directory.CheckAccount(*acct)
		if err != nil {
			return nil, invalid(err)
		}
		if checked.Contact != was {
			if err := c.isRecent(); err != nil {
				return nil, err
			}
			if err := s.newContact(ctx, &checked); err != nil {
				return nil, err
			}
		}
		return s.writeAccount(ctx, checked, acct.Version, nil, directory.RouteUnstated)
	})
}
