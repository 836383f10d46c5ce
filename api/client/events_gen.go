// Code generated from methods.txt by "go test ./api -run TestGeneratedClient -update". DO NOT EDIT.

package client

import (
	"context"
	"fmt"
	"iter"
	"net/http"
	"net/url"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// PauseFeeds calls PUT /feeds/pause to pause all events and webhooks, or resume them.
func (c *Client) PauseFeeds(ctx context.Context, paused bool) (wire.Feed, error) {
	return c.call[wire.Feed](ctx, http.MethodPut, "/feeds/pause", nil, wire.PauseFeeds{Paused: paused})
}

// Webhooks calls GET /webhooks to list webhooks. If of is not empty, it selects one account.
func (c *Client) Webhooks(ctx context.Context, of mail.Login) iter.Seq2[wire.Webhook, error] {
	q := url.Values{}
	add(q, "account", of)
	return c.list[wire.Webhook](ctx, "/webhooks", q)
}

// AddWebhook calls POST /accounts/{login}/webhooks to add a webhook for an account's future events; the secret is
// returned only once.
func (c *Client) AddWebhook(ctx context.Context, login mail.Login, add wire.AddWebhook) (wire.Webhook, error) {
	return c.post[wire.Webhook](ctx, "/accounts/"+esc(login)+"/webhooks", nil, add)
}

// Webhook calls GET /accounts/{login}/webhooks/{webhook} to get a webhook and its recent deliveries.
func (c *Client) Webhook(ctx context.Context, login mail.Login, number int64) (wire.Webhook, error) {
	return c.get[wire.Webhook](ctx, "/accounts/"+esc(login)+"/webhooks/"+esc(fmt.Sprint(number)), nil)
}

// TestWebhook calls POST /accounts/{login}/webhooks/{webhook}/calls to send a test event to a webhook, or redeliver an
// event. An empty event sends the test event.
func (c *Client) TestWebhook(ctx context.Context, login mail.Login, number int64, event string) (wire.WebhookDelivery, error) {
	return c.post[wire.WebhookDelivery](ctx, "/accounts/"+esc(login)+"/webhooks/"+esc(fmt.Sprint(number))+"/calls", nil, wire.TestWebhook{Event: event})
}

// RotateWebhook calls POST /accounts/{login}/webhooks/{webhook}/rotate to rotate a webhook's secret; the new secret is
// returned only once.
func (c *Client) RotateWebhook(ctx context.Context, login mail.Login, number int64, overlap string) (wire.Webhook, error) {
	return c.post[wire.Webhook](ctx, "/accounts/"+esc(login)+"/webhooks/"+esc(fmt.Sprint(number))+"/rotate", nil, wire.RotateWebhook{Overlap: overlap})
}

// ResumeWebhook calls POST /accounts/{login}/webhooks/{webhook}/resume to resume a webhook from where it stopped.
func (c *Client) ResumeWebhook(ctx context.Context, login mail.Login, number int64, how wire.ResumeWebhook) (wire.Webhook, error) {
	return c.post[wire.Webhook](ctx, "/accounts/"+esc(login)+"/webhooks/"+esc(fmt.Sprint(number))+"/resume", nil, how)
}

// RemoveWebhook calls DELETE /accounts/{login}/webhooks/{webhook} to remove a webhook.
func (c *Client) RemoveWebhook(ctx context.Context, login mail.Login, number int64) error {
	return c.exec(ctx, http.MethodDelete, "/accounts/"+esc(login)+"/webhooks/"+esc(fmt.Sprint(number)), nil, nil)
}
