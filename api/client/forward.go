package client

import (
	"context"
	"net/http"

	"bsmtpd/api/wire"
)

// PutForward adds or replaces the forward for an address or @domain.
func (c *Client) PutForward(ctx context.Context, from string, f wire.PutForward) error {
	_, err := c.Forward(ctx, from, f)
	return err
}

// Forward is like PutForward, but also returns the server's warning about the destination addresses, or "" if there
// is none.
func (c *Client) Forward(ctx context.Context, from string, f wire.PutForward) (warning string, err error) {
	resp, err := c.send(ctx, http.MethodPut, "/forwards/"+esc(from), nil, f)
	if err != nil {
		return "", err
	}
	resp.Body.Close()
	return resp.Header.Get(wire.WarningHeader), nil
}
