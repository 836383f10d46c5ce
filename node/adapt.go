package node

import (
	"context"
	"io"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/diagnose"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/cluster"
	"bsmtpd/cluster/machine"
	"bsmtpd/delivery/notice"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// replicated is the cluster as the API wants to see it.
type replicated struct{ *cluster.Node }

// Settings are those in force.
func (r replicated) Settings() (spool.Settings, directory.Limits) {
	s := r.Node.Settings()
	return s.Spool, s.Limits
}

// noticeRouter returns the router for generated mail. It may be called before n.forward is set.
func (n *Node) noticeRouter() notice.Router {
	return notice.Router{Directory: n.cluster.Directory(), Users: n.cluster.Users(),
		ReverseSRS: func(a mail.Address) (mail.Address, error) { return n.forward.ReverseSRS(a) }}
}

func (r replicated) accuse(ctx context.Context, c relay.Client, since mail.Time, letter spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	return r.Node.SendAbuseNotice(ctx, machine.SendAbuseNotice{Client: c, Since: since, Notice: letter}, body)
}

// limit is an account's quota; 0: there is none.
func (r replicated) limit(login mail.Login) int64 {
	acct, err := r.Node.Directory().Account(login)
	if err != nil || acct == nil {
		return 0
	}
	return r.Node.Settings().Limits.QuotaOf(acct)
}

func (r replicated) warn(ctx context.Context, login mail.Login, mark int, letter spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	return r.Node.SendQuotaWarning(ctx, machine.SendQuotaWarning{Login: login, Threshold: mark, Notice: letter}, body)
}

func (r replicated) limits() directory.Limits { return r.Node.Settings().Limits }

func (r replicated) spoolSettings() spool.Settings { return r.Node.Settings().Spool }

// replica is how up to date this node is, as the API wants to know it.
type replica struct{ *cluster.Node }

var _ endpoint.Replica = replica{}

// AsOf implements endpoint.Replica.
func (r replica) AsOf() wire.AsOf {
	f := r.Freshness()
	return wire.AsOf{Node: r.Identity().Node, Index: f.Index, Time: f.At.Std(), Age: f.Age}
}

// returned writes the notification about mail that was never queued.
func (n *Node) returned(o spool.PendingDSN, original io.Reader) ([]byte, error) {
	dsn, err := n.bounce.ComposeUnqueued(o, original)
	return dsn.Body, err
}

func (n *Node) diskUsage() (diagnose.Disk, error) {
	usage, err := n.space.Usage()
	return diagnose.Disk(usage), err
}
