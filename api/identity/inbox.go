package identity

import (
	"context"

	"bsmtpd/account/inbox"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// This file logs in and authorizes the holders of emergency inbox links.

// logInToInbox starts a session for the holder of the link with the given code.
func (h *SessionHandler) logInToInbox(ctx context.Context, code string) (*endpoint.Response[wire.LoggedIn], error) {
	from, now := addrString(endpoint.ClientAddr(ctx)), h.Node.Now()
	token, digest := h.newToken()
	link, err := h.Store.InboxLinks().LinkByDigest(inbox.DigestOf(code), now)
	if err == nil {
		_, err = h.AuthorizeInbox(link.Address, link.ID())
	}
	if err == nil {
		err = command.Do(ctx, h.Store, inbox.Use{Login: link.Login, ID: link.ID(), Session: digest, Lifetime: CustomerSessionLifetime, ClientAddr: from})
	}
	if err != nil {
		h.Log.Info("emergency inbox login failed", "from", from, "error", err)
		return nil, err
	}
	h.Log.Info("emergency inbox opened", "address", string(link.Address), "link", link.ID(), "from", from)
	until := min(now.Add(CustomerSessionLifetime), link.Expires)
	return endpoint.Respond(wire.LoggedIn{Token: token, Until: until.Std().UTC()}), nil
}

// AuthorizeInbox returns the link with an ID if the link opens the emergency inbox of address. Otherwise
// it returns inbox.ErrEnded, or the error for an account that is moving.
func (h *SessionHandler) AuthorizeInbox(address mail.Address, id string) (*inbox.Link, error) {
	dest, err := h.Node.Directory().Lookup(address)
	if err != nil {
		return nil, err
	}
	if dest.Move.IsFrozen() {
		return nil, dest.Move.Err("")
	}
	if dest.Account == nil {
		return nil, inbox.ErrEnded()
	}
	link, err := h.Store.InboxLinks().Link(dest.Account.Login, id, h.Node.Now())
	if err != nil {
		return nil, err
	}
	if link.Address != address || !inbox.IsEligible(link.Login, dest) || dest.Account.Inactive != "" {
		return nil, inbox.ErrEnded()
	}
	return link, nil
}
