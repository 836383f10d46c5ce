package node

import (
	"context"
	"net/netip"

	"bsmtpd/account/auth"
	"bsmtpd/account/relay"
	"bsmtpd/server/smtpd"
)

// desk is where customers sign in, as SMTP wants to see it.
type desk struct {
	*auth.Authenticator
	turnedAway func(relay.Client, netip.Addr, error)
}

var _ smtpd.Authenticator = desk{}

// Begin implements smtpd.Authenticator.
func (d desk) Begin(ctx context.Context, mechanism string, client netip.Addr) (smtpd.SASLExchange, error) {
	x, err := d.Authenticator.Begin(ctx, mechanism, client)
	if err != nil {
		return nil, err
	}
	return exchange{x, d.turnedAway, client}, nil
}

// exchange tells of whom the desk turns away.
type exchange struct {
	auth.Exchange
	turnedAway func(relay.Client, netip.Addr, error)
	from       netip.Addr
}

// Next implements smtpd.SASLExchange.
func (x exchange) Next(response []byte) (challenge []byte, done bool, err error) {
	if challenge, done, err = x.Exchange.Next(response); err != nil {
		x.turnedAway(x.Client(), x.from, err)
	}
	return challenge, done, err
}
