package node

import (
	"net/netip"

	"bsmtpd/delivery/ippool"
	"bsmtpd/delivery/ippool/monitor"
	"bsmtpd/delivery/notice"
	"bsmtpd/filter/outbound"
	"bsmtpd/node/config"
)

// buildMonitors creates the monitors for this node's outbound source IPs, for the IP addresses of customers'
// servers, and for customers' DNS and SPF records.
func (n *Node) buildMonitors(c *config.Config) {
	cl := n.cluster
	notifier := &notice.DeliverabilityNotifier{Base: n.noticeBase(), Queue: n.noticeQueue(), Owners: n.noticeRouter().Owners, CommitListings: cl.RecordListings, CommitSPFStatus: cl.RecordSPFStatus,
		Provider: func() notice.Recipients { return n.noticeRouter().ForQueue(n.operatorAddress(), "") }}
	n.ipMonitor = monitor.New(c.Relay.PoolConfig, monitor.Deps{Host: n.opts.Host, Dir: c.Node.DataDir, DNS: n.filter.DNS, Blocklists: n.filter.LookupDNSBL,
		DefaultAddrs: n.scheduler.sourceIPs, Notify: notifier.NotifySourceBlock, Log: n.log, Metrics: n.reg})
	n.customerMonitor = &monitor.CustomerMonitor{Relay: cl.Relay(), Blocklists: n.filter.LookupAbuseListings, RecordAbuse: n.outbound.ReportAbuse,
		RecordListings: notifier.NotifyListings,
		Now:            cl.Now, Log: n.log, IsLeader: n.isLeader}
	n.dnsWatcher = n.newDNSWatcher(c)
	n.spfMonitor = n.outbound.NewSPFMonitor(outbound.SPFMonitorDeps{Relay: cl.Relay(), Directory: cl.Directory(), RecordStatus: notifier.NotifySPFStatus, Now: cl.Now, Log: n.log, Clustered: cl.Client() != nil,
		DNSWatchEnabled: n.dnsWatcher.IsMonitoring})
}

// ipPoolStatus returns the status of the source IPs for other nodes, or nil during startup.
func (n *Node) ipPoolStatus() []ippool.Status {
	if n.scheduler.Load() != nil { // scheduler is set after ipMonitor
		return n.ipMonitor.Addresses()
	}
	return nil
}

// outboundSourceIPs returns the source IPs that SPF records must authorize. The result is empty if the operating
// system chooses the address.
func (n *Node) outboundSourceIPs() (out []netip.Addr) {
	for _, s := range n.ipPoolStatus() {
		out = append(out, s.Address)
	}
	if len(out) == 0 {
		out = n.scheduler.sourceIPs()
	}
	return out
}
