package client

import (
	"context"
	"iter"
	"net/url"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// RelaySenders returns the customers and servers that have sent the most mail since the given time, or in the last
// hour if since is zero.
func (c *Client) RelaySenders(ctx context.Context, since time.Time, limit int) (wire.RelaySenders, error) {
	q := url.Values{}
	if !since.IsZero() {
		q.Set("since", since.Format(time.RFC3339Nano))
	}
	if limit > 0 {
		set(q, "limit", limit)
	}
	return c.get[wire.RelaySenders](ctx, "/relay/senders", q)
}

// Usage lists the monthly traffic and charges of accounts, sorted by login.
func (c *Client) Usage(ctx context.Context, f wire.UsageFilter) iter.Seq2[wire.Usage, error] {
	q := url.Values{}
	add(q, "from", f.From)
	add(q, "to", f.To)
	add(q, "account", f.Account)
	return c.list[wire.Usage](ctx, "/usage", q)
}

// ExplainRelay diagnoses why an account's outbound mail is not being sent. subject is the account, one of its
// domains, addresses or servers, or the ID of a queued message.
func (c *Client) ExplainRelay(ctx context.Context, subject string) (wire.RelayExplain, error) {
	return c.ExplainRelayTo(ctx, subject, "")
}

func relayServersPath(login mail.Login) string {
	return "/accounts/" + esc(login) + "/relay-servers"
}
