package node

import (
	"net/netip"

	"bsmtpd/delivery/ippool"
	"bsmtpd/delivery/ippool/monitor"
	"bsmtpd/delivery/notice"
	"bsmtpd/filter/outbound"
	"bsmtpd/node/config"
)

// watchExits makes those who look after the addresses that mail to the world leaves from, this
// node's and those of customers' servers.
func (n *Node) watchExits(c *config.Config) {
	cl := n.cluster
	letters := notice.NewDeliverabilityNotifier(notice.DeliverabilityDeps{Hostname: n.hostname, Queue: cl, Owners: n.noticeRouter().Owners, CommitListings: cl.RecordListings, CommitSPFStatus: cl.RecordSPFStatus, Now: cl.Now,
		Operator: func() notice.Recipients { return n.noticeRouter().ForQueue(n.alarm.Operator(), "") }})
	n.exits = monitor.New(c.Relay.PoolConfig, monitor.Deps{Host: n.opts.Host, Dir: c.Node.DataDir, DNS: n.filter.DNS, Blocklists: n.filter.LookupDNSBL,
		DefaultAddrs: n.pusher.pushesFrom, Notify: letters.NotifySourceBlock, Log: n.log, Metrics: n.reg})
	n.servers = monitor.NewCustomerMonitor(monitor.CustomerDeps{Relay: cl.Relay(), Blocklists: n.filter.LookupDNSBL, RecordAbuse: n.outbound.ReportAbuse,
		RecordListings: letters.NotifyListings,
		Now:            cl.Now, Log: n.log, Clustered: cl.Client() != nil})
	n.dns = n.watchDNS(c)
	n.records = n.outbound.NewSPFMonitor(outbound.SPFMonitorDeps{Relay: cl.Relay(), Directory: cl.Directory(), RecordStatus: letters.NotifySPFStatus, Now: cl.Now, Log: n.log, Clustered: cl.Client() != nil,
		DNSWatchEnabled: n.dns.IsMonitoring})
}

// leavesFrom tells other nodes of the addresses; nil: this node is starting.
func (n *Node) leavesFrom() []ippool.Status {
	if n.pusher.Load() != nil { // made after the keeper
		return n.exits.Addresses()
	}
	return nil
}

// exitsOf are the addresses alone, which SPF records have to allow; none: the system chooses.
func (n *Node) exitsOf() (out []netip.Addr) {
	for _, s := range n.leavesFrom() {
		out = append(out, s.Address)
	}
	if len(out) == 0 {
		out = n.pusher.pushesFrom()
	}
	return out
}
