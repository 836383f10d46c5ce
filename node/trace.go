package node

import (
	"context"

	"bsmtpd/api/nodes"
	"bsmtpd/cluster"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/command"
	"bsmtpd/mail/smtptrace"
)

// onlooker shows the sessions of all nodes to the API.
type onlooker struct {
	smtptrace.Cluster
	cluster *cluster.Node
}

var _ nodes.Tracer = onlooker{}

func (n *Node) onlooker() onlooker {
	return onlooker{smtptrace.Cluster{Local: n.board, Client: n.cluster.Client(), Peers: n.cluster.PeerNames}, n.cluster}
}

// Audit implements nodes.Tracer.
func (o onlooker) Audit(ctx context.Context, by string, w smtptrace.Filter) error {
	return command.Do(ctx, o.cluster, machine.AuditTrace{By: by, Account: w.Account, Description: w.String()})
}
