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

// clusterAdmin implements the API's cluster administration interface.
type clusterAdmin struct{ *cluster.Node }

var _ nodes.Cluster = clusterAdmin{}

const (
	caWaitTimeout  = 5 * time.Second // how long CreateToken waits for a new cluster's CA
	caPollInterval = 100 * time.Millisecond
)

// State implements nodes.Cluster.
func (a clusterAdmin) State(ctx context.Context) (wire.Cluster, error) {
	members, err := a.Status(ctx)
	if err != nil {
		return wire.Cluster{}, err
	}
	self := a.SelfStatus()
	id := a.Identity()
	out := wire.Cluster{Cluster: id.Cluster, Node: id.Node, Leader: a.Leader(), Term: self.Term}
	if out.Speaks, err = a.CommonProtocol(); err != nil {
		return out, err
	}
	leaderIndex := self.Committed
	for _, m := range members {
		if m.Node == out.Leader && m.Reachable {
			leaderIndex = m.Self.LastIndex
		}
	}
	for _, m := range members {
		out.Members = append(out.Members, memberToWire(m, out.Leader, leaderIndex))
	}
	if b, err := a.Membership().LastBackup(); err == nil && b != nil { // a damaged record must not hide the rest of the status
		out.Backup = &wire.ClusterBackup{At: b.At.Std(), Node: b.Node, Bytes: b.Bytes, By: b.By}
	}
	return out, nil
}

// memberToWire converts a member's status to its API form. leaderIndex is the index of the leader's last log entry.
func memberToWire(m cluster.MemberStatus, leader string, leaderIndex uint64) wire.ClusterMember {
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
	out.Rules, out.Encryption, out.Confinement = s.SharedSettings, encryptionToWire(s.Encryption), sandboxToWire(s.Sandbox)
	out.Lag = leaderIndex - min(leaderIndex, s.Applied)
	out.ClockOffMS = m.ClockOffset.Milliseconds()
	switch {
	case m.Node == leader:
		out.LastContactMS = 0
	case s.LastContact < maxLastContact:
		out.LastContactMS = s.LastContact.Milliseconds()
	}
	if s.Version != "" {
		out.Version = s.Version
	}
	out.Ready = len(out.Reasons) == 0
	return out
}

// maxLastContact exceeds any real time since the last contact with a leader. A node that has never had contact
// measures from the zero time.
const maxLastContact = 365 * 24 * time.Hour

// CreateToken implements nodes.Cluster.
func (a clusterAdmin) CreateToken(ctx context.Context, uses int, ttl time.Duration, by string) (wire.ClusterToken, error) {
	waitCtx, cancel := context.WithTimeout(ctx, caWaitTimeout)
	defer cancel()
	token, err := a.NewToken(ctx, uses, ttl, by)
	// A new cluster creates its CA shortly after the first start. Retry, so that a request at that moment does not
	// fail.
	for mail.KindOf(err) == mail.Unavailable && host.Sleep(waitCtx, caPollInterval) == nil {
		token, err = a.NewToken(ctx, uses, ttl, by)
	}
	if err != nil {
		return wire.ClusterToken{}, err
	}
	return wire.ClusterToken{ID: token.ID, Uses: uses, Expires: token.Expires.Std(), Token: token.Text()}, nil
}

// Tokens implements nodes.Cluster.
func (a clusterAdmin) Tokens(context.Context) ([]wire.ClusterToken, error) {
	tokens, err := a.Membership().Tokens()
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	var out []wire.ClusterToken
	for _, r := range tokens {
		if r.Expires <= a.Now() {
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
func (a clusterAdmin) RevokeToken(ctx context.Context, id, by string) error {
	return command.Do(ctx, a.Node, membership.RevokeToken{ID: id, By: by})
}

// Remove implements nodes.Cluster. If the node is the leader, leadership is transferred first, so that the
// remaining nodes commit the removal.
func (a clusterAdmin) Remove(ctx context.Context, node, by, reason string) (wire.ClusterRemoved, error) {
	if err := a.Barrier(ctx); err != nil {
		return wire.ClusterRemoved{}, err
	}
	if a.Leader() == node && leadership.HasOtherVoter(a.Node, node) {
		if _, err := a.Transfer(ctx, ""); err != nil {
			return wire.ClusterRemoved{}, fmt.Errorf("transfer leadership before removing the node: %w", err)
		}
	}
	r, err := command.Propose(ctx, a, membership.RemoveMember{Node: node, By: by, Reason: reason})
	if err != nil {
		return wire.ClusterRemoved{}, err
	}
	return wire.ClusterRemoved{Node: r.Member.Node, Tokens: r.Tokens}, nil
}

// Rotate implements nodes.Cluster.
func (a clusterAdmin) Rotate(ctx context.Context, by, reason string) (wire.ClusterRotated, error) {
	r, err := a.Node.RotateCA(ctx, by, reason)
	return wire.ClusterRotated{Tokens: r.RevokedTokens, Pending: r.Pending}, err
}

// LowerProtocol implements nodes.Cluster.
func (a clusterAdmin) LowerProtocol(ctx context.Context, by string) (int, error) {
	members, err := a.Membership().Members()
	if err == nil && len(members) <= 1 {
		return 0, mail.Fail(mail.Conflict, "a single node needs no preparation: stop it, run \"bsmtpd spool downgrade\", and start the older version")
	}
	if err == nil || mail.KindOf(err) == mail.Broken {
		return a.Node.Downgrade(ctx, by)
	}
	return 0, err
}

// Transfer implements nodes.Cluster.
func (a clusterAdmin) Transfer(ctx context.Context, to string) (string, error) {
	return leadership.Transfer(ctx, a.Node, to)
}

// rpcHandlers returns the handlers for RPCs from other nodes, in addition to the RPCs that package cluster serves.
func (n *Node) rpcHandlers() map[string]http.Handler {
	handlers := dispatch.Server{Node: n.opts.Config.Node.Name, Scheduler: n.scheduler.Load, Ready: n.ready.Load, Dispatcher: func() *dispatch.Dispatcher { return n.dispatcher }}.Handlers()
	handlers[leadership.Route] = http.HandlerFunc(n.serveTransfer)
	handlers[mirror.RPCPattern] = http.HandlerFunc(n.serveMirror)
	maps.Copy(handlers, n.traces.Handlers())
	return handlers
}

func (n *Node) serveTransfer(w http.ResponseWriter, r *http.Request) {
	if !n.ready.Load() {
		http.Error(w, "the node is starting or stopping", http.StatusServiceUnavailable)
		return
	}
	leadership.Serve(n.cluster, w, r)
}

// Snapshot implements nodes.Cluster.
func (a clusterAdmin) Snapshot(context.Context) error {
	a.RequestTruncation()
	return nil
}

// RecordBackup implements nodes.Cluster.
func (a clusterAdmin) RecordBackup(ctx context.Context, by string, bytes int64) error {
	return command.Do(ctx, a.Node, membership.RecordBackup{Node: a.Identity().Node, Bytes: bytes, By: by})
}

// Backup implements nodes.Cluster.
func (a clusterAdmin) Backup(context.Context) (io.ReadCloser, int64, error) {
	r, size, err := a.OpenBackup()
	return backupReader{r}, size, err
}

// backupReader adapts cluster.BackupReader to nodes.BackupDescriber.
type backupReader struct{ cluster.BackupReader }

// Describe implements nodes.BackupDescriber.
func (b backupReader) Describe() any { return b.Info() }
