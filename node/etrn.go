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

// newETRNService makes the desk for customers who ask for their mail. Those who come for it get it from
// this node.
func (n *Node) newETRNService() *etrn.Service {
	return etrn.New(etrn.Deps{
		Directory: n.cluster.Directory(), Relay: n.cluster.Relay(), Spool: n.cluster.Spool(), Queue: n.cluster, Log: n.log, Metrics: n.reg,
		Push: func(ctx context.Context, login mail.Login, domains []mail.Domain) (func(net.Conn, <-chan struct{}), error) {
			return n.pusher.Load().ClaimATRN(ctx, login, domains)
		},
	})
}

// odmrAuth signs in those who come.
type odmrAuth struct{ auth.ATRNAuthenticator }

var _ smtpd.Authenticator = odmrAuth{}

// Begin implements smtpd.Authenticator.
func (a odmrAuth) Begin(ctx context.Context, mechanism string, client netip.Addr) (smtpd.SASLExchange, error) {
	return a.ATRNAuthenticator.Begin(ctx, mechanism, client)
}

// publicAddrs says where customers find the relay. What only this machine reaches nobody is told.
func (n *Node) publicAddrs(c *config.Config) diagnose.ServiceAddrs {
	find := func(public []string, name string) (out []string) {
		if len(public) > 0 {
			return public
		}
		for _, a := range n.smtpd.Addrs(name) {
			if addr, err := netip.ParseAddrPort(a.String()); err == nil && !addr.Addr().IsLoopback() && n.hostname != "" {
				out = append(out, net.JoinHostPort(n.hostname, strconv.Itoa(int(addr.Port()))))
			}
		}
		slices.Sort(out)
		return slices.Compact(out)
	}
	return diagnose.ServiceAddrs{Relay: find(c.Relay.Public, "relay"), ODMR: find(c.Relay.ODMR.Public, "relay.odmr")}
}
