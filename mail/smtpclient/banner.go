package smtpclient

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// FetchBanner connects to a target as a push would, returns the first line of its banner, and quits. The error text
// omits the server's name, which the caller adds.
func (c *Client) FetchBanner(ctx context.Context, t Target) (remote netip.AddrPort, banner string, err error) {
	if c, err = c.withRouteGuard(ctx, t); err != nil {
		return remote, "", err
	}
	conn, cerr := c.tryHosts(ctx, t, func(h server, dest netip.AddrPort) (*Conn, *ConnectError) {
		remote = dest
		conn, cerr := c.dial(ctx, h.name, dest)
		if cerr != nil {
			if cause := errors.Unwrap(cerr.Err); cause != nil {
				cerr.Err = cause
			}
			return nil, cerr
		}
		defer context.AfterFunc(ctx, conn.Abort)()
		resp, err := conn.readBanner()
		if err != nil {
			conn.Close()
			if ctx.Err() != nil {
				err = host.SimplifyError(ctx.Err())
			}
			return nil, conn.connectError(mail.Reply{}, fmt.Errorf("connected, but received no banner: %w", err))
		}
		banner = strings.TrimSpace(fmt.Sprint(resp.Code, " ", Printable(resp.lines[0], MaxReplyText)))
		return conn, nil
	})
	if cerr != nil {
		return remote, "", cerr.Err
	}
	conn.W.WriteString("QUIT\r\n")
	conn.W.Flush()
	conn.Close()
	return remote, banner, nil
}
