package client

import (
	"context"
	"iter"
	"net/http"

	"bsmtpd/api/wire"
)

// DKIM gives the keys that sign a domain's mail, and what is in DNS.
func (c *Client) DKIM(ctx context.Context, domain string) (wire.DKIM, error) {
	return call[wire.DKIM](ctx, c, http.MethodGet, dkimPath(domain), nil, nil)
}

// AddDKIM makes a new key.
func (c *Client) AddDKIM(ctx context.Context, domain string, a wire.AddDKIM) (wire.DKIM, error) {
	return call[wire.DKIM](ctx, c, http.MethodPost, dkimPath(domain), nil, a)
}

// SignDKIM lets a key sign.
func (c *Client) SignDKIM(ctx context.Context, domain, selector string, force bool) error {
	_, err := call[wire.Empty](ctx, c, http.MethodPost, dkimPath(domain)+"/"+esc(selector)+"/sign", nil, wire.SignDKIM{Force: force})
	return err
}

// RemoveDKIM removes a key; selector "all": every one.
func (c *Client) RemoveDKIM(ctx context.Context, domain, selector string) error {
	_, err := call[wire.Empty](ctx, c, http.MethodDelete, dkimPath(domain)+"/"+esc(selector), nil, nil)
	return err
}

func dkimPath(domain string) string { return "/domains/" + esc(domain) + "/dkim" }

// SPF says what a domain's live record is worth, and which one it should have.
func (c *Client) SPF(ctx context.Context, domain string) (wire.SPF, error) {
	return call[wire.SPF](ctx, c, http.MethodGet, "/domains/"+esc(domain)+"/spf", nil, nil)
}

// DKIMDomains lists the keys of all domains that have any. It does not look up their DNS records.
func (c *Client) DKIMDomains(ctx context.Context) iter.Seq2[wire.DKIM, error] {
	return rows[wire.DKIM](ctx, c, http.MethodGet, "/dkim", nil, nil)
}
