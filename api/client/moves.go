package client

import (
	"context"
	"io"
	"net/http"
	"net/url"
)

// ExchangeMove sends one request of the protocol by which a cluster moves an account to this client's cluster. It
// returns the reply, which the caller must close.
func (c *Client) ExchangeMove(ctx context.Context, step string, request io.Reader) (io.ReadCloser, error) {
	resp, err := c.send(ctx, http.MethodPost, "/incoming-moves/"+url.PathEscape(step), nil, request)
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}

// WithToken returns a client that shares this client's connections, but authenticates with another token. Unlike
// SecureURL, it does not check that the connection is encrypted.
func (c *Client) WithToken(token string) *Client {
	out := *c
	out.token = token
	return &out
}
