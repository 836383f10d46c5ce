// Package inboxlinks serves the API that creates, lists and revokes the links of emergency inboxes. Package identity logs
// their holders in, and package webmail shows them their mail.
package inboxlinks

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/inbox"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/identity"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/spool"
)

// Node is the part of the replicated state machine that this package uses. Errors are *mail.Error.
type Node interface {
	Directory() directory.Reader
	Credentials() credentials.Reader
	Spool() spool.Reader
	Now() mail.Time
}

// Handler serves the links of emergency inboxes.
type Handler struct {
	Node      Node
	Store     identity.UserStore
	Secrets   identity.PasswordHasher
	PortalURL func() string
}

// Register adds the handler's endpoints to the API.
func (h *Handler) Register(a huma.API) {
	links := endpoint.NewGroup(a, "webmail").Under("/accounts/{login}/inbox-links").ForAccount(endpoint.ByLogin).NotForPartners()
	links.RequireRecentLogin().Handle("POST", "", "create-inbox-links",
		"Create emergency inbox links, whose holders can read and answer the waiting mail of one address", h.create)
	links.Handle("GET", "", "list-inbox-links", "List an account's emergency inbox links, without their secrets", h.list)
	links.Handle("POST", "/revoke", "revoke-inbox-links", "Revoke emergency inbox links, and end their sessions", h.revoke)
}

func (h *Handler) list(ctx context.Context, in *endpoint.LoginPath) (*endpoint.Response[wire.InboxLinkList], error) {
	account, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	out := wire.InboxLinkList{Links: []wire.InboxLink{}}
	for link := range h.Store.InboxLinks().Links(account.Login, h.Node.Now(), &err) {
		out.Links = append(out.Links, toWire(&link, endpoint.CallerOf(ctx)))
	}
	slices.SortStableFunc(out.Links, func(a, b wire.InboxLink) int {
		return cmp.Or(cmp.Compare(a.Address, b.Address), a.Created.Compare(b.Created))
	})
	return endpoint.Respond(out), endpoint.IgnoreCorrupt(err)
}

// toWire describes a link. Customers do not see the names of the provider's staff.
func toWire(link *inbox.Link, caller endpoint.Caller) wire.InboxLink {
	out := wire.InboxLink{
		ID: link.ID(), Address: link.Address, Created: link.Created.Std(), Expires: link.Expires.Std(),
		ByOwner: isOwner(link.By, link.Login), LastUsed: link.LastUsed.Std(), Uses: link.Uses,
	}
	if out.ByOwner || caller.Account == "" {
		out.By = link.By
	}
	return out
}

// isOwner reports whether the caller with a name is the account's owner in a login session.
func isOwner(callerName string, login mail.Login) bool {
	return users.Principal(callerName) == users.AccountPrincipal(login)
}

func (h *Handler) revoke(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.InboxLinkSelection
}) (*endpoint.Response[wire.InboxLinksRevoked], error) {
	account, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	c := inbox.Revoke{Login: account.Login, ID: strings.ToLower(strings.TrimSpace(in.Body.ID)), By: endpoint.CallerOf(ctx).Name}
	if in.Body.Address != "" {
		if c.Address, err = parseAddress(in.Body.Address); err != nil {
			return nil, err
		}
	}
	given := slices.DeleteFunc([]bool{c.ID != "", c.Address != "", in.Body.All}, func(isSet bool) bool { return !isSet })
	if len(given) != 1 {
		return nil, mail.Fail(mail.Invalid, "specify exactly one of id, address and all")
	}
	n, err := command.Propose(ctx, h.Store, c)
	if err != nil {
		return nil, err
	}
	if n == 0 && !in.Body.All {
		return nil, mail.Failf(mail.NotFound, "account %s has no emergency inbox link %.300q", account.Login, c.ID+string(c.Address))
	}
	return endpoint.Respond(wire.InboxLinksRevoked{Revoked: n}), nil
}

// parseAddress parses an address as users type or paste it, and normalizes it.
func parseAddress(text string) (mail.Address, error) {
	a, err := mail.ParseAddress(idn.AddressToASCII(endpoint.ExtractAddress(text)))
	if err != nil || a.Domain() == "" {
		return "", mail.InvalidField("address", "%.300q is not an email address", text)
	}
	return relay.NormalizeAddress(a), nil
}
