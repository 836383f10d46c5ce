package node

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"bsmtpd/account/auth"
	"bsmtpd/api/diagnose"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/server/etrn"
	"bsmtpd/server/smtpd"
)

// newETRNService returns the service that handles ETRN and ATRN. For ATRN, this node delivers the mail over the
// client's connection.
func (n *Node) newETRNService() *etrn.Service {
	return etrn.New(etrn.Deps{
		Directory: n.cluster.Directory(), Relay: n.cluster.Relay(), Spool: n.cluster.Spool(), Queue: n.cluster, Now: time.Now, Log: n.log, Metrics: n.reg,
		Push: func(ctx context.Context, login mail.Login, domains []mail.Domain) (func(net.Conn, <-chan struct{}), error) {
			if n.testCopy { // the client's connection needs no Dial
				return nil, errTestCopy
			}
			return n.scheduler.Load().ClaimATRN(ctx, login, domains)
		},
	})
}

// odmrAuth authenticates ODMR clients.
type odmrAuth struct{ auth.ATRNAuthenticator }

var _ smtpd.Authenticator = odmrAuth{}

// Begin implements smtpd.Authenticator.
func (a odmrAuth) Begin(ctx context.Context, mechanism string, client netip.Addr) (smtpd.SASLExchange, error) {
	return a.ATRNAuthenticator.Begin(ctx, mechanism, client)
}

// publicAddrs returns the relay and ODMR addresses to show to customers. Loopback listeners are omitted.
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
