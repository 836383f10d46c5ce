package client

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"strconv"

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

// RemoveForwardOfKind is like RemoveForward, but selects the forward by its wire.Forward.Kind unless kind is empty.
func (c *Client) RemoveForwardOfKind(ctx context.Context, from, kind string) error {
	query := url.Values{}
	add(query, "kind", kind)
	return c.exec(ctx, http.MethodDelete, "/forwards/"+esc(from), query, nil)
}

// ImportForwards adds or replaces forwards from a CSV file with the columns from, to, keep and kind, or from
// PostfixAdmin's alias table. name identifies the file in error messages. If dryRun is true, it reports the changes
// without applying them.
func (c *Client) ImportForwards(ctx context.Context, file io.Reader, name string, dryRun bool, onProgress func(wire.Progress)) (wire.Progress, error) {
	return c.callWithProgress(ctx, "/import/forwards", url.Values{"name": {name}, "dry_run": {strconv.FormatBool(dryRun)}}, file, onProgress)
}
