package client

import (
	"context"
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
