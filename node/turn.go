package node

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"bsmtpd/account/auth"
	"bsmtpd/api/diagnose"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/server/etrn"
	"bsmtpd/server/smtpd"
)

// openTurn makes the desk for customers who ask for their mail. Those who come for it get it from
// this node.
func (n *Node) openTurn() *etrn.Service {
	return etrn.New(etrn.Deps{
		Directory: n.cluster.Directory(), Relay: n.cluster.Relay(), Spool: n.cluster.Spool(), Queue: n.cluster, Log: n.log, Metrics: n.reg,
		Push: func(ctx context.Context, login mail.Login, domains []mail.Domain) (func(net.Conn, <-chan struct{}), error) {
			return n.pusher.Load().ClaimATRN(ctx, login, domains)
		},
	})
}

// turning signs in those who come.
type turning struct{ auth.ATRNAuthenticator }

var _ smtpd.Authenticator = turning{}

// Begin implements smtpd.Authenticator.
func (t turning) Begin(ctx context.Context, mechanism string, client netip.Addr) (smtpd.SASLExchange, error) {
	return t.ATRNAuthenticator.Begin(ctx, mechanism, client)
}

// reached says where customers find the relay. What only this machine reaches nobody is told.
func (n *Node) reached(c *config.Config) diagnose.ServiceAddrs {
	find := func(public []string, name string) (out []string) {
		if len(public) > 0 {
			return public
		}
		for _, a := range n.smtpd.Addrs(name) {
			if at, err := netip.ParseAddrPort(a.String()); err == nil && !at.Addr().IsLoopback() && n.hostname != "" {
				out = append(out, net.JoinHostPort(n.hostname, strconv.Itoa(int(at.Port()))))
			}
		}
		slices.Sort(out)
		return slices.Compact(out)
	}
	return diagnose.ServiceAddrs{Relay: find(c.Relay.Public, "relay"), ODMR: find(c.Relay.ODMR.Public, "relay.odmr")}
}
