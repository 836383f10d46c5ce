package client

import (
	"context"
	"net/http"

	"bsmtpd/api/wire"
)

// PutForward sends mail for an address, or for @domain, on to other places.
func (c *Client) PutForward(ctx context.Context, from string, f wire.PutForward) error {
	_, err := c.Forward(ctx, from, f)
	return err
}

// Forward is PutForward, and says what may be wrong with these places; "": nothing.
func (c *Client) Forward(ctx context.Context, from string, f wire.PutForward) (warning string, err error) {
	resp, err := c.send(ctx, http.MethodPut, "/forwards/"+esc(from), nil, f)
	if err != nil {
		return "", err
	}
	resp.Body.Close()
	return resp.Header.Get(wire.WarningHeader), nil
}
