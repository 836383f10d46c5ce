package node

import (
	"context"
	"io"
	"net/http"
	"time"

	"bsmtpd/account/mirror"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/filter/rulebook"
	"bsmtpd/filter/rulebook/enforce"
	"bsmtpd/node/config"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// mirrored is the cluster for all who bring customers mail: where a domain has a mirror, it gets a copy, and
// operators' rules have their word.
type mirrored struct {
	replicated
	desk  *mirror.Desk
	rules *enforce.Desk
}

func (n *Node) openMirror(c *config.Config) mirrored {
	h, cl := n.opts.Host, replicated{n.cluster}
	desk := mirror.New(c.Mirror, mirror.Deps{Host: h, Dir: h.FS.PathJoin(c.Node.DataDir, datadir.MirrorDir), Node: c.Node.Name,
		Cluster: mirrored{replicated: cl, rules: n.enforce}, Limits: cl.limits, Log: n.log, Metrics: n.reg})
	n.mirror.Store(desk)
	return mirrored{cl, desk, n.enforce}
}

func (n *Node) serveMirror(w http.ResponseWriter, r *http.Request) {
	if desk := n.mirror.Load(); desk != nil {
		desk.ServeHTTP(w, r)
	} else {
		http.Error(w, "the node is starting", http.StatusServiceUnavailable)
	}
}

// keep stores new mail. plain stores a message without copies or matching rules in a cluster below protocol version 14.
func (m mirrored) keep(ctx context.Context, c machine.Mirrored, body io.Reader, plain func() (spool.Enqueued, error)) (spool.Enqueued, error) {
	began := time.Now()
	rules, err := m.rules.Message(ctx, c.Carry.Message, c.Carry.History, body)
	if err != nil {
		return spool.Enqueued{}, err
	}
	c.Copies = m.desk.Copies(ctx, c.Carry.Message, body)
	if end, ok := ctx.Deadline(); ok && len(c.Copies) > 0 { // the message has all its time, whatever its copies took
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), end.Sub(began))
		defer cancel()
	}
	switch {
	case m.Screens():
		retry := false
		return m.ScreenedIntake(ctx, c, body, func() (rulebook.Screening, error) {
			if retry {
				return m.rules.Message(ctx, c.Carry.Message, c.Carry.History, body)
			}
			retry = true
			return rules, nil
		})
	case len(rules.Marks) > 0:
		return m.Ruled(ctx, machine.Ruled{Message: c, Marks: rules.Marks}, body)
	case len(c.Copies) > 0:
		return m.Mirrored(ctx, c, body)
	}
	return plain()
}

// Arrive implements smtpd.Queue.
func (m mirrored) Arrive(ctx context.Context, a spool.Arrive, seen history.Arrival, body io.Reader) (spool.Enqueued, error) {
	return m.keep(ctx, machine.Mirrored{Carry: machine.Carry{Message: a, History: seen}}, body,
		func() (spool.Enqueued, error) { return m.Node.Arrive(ctx, a, seen, body) })
}

// Send implements smtpd.Queue.
func (m mirrored) Send(ctx context.Context, a spool.Arrive, seen history.Arrival, sent relay.Sent, body io.Reader) (spool.Enqueued, error) {
	return m.keep(ctx, machine.Mirrored{Carry: machine.Carry{Message: a, History: seen, Sent: &sent}}, body,
		func() (spool.Enqueued, error) { return m.Node.Send(ctx, a, seen, sent, body) })
}

// Collect implements pickup.Queue.
func (m mirrored) Collect(ctx context.Context, a spool.Arrive, sent *relay.Sent, from relay.Taken, body io.Reader) (spool.Enqueued, error) {
	seen := history.Arrival{Helo: "localhost"}
	if sent != nil {
		seen.By = sent.Client.Login
	}
	return m.keep(ctx, machine.Mirrored{Carry: machine.Carry{Message: a, History: seen, Sent: sent}, From: &from}, body,
		func() (spool.Enqueued, error) { return m.Node.Collect(ctx, a, sent, from, body) })
}
