package node

import (
	"context"
	"net/http"

	"bsmtpd/account/mirror"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/node/screening"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// screenedCluster is the cluster with its queueing methods overridden by those of screening.Queue.
type screenedCluster struct {
	stateAdapter
	*screening.Queue
}

func (n *Node) buildMirror(c *config.Config) screenedCluster {
	h := n.opts.Host
	cl := screenedCluster{stateAdapter{n.cluster}, screening.New(n.cluster, n.ruleEnforcer, n.mirror.Load)}
	n.mirror.Store(mirror.New(c.Mirror, mirror.Deps{Host: h, Dir: h.FS.PathJoin(c.Node.DataDir, datadir.MirrorDir), Node: c.Node.Name,
		Cluster: cl, Limits: cl.limits, Log: n.log, Metrics: n.reg}))
	return cl
}

func (n *Node) serveMirror(w http.ResponseWriter, r *http.Request) {
	if service := n.mirror.Load(); service != nil {
		service.ServeHTTP(w, r)
	} else {
		http.Error(w, "the node is starting", http.StatusServiceUnavailable)
	}
}

// screenRecovered implements cluster.Options.Screen. It waits until the node is ready.
func (n *Node) screenRecovered(ctx context.Context, a spool.EnqueueFiltered, header []byte) (rulebook.Screening, error) {
	select {
	case <-n.readyCh:
		return n.ruleEnforcer.ScreenAccepted(a, history.Arrival{}, header)
	case <-ctx.Done():
		return rulebook.Screening{}, &mail.Error{Kind: mail.Unavailable, Err: ctx.Err()}
	}
}
