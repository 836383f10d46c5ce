package client

import (
	"context"
	"iter"
	"net/http"
	"net/url"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// DomainRemoval previews what a domain would leave behind if it were removed, or moved to another account, now.
func (c *Client) DomainRemoval(ctx context.Context, name mail.Domain) (wire.RemovedDomain, error) {
	return call[wire.RemovedDomain](ctx, c, http.MethodGet, "/domains/"+esc(string(name))+"/removal", nil, nil)
}

// RemovedDomains lists the domains whose data is still kept, for one account or for all if login is empty.
func (c *Client) RemovedDomains(ctx context.Context, login mail.Login) iter.Seq2[wire.RemovedDomain, error] {
	q := url.Values{}
	add(q, "account", string(login))
	return rows[wire.RemovedDomain](ctx, c, http.MethodGet, "/removed-domains", q, nil)
}

// PurgeDomain destroys the data that is kept of a removed domain for an account.
func (c *Client) PurgeDomain(ctx context.Context, login mail.Login, name mail.Domain) error {
	_, err := call[wire.Empty](ctx, c, http.MethodDelete, "/removed-domains/"+esc(string(login))+"/"+esc(string(name)), nil, nil)
	return err
}
