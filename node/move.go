package node

import (
	"fmt"
	"math"

	"bsmtpd/account/move"
	"bsmtpd/node/mover"
	"bsmtpd/server/autoconfig"
	"bsmtpd/spool"
)

func (n *Node) buildMover(b *buildState) {
	n.mover = mover.New(mover.Deps{Host: n.opts.Host, Cluster: n.cluster, Owner: n.owner, Hosts: n.publicHosts, CheckSpace: n.admitMove,
		FreeBytes: n.freeBytes, ReceiveForwarded: n.newMoveReceiver(b).Receive, Log: n.log, Metrics: n.reg})
	n.housekeeper.AddTask("incoming moves", n.mover.CleanUp)
}

// wakeMove passes a spool.EffectForward to the services that work on moving accounts.
func (n *Node) wakeMove(e spool.Effect) {
	if e.Text == move.JobInstructed {
		n.mover.JobChanged(e.Login)
		n.moveForwarder.Retry(e.Login)
	}
	n.moveForwarder.Wake(e.Login)
}

// admitMove returns an error if no account can be moved to this node now.
func (n *Node) admitMove() error {
	if n.testCopy {
		return errTestCopy
	}
	return n.diskSpace.Admit()
}

// freeBytes returns the free space of the data directory's file system, or math.MaxInt64 if it is unknown.
func (n *Node) freeBytes() int64 {
	if disk, err := n.diskUsage(); err == nil && disk.Total > 0 {
		return disk.Free
	}
	return math.MaxInt64
}

// publicHosts returns the names that a customer needs after moving to this cluster.
func (n *Node) publicHosts() move.Hosts {
	hosts := move.Hosts{MX: n.api.Topology().MXHosts()}
	add := func(protocol string, servers []autoconfig.Server) {
		if len(servers) > 0 {
			hosts.Clients = append(hosts.Clients, fmt.Sprintf("%s %s:%d", protocol, servers[0].Host, servers[0].Port))
		}
	}
	settings := n.mailClientSettings()
	add("IMAP", settings.IMAP)
	add("POP3", settings.POP3)
	add("SMTP", settings.SMTP)
	return hosts
}
