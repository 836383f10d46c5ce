package client

import (
	"context"
	"net/http"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// SetContact sets the contact address and language for an account's notifications.
func (c *Client) SetContact(ctx context.Context, login mail.Login, p wire.PutContact) error {
	_, err := call[wire.Put](ctx, c, http.MethodPut, "/accounts/"+esc(string(login))+"/contact", nil, p)
	return err
}
