// Package clusteradmin performs the cluster operations that the API offers: status, join tokens, node removal, CA
// rotation, leadership transfer, log compaction, protocol changes and backups. [Admin] implements them on a
// [cluster.Node]. [EncryptionToWire] and [SandboxToWire] convert a node's status to its API form, and
// [CatchUpMonitor] logs and measures its catch-up.
package clusteradmin

import (
	"context"
	"io"
	"time"

	"bsmtpd/api/nodes"
	"bsmtpd/api/wire"
	"bsmtpd/cluster"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/consensus/leadership"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// Admin implements nodes.Cluster, the API's cluster administration interface.
type Admin struct {
	*cluster.Node
	Backups Backups // may be nil
}

// Backups tracks which backups can be restored.
type Backups interface {
	RecordFile(info dump.Info, key string)
	Recovery() *wire.Recovery
}

var _ nodes.Cluster = Admin{}

const (
	caWaitTimeout  = 5 * time.Second // how long CreateToken waits for a new cluster's CA
	caPollInterval = 100 * time.Millisecond
)

// CreateToken implements nodes.Cluster.
func (a Admin) CreateToken(ctx context.Context, uses int, ttl time.Duration, by string) (wire.ClusterToken, error) {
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
func (a Admin) Tokens(context.Context) ([]wire.ClusterToken, error) {
	tokens, err := a.Membership().Tokens()
	if err != nil && mail.KindOf(err) != mail.Broken { // a damaged record must not hide the other tokens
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
func (a Admin) RevokeToken(ctx context.Context, id, by string) error {
	return command.Do(ctx, a.Node, membership.RevokeToken{ID: id, By: by})
}

// Remove implements nodes.Cluster.
func (a Admin) Remove(ctx context.Context, node, by, reason string, force bool) (wire.ClusterRemoved, error) {
	r, err := a.RemoveMember(ctx, membership.RemoveMember{Node: node, By: by, Reason: reason}, force)
	if err != nil {
		return wire.ClusterRemoved{}, err
	}
	return wire.ClusterRemoved{Node: r.Member.Node, Tokens: r.Tokens}, nil
}

// Rotate implements nodes.Cluster. It replaces the cluster CA.
func (a Admin) Rotate(ctx context.Context, by, reason string) (wire.ClusterRotated, error) {
	r, err := a.Node.RotateCA(ctx, by, reason)
	return wire.ClusterRotated{Tokens: r.RevokedTokens, Pending: r.Pending}, err
}

// Finalize implements nodes.Cluster.
func (a Admin) Finalize(ctx context.Context, by string) (wire.ClusterFinalized, error) {
	changed, err := a.Node.Finalize(ctx, by)
	return wire.ClusterFinalized{Changed: changed, Protocol: machine.ProtocolVersion}, err
}

// Transfer implements nodes.Cluster. It transfers leadership and returns the new leader.
func (a Admin) Transfer(ctx context.Context, to string) (string, error) {
	return leadership.Transfer(ctx, a.Node, to)
}

// Snapshot implements nodes.Cluster. It requests a snapshot and truncation of the Raft log, and does not wait.
func (a Admin) Snapshot(context.Context) error {
	a.RequestTruncation()
	return nil
}

// RecordBackup implements nodes.Cluster.
func (a Admin) RecordBackup(ctx context.Context, by string, bytes int64) error {
	return command.Do(ctx, a.Node, membership.RecordBackup{Node: a.Identity().Node, Bytes: bytes, By: by})
}

// Backup implements nodes.Cluster.
func (a Admin) Backup(ctx context.Context) (io.ReadCloser, int64, error) {
	var key string
	if e := a.Encryption(); e.On {
		key = e.Key
	}
	r, size, err := a.OpenBackup()
	if err == nil {
		context.AfterFunc(ctx, func() { r.Close() }) // ends a read that waits for the object store
	}
	return backupReader{r, a.Backups, key}, size, err
}

// backupReader adapts cluster.BackupReader to nodes.BackupDescriber.
type backupReader struct {
	cluster.BackupReader
	backups Backups // may be nil
	key     string  // the name of the key that encrypts the backup
}

// Read implements io.Reader. It records the backup at its end.
func (b backupReader) Read(p []byte) (int, error) {
	n, err := b.BackupReader.Read(p)
	if err == io.EOF && b.backups != nil {
		b.backups.RecordFile(b.Info(), b.key)
	}
	return n, err
}

// Describe implements nodes.BackupDescriber.
func (b backupReader) Describe() any { return b.Info() }
