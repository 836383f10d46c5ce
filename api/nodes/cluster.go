package nodes

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Cluster administers the cluster. Its methods work on any node. The by parameter names the caller in the audit
// log. Errors are *mail.Error.
type Cluster interface {
	// State queries all members for their status. Members that do not respond are still listed.
	State(ctx context.Context) (wire.Cluster, error)

	// CreateToken creates a join token that admits up to uses nodes. The result contains its secret.
	CreateToken(ctx context.Context, uses int, lifetime time.Duration, by string) (wire.ClusterToken, error)
	// Tokens returns the unexpired join tokens, without their secrets.
	Tokens(ctx context.Context) ([]wire.ClusterToken, error)
	// RevokeToken revokes a join token. It returns mail.NotFound if the token does not exist.
	RevokeToken(ctx context.Context, id, by string) error

	// Remove removes a member, which may be this node. A leader transfers leadership first. Remove returns once the
	// cluster operates without the member. It returns mail.NotFound if the node is not a member, and mail.Conflict
	// if the cluster cannot do without it. force skips the check that the remaining voters have a quorum.
	Remove(ctx context.Context, node, by, reason string, force bool) (wire.ClusterRemoved, error)

	// Rotate replaces the cluster CA. It returns when all reachable nodes have certificates from the new CA, or
	// after a timeout.
	Rotate(ctx context.Context, by, reason string) (wire.ClusterRotated, error)

	// Transfer transfers leadership to the node to, or to the best candidate if to is empty. It returns the new
	// leader.
	Transfer(ctx context.Context, to string) (leader string, err error)

	// Snapshot compacts this node's Raft log as far as possible. It may return while the compaction is still
	// running.
	Snapshot(ctx context.Context) error

	// Finalize ends the rollback window, if there is one. It returns mail.Conflict if that is not possible yet.
	Finalize(ctx context.Context, by string) (wire.ClusterFinalized, error)

	// Backup returns a consistent snapshot of the cluster's mail and settings, and its size in bytes. Closing r
	// early cancels the backup. For an encrypted backup, size is -1 (unknown) and r implements BackupDescriber.
	Backup(ctx context.Context) (r io.ReadCloser, size int64, err error)
	// RecordBackup records a completed backup. State reports the latest one.
	RecordBackup(ctx context.Context, by string, size int64) error
}

// BackupDescriber is a backup stream that can describe its contents after it has been read to the end.
type BackupDescriber interface{ Describe() any }

// Defaults and limits of the cluster endpoints. A backup has no overall timeout, only a timeout per write (see
// endpoint.Streamer.Writer).
const (
	defaultTokenLifetime = time.Hour // for join tokens
	MaxConcurrentBackups = 1         // each backup pins a snapshot of the state store on disk
	backupBufferSize     = 256 << 10
	recordBackupTimeout  = 10 * time.Second
)

// ClusterHandler serves cluster membership, backups and encryption key rotation.
type ClusterHandler struct {
	Log         *slog.Logger
	RotateKey   func() (wire.Encryption, error)                             // may be nil
	Adopt       func(ctx context.Context, by string) (wire.Adoption, error) // may be nil
	Cluster     Cluster
	BackupSlots chan struct{} // semaphore with capacity MaxConcurrentBackups

	Streams *endpoint.Streamer
}

// RegisterCluster adds the cluster endpoints to the API.
func (h *ClusterHandler) RegisterCluster(a huma.API) {
	g := endpoint.NewGroup(a, "cluster")
	stale := g.WithFreshness(endpoint.AllowStale)
	stale.WithReadScope().Handle("GET", "/cluster", "cluster", "Get the cluster members and their status", h.clusterState)
	g.Handle("GET", "/cluster/tokens", "list-cluster-tokens", "List join tokens, without their secrets", h.listClusterTokens)
	stale.RequireRecentLogin().Handle("POST", "/cluster/tokens", "make-cluster-token", "Create a join token", h.createClusterToken)
	stale.Handle("DELETE", "/cluster/tokens/{id}", "drop-cluster-token", "Revoke a join token", h.revokeClusterToken)
	stale.Handle("DELETE", "/cluster/members/{node}", "remove-member",
		"Remove a node and revoke its certificates; rejoining requires an empty data directory and a new token", h.removeMember)
	stale.Handle("POST", "/cluster/transfer", "transfer", "Transfer leadership to another node", h.transferLeadership)
	stale.RequireRecentLogin().Handle("POST", "/cluster/rotate", "rotate", "Rotate the cluster CA", h.rotateCA)
	stale.Handle("POST", "/cluster/snapshot", "snapshot", "Take a snapshot and compact this node's Raft log", h.snapshot)
	g.RequireRecentLogin().Handle("POST", "/cluster/adopt", "adopt-cluster",
		"Make this cluster the owner of its backups, account moves and object store", h.adopt)
	g.Handle("POST", "/cluster/finalize", "finalize", "Finalize an upgrade, after which it cannot be rolled back", h.finalize)
	g.RequireRecentLogin().Handle("GET", "/cluster/backup", "backup",
		"Download a consistent online backup. The "+wire.BackupBytes+" header contains its size and the "+wire.BackupSHA256+
			" trailer its SHA-256; without that trailer the backup is incomplete. A node with encryption at rest sends the "+wire.BackupEncrypted+
			" header instead of the size, and describes the contents in the "+wire.BackupAbout+" trailer", h.backup)
}

func (h *ClusterHandler) clusterState(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.Cluster], error) {
	c, err := h.Cluster.State(ctx)
	if c.Members == nil {
		c.Members = []wire.ClusterMember{}
	}
	return endpoint.Respond(c), err
}

func (h *ClusterHandler) adopt(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.Adoption], error) {
	if h.Adopt == nil {
		return nil, mail.Fail(mail.Conflict, "this server has nothing to adopt")
	}
	adoption, err := h.Adopt(ctx, endpoint.CallerOf(ctx).Name)
	return endpoint.Respond(adoption), err
}

func (h *ClusterHandler) listClusterTokens(ctx context.Context, _ *struct{}) (*endpoint.Response[[]wire.ClusterToken], error) {
	tokens, err := h.Cluster.Tokens(ctx)
	out := []wire.ClusterToken{}
	for _, t := range tokens {
		t.Token = "" // never list a secret, even if the Cluster returned one
		out = append(out, t)
	}
	return endpoint.Respond(out), err
}

func (h *ClusterHandler) createClusterToken(ctx context.Context, in *struct{ Body wire.ClusterTokenRequest }) (*endpoint.Response[wire.ClusterToken], error) {
	lifetime := cmp.Or(time.Duration(in.Body.LifeSeconds)*time.Second, defaultTokenLifetime)
	t, err := h.Cluster.CreateToken(ctx, cmp.Or(in.Body.Uses, 1), lifetime, endpoint.CallerOf(ctx).Name)
	return endpoint.Respond(t), err
}

func (h *ClusterHandler) revokeClusterToken(ctx context.Context, in *struct {
	ID string `path:"id" maxLength:"64"`
}) (*struct{}, error) {
	return nil, h.Cluster.RevokeToken(ctx, in.ID, endpoint.CallerOf(ctx).Name)
}

func (h *ClusterHandler) removeMember(ctx context.Context, in *struct {
	Node   string `path:"node" maxLength:"63"`
	Reason string `query:"reason" maxLength:"500" doc:"reason to record in the audit log"`
	Force  bool   `query:"force" doc:"remove the node even if the remaining voters that respond are no majority"`
}) (*endpoint.Response[wire.ClusterRemoved], error) {
	r, err := h.Cluster.Remove(ctx, in.Node, endpoint.CallerOf(ctx).Name, in.Reason, in.Force)
	return endpoint.Respond(r), err
}

func (h *ClusterHandler) transferLeadership(ctx context.Context, in *struct{ Body wire.ClusterTransfer }) (*endpoint.Response[wire.ClusterLeader], error) {
	leader, err := h.Cluster.Transfer(ctx, in.Body.To)
	if err == nil {
		h.Log.Info("leadership transferred", "to", leader, "by", endpoint.CallerOf(ctx).Name)
	}
	return endpoint.Respond(wire.ClusterLeader{Leader: leader}), err
}

func (h *ClusterHandler) rotateCA(ctx context.Context, in *struct{ Body wire.ClusterRotate }) (*endpoint.Response[wire.ClusterRotated], error) {
	r, err := h.Cluster.Rotate(ctx, endpoint.CallerOf(ctx).Name, in.Body.Reason)
	return endpoint.Respond(r), err
}

func (h *ClusterHandler) snapshot(ctx context.Context, _ *struct{}) (*struct{}, error) {
	return nil, h.Cluster.Snapshot(ctx)
}

func (h *ClusterHandler) finalize(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.ClusterFinalized], error) {
	f, err := h.Cluster.Finalize(ctx, endpoint.CallerOf(ctx).Name)
	return endpoint.Respond(f), err
}

// backup streams a backup to the client. An error before the first byte produces a normal error response. A later
// error aborts the connection, so the client gets no checksum trailer.
func (h *ClusterHandler) backup(ctx context.Context, _ *struct{}) (*huma.StreamResponse, error) {
	select {
	case h.BackupSlots <- struct{}{}:
	default:
		return nil, mail.Fail(mail.Limit, "a backup is already running on this node; wait for it to finish, or use another node")
	}
	r, size, err := h.Cluster.Backup(ctx)
	if err != nil {
		<-h.BackupSlots
		return nil, err
	}
	return &huma.StreamResponse{Body: func(hctx huma.Context) {
		defer func() { <-h.BackupSlots }()
		defer r.Close()
		start := time.Now()
		_, w := humago.Unwrap(hctx)
		hctx.SetHeader("Content-Type", "application/octet-stream")
		hctx.SetHeader("Trailer", wire.BackupSHA256)
		if size < 0 {
			hctx.SetHeader(wire.BackupEncrypted, "yes")
			hctx.AppendHeader("Trailer", wire.BackupAbout)
		} else {
			hctx.SetHeader(wire.BackupBytes, strconv.FormatInt(size, 10))
		}
		sum := sha256.New()
		n, err := io.CopyBuffer(h.Streams.Writer(w), io.TeeReader(onlyReader{r}, sum), make([]byte, backupBufferSize))
		if err == nil && size >= 0 && n != size {
			err = fmt.Errorf("got %d bytes, expected %d", n, size)
		}
		if err != nil {
			h.Log.Error("backup interrupted", "by", endpoint.CallerOf(ctx).Name, "bytes", n, "error", err)
			panic(http.ErrAbortHandler)
		}
		if d, ok := r.(BackupDescriber); ok && size < 0 {
			description, _ := json.Marshal(d.Describe()) // the client reports a missing description
			w.Header().Set(wire.BackupAbout, string(description))
		}
		w.Header().Set(wire.BackupSHA256, hex.EncodeToString(sum.Sum(nil)))
		h.Log.Info("backup completed", "by", endpoint.CallerOf(ctx).Name, "bytes", n, "took", time.Since(start))
		recordCtx, cancel := context.WithTimeout(ctx, recordBackupTimeout)
		defer cancel()
		if err := h.Cluster.RecordBackup(recordCtx, endpoint.CallerOf(ctx).Name, n); err != nil { // the backup is still valid
			h.Log.Warn("cannot record the backup in the cluster state", "error", err)
		}
	}}, nil
}

// onlyReader hides a reader's other methods, such as WriteTo, so that io.CopyBuffer copies in chunks and each chunk
// gets its own write timeout.
type onlyReader struct{ io.Reader }

// Standalone implements Cluster for a server that is not part of a cluster. All its methods return ErrStandalone.
type Standalone struct{}

var _ Cluster = Standalone{}

var ErrStandalone = mail.Fail(mail.Conflict, "this server is not part of a cluster")

func (Standalone) State(context.Context) (wire.Cluster, error) { return wire.Cluster{}, ErrStandalone }
func (Standalone) CreateToken(context.Context, int, time.Duration, string) (wire.ClusterToken, error) {
	return wire.ClusterToken{}, ErrStandalone
}
func (Standalone) Tokens(context.Context) ([]wire.ClusterToken, error) { return nil, ErrStandalone }
func (Standalone) RevokeToken(context.Context, string, string) error   { return ErrStandalone }
func (Standalone) Remove(context.Context, string, string, string, bool) (wire.ClusterRemoved, error) {
	return wire.ClusterRemoved{}, ErrStandalone
}
func (Standalone) Rotate(context.Context, string, string) (wire.ClusterRotated, error) {
	return wire.ClusterRotated{}, ErrStandalone
}
func (Standalone) Finalize(context.Context, string) (wire.ClusterFinalized, error) {
	return wire.ClusterFinalized{}, ErrStandalone
}
func (Standalone) Transfer(context.Context, string) (string, error)     { return "", ErrStandalone }
func (Standalone) Snapshot(context.Context) error                       { return ErrStandalone }
func (Standalone) RecordBackup(context.Context, string, int64) error    { return ErrStandalone }
func (Standalone) Backup(context.Context) (io.ReadCloser, int64, error) { return nil, 0, ErrStandalone }
