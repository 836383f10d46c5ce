package node

import (
	"context"
	"net/netip"
	"sync/atomic"

	"bsmtpd/delivery"
	"bsmtpd/filter"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/node/config"
	"bsmtpd/server/smtpd"
)

// filterAdapter is the filter as the edge wants to see it.
type filterAdapter struct{ *filter.Filter }

var _ smtpd.Filter = filterAdapter{}

// Begin implements smtpd.Filter.
func (a filterAdapter) Begin(client policy.Client) smtpd.FilterTransaction {
	return a.Filter.Begin(client)
}

// configureDigests says when customers hear of their quarantines, and whom they can ask.
func (n *Node) configureDigests(c *config.Config) {
	at, err := c.Filter.DigestTime()
	if err != nil { // Check has seen it
		n.log.Error("cannot apply filter.digest_at", "error", err)
		return
	}
	n.digester.SetTime(at)
	n.digester.SetOperator(c.SMTPD.Postmaster)
}

// routeGuard implements smtpclient.RouteGuardFunc. It is a method because the API is built after its users.
func (n *Node) routeGuard(ctx context.Context, login mail.Login) (*smtpclient.RouteGuard, error) {
	return n.api.Topology().RouteGuard(ctx, login)
}

// pusherRef refers to the delivery service for components that are built before it. It holds nil until then.
type pusherRef struct {
	atomic.Pointer[delivery.Pusher]
}

// sources are the addresses that customers' servers know: questions to them come from where
// pushes do.
func (r *pusherRef) sources() *smtpclient.Sources {
	if p := r.Load(); p != nil {
		return smtpclient.NewSources(p.Sources())
	}
	return nil
}

// sourceIPs is the same for other nodes; nil: this one is starting.
func (r *pusherRef) sourceIPs() []netip.Addr {
	if p := r.Load(); p != nil {
		return append([]netip.Addr{}, p.Sources()...)
	}
	return nil
}
