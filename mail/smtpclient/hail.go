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

// Hail connects to a target as a push would, reads the first line of the banner, as it was
// sent, and leaves. An error's words do not name the server, for the caller does.
func (c *Client) Hail(ctx context.Context, t Target) (remote netip.AddrPort, banner string, err error) {
	if c, err = c.fenced(ctx, t); err != nil {
		return remote, "", err
	}
	conn, ref := c.visit(ctx, t, func(h server, dest netip.AddrPort) (*Conn, *Refusal) {
		remote = dest
		conn, ref := c.dial(ctx, h.name, dest)
		if ref != nil {
			if cause := errors.Unwrap(ref.Err); cause != nil {
				ref.Err = cause
			}
			return nil, ref
		}
		defer context.AfterFunc(ctx, conn.Cut)()
		a, err := conn.readBanner()
		if err != nil {
			conn.Close()
			if ctx.Err() != nil {
				err = host.Plain(ctx.Err())
			}
			return nil, conn.refuse(mail.Reply{}, fmt.Errorf("connected, but received no banner: %w", err))
		}
		banner = strings.TrimSpace(fmt.Sprint(a.Code, " ", Printable(a.lines[0], MaxWordsBytes)))
		return conn, nil
	})
	if ref != nil {
		return remote, "", ref.Err
	}
	conn.W.WriteString("QUIT\r\n")
	conn.W.Flush()
	conn.Close()
	return remote, banner, nil
}
