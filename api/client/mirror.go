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

func mirrorPath(domain mail.Domain) string { return "/domains/" + esc(string(domain)) + "/mirror" }

// Mirrors gives those of an account, or of all.
func (c *Client) Mirrors(ctx context.Context, of mail.Login) iter.Seq2[wire.Mirror, error] {
	q := url.Values{}
	if of != "" {
		q.Set("account", string(of))
	}
	return rows[wire.Mirror](ctx, c, http.MethodGet, "/mirrors", q, nil)
}

// Mirror tells of a domain's, also if it is off.
func (c *Client) Mirror(ctx context.Context, domain mail.Domain) (wire.Mirror, error) {
	return call[wire.Mirror](ctx, c, http.MethodGet, mirrorPath(domain), nil, nil)
}

// SetMirror switches it on, or changes it.
func (c *Client) SetMirror(ctx context.Context, domain mail.Domain, set wire.SetMirror) (wire.Mirror, error) {
	return call[wire.Mirror](ctx, c, http.MethodPut, mirrorPath(domain), nil, set)
}

// RemoveMirror switches it off; with destroy also if it has copies.
func (c *Client) RemoveMirror(ctx context.Context, domain mail.Domain, destroy bool) (wire.Mirror, error) {
	return call[wire.Mirror](ctx, c, http.MethodDelete, mirrorPath(domain), url.Values{"destroy": {strconv.FormatBool(destroy)}}, nil)
}

// SendMirror begins to queue the mail of a period again. Mirror tells how far that is.
func (c *Client) SendMirror(ctx context.Context, domain mail.Domain, ask wire.SendMirror) (wire.MirrorCount, error) {
	return call[wire.MirrorCount](ctx, c, http.MethodPost, mirrorPath(domain)+"/send", nil, ask)
}
