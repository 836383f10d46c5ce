package client

import (
	"context"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// RelaySenders tells who sends the most since then, or with no time within the last hour.
func (c *Client) RelaySenders(ctx context.Context, since time.Time, limit int) (wire.RelaySenders, error) {
	q := url.Values{}
	if !since.IsZero() {
		q.Set("since", since.Format(time.RFC3339Nano))
	}
	if limit > 0 {
		q.Set("limit", strconv.Itoa(limit))
	}
	return call[wire.RelaySenders](ctx, c, http.MethodGet, "/relay/senders", q, nil)
}

// Usage gives what accounts did by month, and what that costs, in order of login.
func (c *Client) Usage(ctx context.Context, f wire.UsageFilter) iter.Seq2[wire.Usage, error] {
	q := url.Values{}
	add(q, "from", f.From)
	add(q, "to", f.To)
	add(q, "account", f.Account)
	return rows[wire.Usage](ctx, c, http.MethodGet, "/usage", q, nil)
}

// ExplainRelay answers why an account's mail is not leaving. of is the account, an address or
// server of it, or the ID of a message.
func (c *Client) ExplainRelay(ctx context.Context, subject string) (wire.RelayExplain, error) {
	return c.ExplainRelayTo(ctx, subject, "")
}

func relayServersPath(login mail.Login) string {
	return "/accounts/" + esc(string(login)) + "/relay-servers"
}
