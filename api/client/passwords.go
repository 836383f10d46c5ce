package client

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"strconv"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// SetPassword sets an account's password or, if server is not empty, the password of that sending account.
func (c *Client) SetPassword(ctx context.Context, login mail.Login, server string, p wire.SetPassword) (wire.NewPassword, error) {
	path := "/accounts/" + esc(login) + "/password"
	if server != "" {
		path = relayServersPath(login) + "/" + esc(server) + "/password"
	}
	return c.call[wire.NewPassword](ctx, http.MethodPut, path, nil, p)
}

// ImportPasswords imports a password file from another system. name identifies the file in error messages.
func (c *Client) ImportPasswords(ctx context.Context, file io.Reader, name string, dryRun bool, onProgress func(wire.Progress)) (wire.Progress, error) {
	return c.callWithProgress(ctx, "/import/passwords", url.Values{"name": {name}, "dry_run": {strconv.FormatBool(dryRun)}}, file, onProgress)
}
