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
	letters := notice.NewListed(notice.ListedDeps{Hostname: n.hostname, Queue: cl, Owners: n.noticeRouter().Owners, Note: cl.RecordListings, Published: cl.RecordSPFStatus, Now: cl.Now,
		Operator: func() notice.People { return n.noticeRouter().ForQueue(n.alarm.Operator(), "") }})
	n.exits = monitor.New(c.Relay.PoolConfig, monitor.Deps{Host: n.opts.Host, Dir: c.Node.DataDir, DNS: n.filter.DNS, Lists: n.filter.LookupDNSBL,
		Plain: n.pusher.pushesFrom, Tell: letters.Exit, Log: n.log, Metrics: n.reg})
	n.servers = monitor.NewCustomers(monitor.CustomerDeps{Relay: cl.Relay(), Lists: n.filter.LookupDNSBL, Saw: n.outbound.ReportAbuse,
		Note: letters.Customer,
		Now:  cl.Now, Log: n.log, Follow: cl.Client() != nil})
	n.dns = n.watchDNS(c)
	n.records = n.outbound.NewSPFMonitor(outbound.SPFMonitorDeps{Relay: cl.Relay(), Directory: cl.Directory(), RecordStatus: letters.Unpublished, Now: cl.Now, Log: n.log, Clustered: cl.Client() != nil,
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
