package accounts

import (
	"cmp"
	"context"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// OrderService lists the paid upgrades for customers and places their orders. Errors are *mail.Error.
type OrderService interface {
	Offers() []wire.Offer
	// Order updates an account, records the price in its audit log, and notifies the provider.
	Order(ctx context.Context, put directory.PutAccounts, offer, price string) error
}

// RegisterOrders adds the order endpoints to the API.
func (h *Handler) RegisterOrders(a huma.API) {
	byLogin := endpoint.NewGroup(a, "accounts").ForAccount(endpoint.ByLogin)
	byLogin.WithReadScope().Handle("GET", "/accounts/{login}/offers", "list-offers", "List the paid upgrades available to a customer", h.listOffers)
	byLogin.Handle("POST", "/accounts/{login}/orders", "order",
		"Order an upgrade; it takes effect immediately, and the price is recorded in the audit log", h.placeOrder)
	byLogin.NotForPartners().Handle("PUT", "/accounts/{login}/contact", "set-contact",
		"Set the contact address and language for notifications", h.setContact)
}

func (h *Handler) offersFor(acct *directory.Account) []wire.Offer {
	out := []wire.Offer{}
	if h.Orders == nil {
		return out
	}
	_, limits := h.Node.Settings()
	for _, o := range h.Orders.Offers() {
		o.Has = (o.Plan == "" || o.Plan == string(acct.Plan)) && (!o.Filter || acct.Filtered) && o.Quota <= limits.QuotaOf(acct)
		out = append(out, o)
	}
	return out
}

func (h *Handler) listOffers(_ context.Context, in *endpoint.LoginPath) (*endpoint.Response[[]wire.Offer], error) {
	acct, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	return endpoint.Respond(h.offersFor(acct)), nil
}

func (h *Handler) placeOrder(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.PutOrder
}) (*struct{}, error) {
	acct, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	offers := h.offersFor(acct)
	i := slices.IndexFunc(offers, func(o wire.Offer) bool { return o.Name == in.Body.Name })
	if i < 0 {
		return nil, mail.Failf(mail.NotFound, "%q is not offered", in.Body.Name)
	}
	o := offers[i]
	switch {
	case o.Has:
		return nil, nil // a repeated order is not charged again
	case in.Body.Price != o.Price && (o.PriceNL == "" || in.Body.Price != o.PriceNL):
		return nil, mail.Failf(mail.Conflict, "the price of %s has changed to %s; the order was not placed", o.Name, o.Price)
	}
	version := acct.Version
	_, limits := h.Node.Settings()
	quota := max(o.Quota, limits.QuotaOf(acct)) // the filter's default may be lower, but an upgrade takes no storage away
	acct.Plan = cmp.Or(directory.Plan(o.Plan), acct.Plan)
	acct.Filtered = acct.Filtered || o.Filter
	if quota > limits.QuotaOf(acct) {
		acct.Quota = quota
	}
	checked, err := directory.CheckAccount(*acct)
	if err != nil {
		return nil, endpoint.Invalid(err)
	}
	return nil, h.Orders.Order(ctx, directory.PutAccounts{By: endpoint.CallerOf(ctx).Name, Items: []directory.PutAccount{{Account: checked, IfVersion: version}}}, o.Name, in.Body.Price)
}

// setContact sets an account's contact address and language. Login links go to that address, so a customer needs a
// recent login to change it, as for a password.
func (h *Handler) setContact(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.PutContact
}) (*endpoint.Response[wire.Put], error) {
	return retryOnConflict(func() (*endpoint.Response[wire.Put], error) {
		acct, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
		if err != nil {
			return nil, err
		}
		oldContact, c := acct.Contact, endpoint.CallerOf(ctx)
		setIfGiven(&acct.Contact, in.Body.Contact)
		setIfGiven(&acct.Locale, in.Body.Locale)
		checked, err := directory.CheckAccount(*acct)
		if err != nil {
			return nil, endpoint.Invalid(err)
		}
		if checked.Contact != oldContact {
			if err := c.CheckRecentCustomerLogin(); err != nil {
				return nil, err
			}
			if err := h.checkNewContact(ctx, &checked); err != nil {
				return nil, err
			}
		}
		return h.writeAccount(ctx, checked, acct.Version, nil, directory.RouteUnstated)
	})
}
