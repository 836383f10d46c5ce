package client

import (
	"context"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// EventQuery says which events are wanted.
type EventQuery struct {
	After string
	Types []string
	Limit int
	Last  int           // without After: begin so many before the end
	Wait  time.Duration // for the first, if there is none yet
}

// Events reads on in an account's feed.
func (c *Client) Events(ctx context.Context, login mail.Login, e EventQuery) (wire.Events, error) {
	q := url.Values{}
	for name, value := range map[string]string{"after": e.After, "types": strings.Join(e.Types, ","),
		"limit": strconv.Itoa(e.Limit), "last": strconv.Itoa(e.Last), "wait": strconv.Itoa(int(e.Wait / time.Second))} {
		if value != "" && (value != "0" || name == "after") {
			q.Set(name, value)
		}
	}
	return call[wire.Events](ctx, c, http.MethodGet, "/accounts/"+esc(string(login))+"/events", q, nil)
}

func feedPath(login mail.Login) string {
	if login == "" {
		return "/feeds"
	}
	return "/accounts/" + esc(string(login)) + "/feed"
}

// Feed tells whether events are written for an account; without one, for all.
func (c *Client) Feed(ctx context.Context, login mail.Login) (wire.Feed, error) {
	return call[wire.Feed](ctx, c, http.MethodGet, feedPath(login), nil, nil)
}

// SetFeed switches that.
func (c *Client) SetFeed(ctx context.Context, login mail.Login, on bool) (wire.Feed, error) {
	return call[wire.Feed](ctx, c, http.MethodPut, feedPath(login), nil, wire.SetFeed{On: on})
}

// PauseFeeds has no events written and no webhooks called, or ends that.
func (c *Client) PauseFeeds(ctx context.Context, paused bool) (wire.Feed, error) {
	return call[wire.Feed](ctx, c, http.MethodPut, "/feeds/pause", nil, wire.PauseFeeds{Paused: paused})
}

// Webhooks gives those of an account, or of all.
func (c *Client) Webhooks(ctx context.Context, of mail.Login) iter.Seq2[wire.Webhook, error] {
	q := url.Values{}
	if of != "" {
		q.Set("account", string(of))
	}
	return rows[wire.Webhook](ctx, c, http.MethodGet, "/webhooks", q, nil)
}

func webhookPath(login mail.Login, number int64) string {
	return "/accounts/" + esc(string(login)) + "/webhooks/" + strconv.FormatInt(number, 10)
}

// AddWebhook makes one. The answer has its secret.
func (c *Client) AddWebhook(ctx context.Context, login mail.Login, add wire.AddWebhook) (wire.Webhook, error) {
	return call[wire.Webhook](ctx, c, http.MethodPost, "/accounts/"+esc(string(login))+"/webhooks", nil, add)
}

// Webhook tells of one, with its latest calls.
func (c *Client) Webhook(ctx context.Context, login mail.Login, number int64) (wire.Webhook, error) {
	return call[wire.Webhook](ctx, c, http.MethodGet, webhookPath(login, number), nil, nil)
}

// TryWebhook has one called now, with an event that is kept or, without one, a test.
func (c *Client) TryWebhook(ctx context.Context, login mail.Login, number int64, event string) (wire.WebhookCall, error) {
	return call[wire.WebhookCall](ctx, c, http.MethodPost, webhookPath(login, number)+"/calls", nil, wire.TryWebhook{Event: event})
}

// RotateWebhook gives one a new secret, which the answer has.
func (c *Client) RotateWebhook(ctx context.Context, login mail.Login, number int64, overlap string) (wire.Webhook, error) {
	return call[wire.Webhook](ctx, c, http.MethodPost, webhookPath(login, number)+"/rotate", nil, wire.RotateWebhook{Overlap: overlap})
}

// ResumeWebhook has one called again.
func (c *Client) ResumeWebhook(ctx context.Context, login mail.Login, number int64, how wire.ResumeWebhook) (wire.Webhook, error) {
	return call[wire.Webhook](ctx, c, http.MethodPost, webhookPath(login, number)+"/resume", nil, how)
}

// RemoveWebhook takes one away.
func (c *Client) RemoveWebhook(ctx context.Context, login mail.Login, number int64) error {
	_, err := call[struct{}](ctx, c, http.MethodDelete, webhookPath(login, number), nil, nil)
	return err
}
