package node

import (
	"context"
	"net/netip"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/api/domaindns"
	"bsmtpd/cluster"
	"bsmtpd/internal/command"
	"bsmtpd/node/config"
	"bsmtpd/spool"
)

// newDNSWatcher returns the service that monitors the DNS records of customers' domains.
func (n *Node) newDNSWatcher(c *config.Config) *dnswatch.Watcher {
	cl := n.cluster
	return dnswatch.New(c.DNSWatch, c.API.MXHosts, dnswatch.Deps{
		Findings: cl.DNSFindings(), Directory: cl.Directory(), Relay: cl.Relay(), Store: cl, DNS: n.opts.Host.DNS, SPF: n.outbound.SPF,
		Sources: func(ctx context.Context) ([]netip.Addr, bool) {
			addrs, missing, _, err := n.api.Topology().OutboundSources(ctx)
			return addrs, err == nil && len(missing) == 0
		},
		ComposeNotice: func(report findings.Notice) (spool.Enqueue, []byte, error) {
			recipients, err := n.noticeRouter().ForDNS(&report)
			if err != nil {
				return spool.Enqueue{}, nil, err
			}
			return n.composer().DNS(report, recipients)
		},
		Now: cl.Now, Log: n.log, Metrics: n.reg, StartAsFollower: cl.Client() != nil,
	})
}

// dnsMonitorAdapter combines the DNS watcher and its replicated findings for the API.
type dnsMonitorAdapter struct {
	*dnswatch.Watcher
	node *cluster.Node
}

var _ domaindns.Monitor = dnsMonitorAdapter{}

// Findings implements domaindns.Monitor.
func (d dnsMonitorAdapter) Findings() findings.Reader { return d.node.DNSFindings() }

// Decide implements domaindns.Monitor.
func (d dnsMonitorAdapter) Decide(ctx context.Context, c findings.Decide) error {
	return command.Do(ctx, d.node, c)
}

// RemoveDomain implements domaindns.Monitor.
func (d dnsMonitorAdapter) RemoveDomain(ctx context.Context, c directory.RemoveDomain) error {
	return d.node.RemoveWatchedDomain(ctx, c)
}
