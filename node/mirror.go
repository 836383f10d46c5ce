package node

import (
	"context"
	"net/http"

	"bsmtpd/account/mirror"
	"bsmtpd/cluster/datadir"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/node/screening"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// screenedCluster is the cluster with its queueing methods overridden by those of screening.Queue.
type screenedCluster struct {
	replicated
	*screening.Queue
}

func (n *Node) openMirror(c *config.Config) screenedCluster {
	h := n.opts.Host
	cl := screenedCluster{replicated{n.cluster}, screening.New(n.cluster, n.enforce, n.mirror.Load)}
	n.mirror.Store(mirror.New(c.Mirror, mirror.Deps{Host: h, Dir: h.FS.PathJoin(c.Node.DataDir, datadir.MirrorDir), Node: c.Node.Name,
		Cluster: cl, Limits: cl.limits, Log: n.log, Metrics: n.reg}))
	return cl
}

func (n *Node) serveMirror(w http.ResponseWriter, r *http.Request) {
	if desk := n.mirror.Load(); desk != nil {
		desk.ServeHTTP(w, r)
	} else {
		http.Error(w, "the node is starting", http.StatusServiceUnavailable)
	}
}

// screenRecovered implements cluster.Options.Screen. It waits until the node is ready.
func (n *Node) screenRecovered(ctx context.Context, a spool.EnqueueFiltered, header []byte) (rulebook.Screening, error) {
	select {
	case <-n.begin:
		return n.enforce.ScreenAccepted(a, history.Arrival{}, header)
	case <-ctx.Done():
		return rulebook.Screening{}, &mail.Error{Kind: mail.Unavailable, Err: ctx.Err()}
	}
}
