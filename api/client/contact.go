package client

import (
	"context"
	"net/http"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// SetContact sets the contact address and language for an account's notifications.
func (c *Client) SetContact(ctx context.Context, login mail.Login, p wire.PutContact) error {
	_, err := c.call[wire.Put](ctx, http.MethodPut, "/accounts/"+esc(login)+"/contact", nil, p)
	return err
}
