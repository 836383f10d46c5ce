package node

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"time"

	"bsmtpd/account/mirror"
	"bsmtpd/api/nodes"
	"bsmtpd/api/topology"
	"bsmtpd/api/wire"
	"bsmtpd/cluster"
	"bsmtpd/cluster/leadership"
	"bsmtpd/cluster/membership"
	"bsmtpd/delivery/dispatch"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// together is the nodes of the cluster as the API wants to see them.
type together struct{ *cluster.Node }

var _ nodes.Cluster = together{}

const (
	foundTime = 5 * time.Second // how long a token waits for a new cluster's authority
	foundLook = 100 * time.Millisecond
)

// State implements nodes.Cluster.
func (t together) State(ctx context.Context) (wire.Cluster, error) {
	members, err := t.Status(ctx)
	if err != nil {
		return wire.Cluster{}, err
	}
	self := t.SelfStatus()
	id := t.Identity()
	out := wire.Cluster{Cluster: id.Cluster, Node: id.Node, Leader: t.Leader(), Term: self.Term}
	if out.Speaks, err = t.CommonProtocol(); err != nil {
		return out, err
	}
	last := self.Committed
	for _, m := range members {
		if m.Node == out.Leader && m.Reachable {
			last = m.Self.LastIndex
		}
	}
	for _, m := range members {
		out.Members = append(out.Members, memberOf(m, out.Leader, last))
	}
	if b, err := t.Membership().LastBackup(); err == nil && b != nil { // a damaged row is no reason to tell nothing
		out.Backup = &wire.ClusterBackup{At: b.At.Std(), Node: b.Node, Bytes: b.Bytes, By: b.By}
	}
	return out, nil
}

// memberOf tells of one member; last is the leader's last entry.
func memberOf(m cluster.MemberStatus, leader string, last uint64) wire.ClusterMember {
	s := m.Self
	out := wire.ClusterMember{Node: m.Node, Address: m.Address, Site: m.Site, Role: m.Role, Reachable: m.Reachable, Version: m.Version, Speaks: max(1, m.Protocol),
		CertificateUntil: m.NotAfter.Std(), LastContactMS: -1, DiskFree: -1}
	if !m.Reachable {
		out.Reasons = []string{wire.NoAnswer}
		if m.Reason != "" {
			out.Reasons = append(out.Reasons, m.Reason)
		}
		return out
	}
	out.Term, out.Applied, out.DiskFree, out.Reasons = s.Term, s.Applied, s.DiskFree, s.NotReady
	out.Warnings, out.Sources, out.Pool = s.Warnings, s.SourceIPs, topology.PoolToWire(m.Node, s.IPPool)
	out.Rules, out.Encryption, out.Confinement = s.SharedSettings, encryptionOf(s.Encryption), confinementOf(s.Sandbox)
	out.Lag = last - min(last, s.Applied)
	out.ClockOffMS = m.ClockOffset.Milliseconds()
	switch {
	case m.Node == leader:
		out.LastContactMS = 0
	case s.LastContact < year:
		out.LastContactMS = s.LastContact.Milliseconds()
	}
	if s.Version != "" {
		out.Version = s.Version
	}
	out.Ready = len(out.Reasons) == 0
	return out
}

// year is longer than any contact is ago: a node that has heard of no leader counts
// from the beginning of time.
const year = 365 * 24 * time.Hour

// CreateToken implements nodes.Cluster.
func (t together) CreateToken(ctx context.Context, uses int, life time.Duration, by string) (wire.ClusterToken, error) {
	wait, cancel := context.WithTimeout(ctx, foundTime)
	defer cancel()
	made, err := t.NewToken(ctx, uses, life, by)
	// The first start of a cluster makes its authority in its first moments, and who
	// makes a token then should not be sent away.
	for mail.KindOf(err) == mail.Unavailable && host.Sleep(wait, foundLook) == nil {
		made, err = t.NewToken(ctx, uses, life, by)
	}
	if err != nil {
		return wire.ClusterToken{}, err
	}
	return wire.ClusterToken{ID: made.ID, Uses: uses, Expires: made.Expires.Std(), Token: made.Text()}, nil
}

// Tokens implements nodes.Cluster.
func (t together) Tokens(context.Context) ([]wire.ClusterToken, error) {
	all, err := t.Membership().Tokens()
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	var out []wire.ClusterToken
	for _, r := range all {
		if r.Expires <= t.Now() {
			continue
		}
		tok := wire.ClusterToken{ID: r.ID, Uses: r.MaxUses, Expires: r.Expires.Std()}
		for _, u := range r.Used {
			tok.Used = append(tok.Used, u.Node)
		}
		out = append(out, tok)
	}
	return out, nil
}

// RevokeToken implements nodes.Cluster.
func (t together) RevokeToken(ctx context.Context, id, by string) error {
	return command.Do(ctx, t.Node, membership.RevokeToken{ID: id, By: by})
}

// Remove implements nodes.Cluster. Whoever leads and is to go gives the lead away first,
// so that its removal is committed by those that stay.
func (t together) Remove(ctx context.Context, node, by, reason string) (wire.ClusterRemoved, error) {
	if err := t.Barrier(ctx); err != nil {
		return wire.ClusterRemoved{}, err
	}
	if t.Leader() == node && leadership.HasOtherVoter(t.Node, node) {
		if _, err := t.Transfer(ctx, ""); err != nil {
			return wire.ClusterRemoved{}, fmt.Errorf("transfer leadership before removing the node: %w", err)
		}
	}
	r, err := command.Propose(ctx, t, membership.RemoveMember{Node: node, By: by, Reason: reason})
	if err != nil {
		return wire.ClusterRemoved{}, err
	}
	return wire.ClusterRemoved{Node: r.Member.Node, Tokens: r.Tokens}, nil
}

// Rotate implements nodes.Cluster.
func (t together) Rotate(ctx context.Context, by, reason string) (wire.ClusterRotated, error) {
	r, err := t.Node.RotateCA(ctx, by, reason)
	return wire.ClusterRotated{Tokens: r.RevokedTokens, Pending: r.Pending}, err
}

// LowerProtocol implements nodes.Cluster.
func (t together) LowerProtocol(ctx context.Context, by string) (int, error) {
	members, err := t.Membership().Members()
	if err == nil && len(members) <= 1 {
		return 0, mail.Fail(mail.Conflict, "a single node needs no preparation: stop it, run \"bsmtpd spool downgrade\", and start the older version")
	}
	if err == nil || mail.KindOf(err) == mail.Broken {
		return t.Node.Downgrade(ctx, by)
	}
	return 0, err
}

// Transfer implements nodes.Cluster.
func (t together) Transfer(ctx context.Context, to string) (string, error) {
	return leadership.Transfer(ctx, t.Node, to)
}

// calls are what other nodes may ask this one, beside what cluster answers itself.
func (n *Node) calls() map[string]http.Handler {
	calls := dispatch.Server{Node: n.opts.Config.Node.Name, Pusher: n.pusher.Load, Ready: n.ready.Load, Dispatcher: func() *dispatch.Dispatcher { return n.lines }}.Handlers()
	calls[leadership.Route] = http.HandlerFunc(n.serveTransfer)
	calls[mirror.RPCPattern] = http.HandlerFunc(n.serveMirror)
	maps.Copy(calls, n.board.Handlers())
	return calls
}

func (n *Node) serveTransfer(w http.ResponseWriter, r *http.Request) {
	if !n.ready.Load() {
		http.Error(w, "the node is starting or stopping", http.StatusServiceUnavailable)
		return
	}
	leadership.Serve(n.cluster, w, r)
}

// Snapshot implements nodes.Cluster.
func (t together) Snapshot(context.Context) error {
	t.RequestTruncation()
	return nil
}

// RecordBackup implements nodes.Cluster.
func (t together) RecordBackup(ctx context.Context, by string, bytes int64) error {
	return command.Do(ctx, t.Node, membership.RecordBackup{Node: t.Identity().Node, Bytes: bytes, By: by})
}

// Backup implements nodes.Cluster.
func (t together) Backup(context.Context) (io.ReadCloser, int64, error) {
	r, size, err := t.OpenBackup()
	return backup{r}, size, err
}

type backup struct{ cluster.BackupReader }

// Describe implements nodes.BackupDescriber.
func (b backup) Describe() any { return b.Info() }
