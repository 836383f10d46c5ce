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
	path := "/accounts/" + esc(string(login)) + "/password"
	if server != "" {
		path = relayServersPath(login) + "/" + esc(server) + "/password"
	}
	return call[wire.NewPassword](ctx, c, http.MethodPut, path, nil, p)
}

// ImportPasswords imports a password file from another system. name identifies the file in error messages.
func (c *Client) ImportPasswords(ctx context.Context, file io.Reader, name string, dryRun bool, onProgress func(wire.Progress)) (wire.Progress, error) {
	return callWithProgress(ctx, c, "/import/passwords", url.Values{"name": {name}, "dry_run": {strconv.FormatBool(dryRun)}}, file, onProgress)
}
