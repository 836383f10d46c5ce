package node

import (
	"context"
	"net/netip"

	"bsmtpd/account/auth"
	"bsmtpd/account/relay"
	"bsmtpd/server/smtpd"
)

// smtpAuth adapts auth.Authenticator to SMTP AUTH.
type smtpAuth struct {
	*auth.Authenticator
	onReject func(relay.Client, netip.Addr, error)
}

var _ smtpd.Authenticator = smtpAuth{}

// Begin implements smtpd.Authenticator.
func (a smtpAuth) Begin(ctx context.Context, mechanism string, client netip.Addr) (smtpd.SASLExchange, error) {
	x, err := a.Authenticator.Begin(ctx, mechanism, client)
	if err != nil {
		return nil, err
	}
	return saslExchange{x, a.onReject, client}, nil
}

// saslExchange wraps a SASL exchange and reports failures to onReject.
type saslExchange struct {
	auth.Exchange
	onReject   func(relay.Client, netip.Addr, error)
	clientAddr netip.Addr
}

// Next implements smtpd.SASLExchange.
func (x saslExchange) Next(response []byte) (challenge []byte, done bool, err error) {
	if challenge, done, err = x.Exchange.Next(response); err != nil {
		x.onReject(x.Client(), x.clientAddr, err)
	}
	return challenge, done, err
}
