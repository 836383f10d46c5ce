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

// EventQuery selects events from an account's event feed.
type EventQuery struct {
	After string
	Types []string
	Limit int
	Last  int           // if After is empty, start this many events before the end
	Wait  time.Duration // how long to wait if there is no event yet (long polling)
}

// Events returns the next page of an account's event feed.
func (c *Client) Events(ctx context.Context, login mail.Login, e EventQuery) (wire.Events, error) {
	q := url.Values{}
	for name, value := range map[string]string{"after": e.After, "types": strings.Join(e.Types, ","),
		"limit": strconv.Itoa(e.Limit), "last": strconv.Itoa(e.Last), "wait": strconv.Itoa(int(e.Wait / time.Second))} {
		if value != "" && (value != "0" || name == "after") {
			q.Set(name, value)
		}
	}
	return c.get[wire.Events](ctx, "/accounts/"+esc(login)+"/events", q)
}

func feedPath(login mail.Login) string {
	if login == "" {
		return "/feeds"
	}
	return "/accounts/" + esc(login) + "/feed"
}

// Feed returns the status of an account's event feed, or the global setting if login is empty.
func (c *Client) Feed(ctx context.Context, login mail.Login) (wire.Feed, error) {
	return c.get[wire.Feed](ctx, feedPath(login), nil)
}

// SetFeed enables or disables an account's event feed, or changes the global setting if login is empty.
func (c *Client) SetFeed(ctx context.Context, login mail.Login, on bool) (wire.Feed, error) {
	return c.call[wire.Feed](ctx, http.MethodPut, feedPath(login), nil, wire.SetFeed{On: on})
}
