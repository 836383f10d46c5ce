package client

import (
	"context"
	"iter"
	"net/http"
	"net/url"
	"strconv"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// DNSStatus tells how the watch over customers' DNS is.
func (c *Client) DNSStatus(ctx context.Context) (wire.DNSStatus, error) {
	return call[wire.DNSStatus](ctx, c, http.MethodGet, "/dns", nil, nil)
}

// DNSDomains gives the domains that are not known to be right: of an account and in a state, or all. A page
// begins after LOGIN/DOMAIN.
func (c *Client) DNSDomains(ctx context.Context, login mail.Login, state string, p Page) iter.Seq2[wire.DNSDomain, error] {
	q := p.query()
	add(q, "account", string(login))
	add(q, "state", state)
	return rows[wire.DNSDomain](ctx, c, http.MethodGet, "/dns/domains", q, nil)
}

// DNSDomain gives what the watch knows of a domain, and with live what DNS says now.
func (c *Client) DNSDomain(ctx context.Context, name mail.Domain, live bool) (wire.DNSDomain, error) {
	return call[wire.DNSDomain](ctx, c, http.MethodGet, "/domains/"+esc(string(name))+"/dns", url.Values{"dns": {strconv.FormatBool(live)}}, nil)
}

// DecideDNS sends or skips the letters that wait, or begins a round.
func (c *Client) DecideDNS(ctx context.Context, d wire.DNSDeed) error {
	_, err := call[wire.Empty](ctx, c, http.MethodPost, "/dns/actions", nil, d)
	return err
}
