package node

import (
	"context"

	"bsmtpd/api/nodes"
	"bsmtpd/cluster"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/mail/smtptrace"
)

// clusterTracer lets the API list and trace the SMTP sessions of all nodes.
type clusterTracer struct {
	smtptrace.Cluster
	cluster *cluster.Node
}

var _ nodes.Tracer = clusterTracer{}

func (n *Node) newTracer() clusterTracer {
	return clusterTracer{smtptrace.Cluster{Local: n.traces, Client: n.cluster.Client(), Peers: n.cluster.PeerNames}, n.cluster}
}

// ownerOf returns the account that owns a user mailbox. It returns any other login unchanged, even if its record is
// unreadable.
func (n *Node) ownerOf(login mail.Login) mail.Login {
	owner, _ := n.cluster.Directory().Customer(login)
	return owner
}

// Audit implements nodes.Tracer.
func (t clusterTracer) Audit(ctx context.Context, by string, filter smtptrace.Filter) error {
	return command.Do(ctx, t.cluster, machine.AuditTrace{By: by, Account: filter.Account, Description: filter.String()})
}
