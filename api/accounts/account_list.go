package accounts

import (
	"context"
	"iter"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/mail"
)

func (h *Handler) listAccounts(ctx context.Context, in *endpoint.Page) (*huma.StreamResponse, error) {
	seq := func(errp *error) iter.Seq[directory.Account] {
		return h.VisibleAccounts(endpoint.CallerOf(ctx), mail.Login(in.After), errp)
	}
	return endpoint.List(h.Streams, seq, in.Limit, func(a directory.Account) any { return h.Settings.accountToWire(&a) }), nil
}

// VisibleAccounts yields the accounts that the caller may see, starting after the given login.
func (h *Handler) VisibleAccounts(c endpoint.Caller, after mail.Login, errp *error) iter.Seq[directory.Account] {
	return func(yield func(directory.Account) bool) {
		for a := range h.accountsOf(c, after, errp) {
			a.Inactive = c.VisibleInactive(a.Inactive)
			if !yield(a) {
				return
			}
		}
	}
}

func (h *Handler) accountsOf(c endpoint.Caller, after mail.Login, errp *error) iter.Seq[directory.Account] {
	dir := h.Node.Directory()
	if c.Partner != "" && c.Account == "" {
		return endpoint.PartnerAccounts(h.UserStore.Users(), h.Node.Directory(), c.Partner, after, errp)
	}
	if c.Account == "" {
		return endpoint.AccountsAfter(dir, after, errp)
	}
	var own []directory.Account
	a, err := dir.Account(c.Account)
	if *errp = err; a != nil && a.Login > after {
		own = append(own, *a)
	}
	return slices.Values(own)
}
