package node

import (
	"context"
	"io"
	"net/http"
	"slices"

	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/config"
	"bsmtpd/history"
	"bsmtpd/mirror"
	"bsmtpd/relay"
	"bsmtpd/spool"
)

// mirrored is the cluster for all who bring customers mail: where a domain has a mirror, it gets a copy.
type mirrored struct {
	replicated
	desk *mirror.Desk
}

func (n *Node) openMirror(c *config.Config) (mirrored, error) {
	h, cl := n.opts.Host, replicated{n.cluster}
	desk, err := mirror.New(c.Mirror, mirror.Deps{Host: h, Dir: h.FS.PathJoin(c.Node.DataDir, datadir.MirrorDir), Node: c.Node.Name,
		Cluster: n.cluster, Limits: cl.limits, Log: n.log, Metrics: n.reg})
	n.mirror.Store(desk)
	return mirrored{cl, desk}, err
}

func (n *Node) serveMirror(w http.ResponseWriter, r *http.Request) {
	if desk := n.mirror.Load(); desk != nil {
		desk.ServeHTTP(w, r)
	} else {
		http.Error(w, "the node is starting", http.StatusServiceUnavailable)
	}
}

// Arrive implements smtpd.Queue.
func (m mirrored) Arrive(ctx context.Context, a spool.Arrive, seen history.Arrival, body io.Reader) (spool.Enqueued, error) {
	if copies := m.desk.Copies(ctx, a, body); len(copies) > 0 {
		return m.Mirrored(ctx, machine.Mirrored{Carry: machine.Carry{Message: a, History: seen}, Copies: copies}, body)
	}
	return m.Node.Arrive(ctx, a, seen, body)
}

// Send implements smtpd.Queue.
func (m mirrored) Send(ctx context.Context, a spool.Arrive, seen history.Arrival, sent relay.Sent, body io.Reader) (spool.Enqueued, error) {
	if copies := m.desk.Copies(ctx, a, body); len(copies) > 0 {
		return m.Mirrored(ctx, machine.Mirrored{Carry: machine.Carry{Message: a, History: seen, Sent: new(sent)}, Copies: copies}, body)
	}
	return m.Node.Send(ctx, a, seen, sent, body)
}

// Collect implements pickup.Queue.
func (m mirrored) Collect(ctx context.Context, a spool.Arrive, sent *relay.Sent, from relay.Taken, body io.Reader) (spool.Enqueued, error) {
	if copies := m.desk.Copies(ctx, a, body); len(copies) > 0 {
		carry := machine.Carry{Message: a, History: history.Arrival{Helo: "localhost"}, Sent: sent}
		return m.Mirrored(ctx, machine.Mirrored{Carry: carry, From: &from, Copies: copies}, body)
	}
	return m.Node.Collect(ctx, a, sent, from, body)
}

// LetOut implements api.Node.
func (m mirrored) LetOut(ctx context.Context, c spool.LetOut) (spool.Acted, error) {
	for _, it := range c.Items {
		m.desk.Released(ctx, it.Item, it.Targets, slices.Repeat([]spool.Copy{{Fields: it.Fields, Skip: it.Skip}}, len(it.Targets)))
	}
	return m.Node.LetOut(ctx, c)
}

// SendOn implements api.Node.
func (m mirrored) SendOn(ctx context.Context, c spool.SendOn, h history.Arrival) (spool.Enqueued, error) {
	m.desk.Released(ctx, c.Item, c.Targets, c.Copies)
	return m.Node.SendOn(ctx, c, h)
}
