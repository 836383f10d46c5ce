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

// filterAdapter adapts filter.Filter to the SMTP server's interface.
type filterAdapter struct{ *filter.Filter }

var _ smtpd.Filter = filterAdapter{}

// Begin implements smtpd.Filter.
func (a filterAdapter) Begin(client policy.Client) smtpd.FilterTransaction {
	return a.Filter.Begin(client)
}

// configureDigests sets the time of day of quarantine digests.
func (n *Node) configureDigests(c *config.Config) {
	at, err := c.Filter.DigestTime()
	if err != nil { // already validated with the configuration
		n.log.Error("cannot apply filter.digest_at", "error", err)
		return
	}
	n.digester.SetTime(at)
}

// routeGuard implements smtpclient.RouteGuardFunc. It is a method because the API is built after its users.
func (n *Node) routeGuard(ctx context.Context, login mail.Login) (*smtpclient.RouteGuard, error) {
	return n.api.Topology().RouteGuard(ctx, login)
}

// schedulerRef refers to the delivery service for components that are built before it. It holds nil until then.
type schedulerRef struct {
	atomic.Pointer[delivery.Scheduler]
}

// sources returns the local addresses of pushes, or nil during startup. Callouts use them too, because customers'
// servers expect connections from these addresses.
func (r *schedulerRef) sources() *smtpclient.Sources {
	if p := r.Load(); p != nil {
		return smtpclient.NewSources(p.BindIPs())
	}
	return nil
}

// bindIPs returns the local addresses of pushes, or nil during startup.
func (r *schedulerRef) bindIPs() []netip.Addr {
	if p := r.Load(); p != nil {
		return p.BindIPs()
	}
	return nil
}

// sourceIPs returns a copy of the source IPs of pushes, for the status sent to other nodes. It returns nil only
// during startup.
func (r *schedulerRef) sourceIPs() []netip.Addr {
	if p := r.Load(); p != nil {
		return append([]netip.Addr{}, p.Sources()...)
	}
	return nil
}

// sickNodes returns why nodes cannot deliver mail, by name. It returns nil on a follower and during startup.
func (r *schedulerRef) sickNodes() map[string]string {
	if p := r.Load(); p != nil {
		return p.SickNodes()
	}
	return nil
}
