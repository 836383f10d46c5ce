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

// Cluster is the nodes together. Any node can be asked. by is who wants a change, for
// the audit. Errors are *mail.Error.
type Cluster interface {
	// State asks all members. One that does not answer is in the list all the same.
	State(ctx context.Context) (wire.Cluster, error)

	// CreateToken makes a token that lets so many nodes in; the text is in the answer.
	CreateToken(ctx context.Context, uses int, lifetime time.Duration, by string) (wire.ClusterToken, error)
	// Tokens are those that have not expired, without their texts.
	Tokens(ctx context.Context) ([]wire.ClusterToken, error)
	// RevokeToken withdraws a token; NotFound where there is none.
	RevokeToken(ctx context.Context, id, by string) error

	// Remove removes a member, this node too; one that leads hands that over first. It
	// returns when the others go on without it. NotFound: it is no member; Conflict: it
	// cannot be spared.
	Remove(ctx context.Context, node, by, reason string) (wire.ClusterRemoved, error)

	// Rotate gives the cluster another authority. It returns when the nodes that are there
	// have certificates of it, or after a while. Conflict: a node's build is older.
	Rotate(ctx context.Context, by, reason string) (wire.ClusterRotated, error)

	// Transfer lets another node lead, and tells which one does; to empty: the best.
	Transfer(ctx context.Context, to string) (leader string, err error)

	// Snapshot cuts this node's log as far as can be. It returns when that is done, or
	// has begun.
	Snapshot(ctx context.Context) error

	// LowerProtocol lets the cluster do only what the release before knows, so that its nodes
	// can go back to that one after the other. Conflict: a node has gone back already, or
	// there is only one.
	LowerProtocol(ctx context.Context, by string) (changed int, err error)

	// Backup is all of the cluster's mail and settings as of one moment, and how many
	// bytes that are. Whoever closes it early ends it. Of an encrypted one that is not
	// known, -1, and r is Describing.
	Backup(ctx context.Context) (r io.ReadCloser, size int64, err error)
	// RecordBackup remembers that one has got to the end; State tells of the last.
	RecordBackup(ctx context.Context, by string, size int64) error
}

// BackupDescriber is a backup that says what is in it when it was read to its end.
type BackupDescriber interface{ Describe() any }

// Bounds of what a call may ask for. A backup takes as long as it takes; only each part
// of it has its time (see NewLines).
const (
	defaultTokenLifetime = time.Hour // of a token, if nothing is said
	MaxConcurrentBackups = 1         // at a time, for each keeps the rows of its moment on the disk
	backupBufferSize     = 256 << 10
	recordBackupTimeout  = 10 * time.Second // for remembering one
)

// ClusterHandler serves cluster membership, backups and encryption key rotation.
type ClusterHandler struct {
	Log         *slog.Logger
	RotateKey   func() (wire.Encryption, error) // may be nil
	Cluster     Cluster
	BackupSlots chan struct{} // semaphore with capacity MaxConcurrentBackups

	Streams *endpoint.Streamer
}

// RegisterCluster adds the cluster endpoints to the API.
func (h *ClusterHandler) RegisterCluster(a huma.API) {
	const tag = "cluster"
	endpoint.Register(a, endpoint.WithFreshness(endpoint.AllowStale, endpoint.Operation("GET", "/cluster", tag, "cluster", "Get the cluster members and their status", endpoint.ScopeRead)), h.clusterState)
	endpoint.Register(a, endpoint.Operation("GET", "/cluster/tokens", tag, "list-cluster-tokens", "List join tokens, without their secrets", endpoint.ScopeAdmin), h.listClusterTokens)
	endpoint.Register(a, endpoint.RequireRecentLogin(endpoint.WithFreshness(endpoint.AllowStale, endpoint.Operation("POST", "/cluster/tokens", tag, "make-cluster-token", "Create a join token", endpoint.ScopeAdmin))), h.createClusterToken)
	endpoint.Register(a, endpoint.WithFreshness(endpoint.AllowStale, endpoint.Operation("DELETE", "/cluster/tokens/{id}", tag, "drop-cluster-token", "Revoke a join token", endpoint.ScopeAdmin)), h.revokeClusterToken)
	endpoint.Register(a, endpoint.WithFreshness(endpoint.AllowStale, endpoint.Operation("DELETE", "/cluster/members/{node}", tag, "remove-member", "Remove a node and revoke its certificates; rejoining requires an empty data directory and a new token", endpoint.ScopeAdmin)), h.removeMember)
	endpoint.Register(a, endpoint.WithFreshness(endpoint.AllowStale, endpoint.Operation("POST", "/cluster/transfer", tag, "transfer", "Transfer leadership to another node", endpoint.ScopeAdmin)), h.transferLeadership)
	endpoint.Register(a, endpoint.RequireRecentLogin(endpoint.WithFreshness(endpoint.AllowStale, endpoint.Operation("POST", "/cluster/rotate", tag, "rotate", "Rotate the cluster CA", endpoint.ScopeAdmin))), h.rotateCA)
	endpoint.Register(a, endpoint.WithFreshness(endpoint.AllowStale, endpoint.Operation("POST", "/cluster/downgrade", tag, "downgrade", "Lower the protocol version so that nodes can be rolled back to the previous release", endpoint.ScopeAdmin)), h.downgrade)
	endpoint.Register(a, endpoint.WithFreshness(endpoint.AllowStale, endpoint.Operation("POST", "/cluster/snapshot", tag, "snapshot", "Take a snapshot and compact this node's Raft log", endpoint.ScopeAdmin)), h.snapshot)
	backup := endpoint.Operation("GET", "/cluster/backup", tag, "backup", "Download a consistent online backup. The "+wire.BackupBytes+" header contains its size and the "+wire.BackupSHA256+
		" trailer its SHA-256; without that trailer the backup is incomplete. A node with encryption at rest sends the "+wire.BackupEncrypted+
		" header instead of the size, and describes the contents in the "+wire.BackupAbout+" trailer", endpoint.ScopeAdmin)
	endpoint.Register(a, endpoint.RequireRecentLogin(backup), h.backup)
}

func (h *ClusterHandler) clusterState(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.Cluster], error) {
	c, err := h.Cluster.State(ctx)
	if c.Members == nil {
		c.Members = []wire.ClusterMember{}
	}
	return &endpoint.Response[wire.Cluster]{Body: c}, err
}

func (h *ClusterHandler) listClusterTokens(ctx context.Context, _ *struct{}) (*endpoint.Response[[]wire.ClusterToken], error) {
	tokens, err := h.Cluster.Tokens(ctx)
	out := []wire.ClusterToken{}
	for _, t := range tokens {
		t.Token = "" // whatever the other side says
		out = append(out, t)
	}
	return &endpoint.Response[[]wire.ClusterToken]{Body: out}, err
}

func (h *ClusterHandler) createClusterToken(ctx context.Context, in *struct{ Body wire.ClusterTokenOrder }) (*endpoint.Response[wire.ClusterToken], error) {
	lifetime := cmp.Or(time.Duration(in.Body.LifeSeconds)*time.Second, defaultTokenLifetime)
	t, err := h.Cluster.CreateToken(ctx, cmp.Or(in.Body.Uses, 1), lifetime, endpoint.CallerOf(ctx).Name)
	return &endpoint.Response[wire.ClusterToken]{Body: t}, err
}

func (h *ClusterHandler) revokeClusterToken(ctx context.Context, in *struct {
	ID string `path:"id" maxLength:"64"`
}) (*struct{}, error) {
	return nil, h.Cluster.RevokeToken(ctx, in.ID, endpoint.CallerOf(ctx).Name)
}

func (h *ClusterHandler) removeMember(ctx context.Context, in *struct {
	Node   string `path:"node" maxLength:"63"`
	Reason string `query:"reason" maxLength:"500" doc:"reason to record in the audit log"`
}) (*endpoint.Response[wire.ClusterRemoved], error) {
	r, err := h.Cluster.Remove(ctx, in.Node, endpoint.CallerOf(ctx).Name, in.Reason)
	return &endpoint.Response[wire.ClusterRemoved]{Body: r}, err
}

func (h *ClusterHandler) transferLeadership(ctx context.Context, in *struct{ Body wire.ClusterTransfer }) (*endpoint.Response[wire.ClusterLeader], error) {
	leader, err := h.Cluster.Transfer(ctx, in.Body.To)
	if err == nil {
		h.Log.Info("leadership transferred", "to", leader, "by", endpoint.CallerOf(ctx).Name)
	}
	return &endpoint.Response[wire.ClusterLeader]{Body: wire.ClusterLeader{Leader: leader}}, err
}

func (h *ClusterHandler) rotateCA(ctx context.Context, in *struct{ Body wire.ClusterRotate }) (*endpoint.Response[wire.ClusterRotated], error) {
	r, err := h.Cluster.Rotate(ctx, endpoint.CallerOf(ctx).Name, in.Body.Reason)
	return &endpoint.Response[wire.ClusterRotated]{Body: r}, err
}

func (h *ClusterHandler) snapshot(ctx context.Context, _ *struct{}) (*struct{}, error) {
	return nil, h.Cluster.Snapshot(ctx)
}

func (h *ClusterHandler) downgrade(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.ClusterDowngrade], error) {
	changed, err := h.Cluster.LowerProtocol(ctx, endpoint.CallerOf(ctx).Name)
	return &endpoint.Response[wire.ClusterDowngrade]{Body: wire.ClusterDowngrade{Changed: changed}}, err
}

// backup streams what the cluster gives. Errors before the first byte are told as
// those of other calls; afterwards the connection breaks off, and there is no trailer.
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
			description, _ := json.Marshal(d.Describe()) // without it the client says so
			w.Header().Set(wire.BackupAbout, string(description))
		}
		w.Header().Set(wire.BackupSHA256, hex.EncodeToString(sum.Sum(nil)))
		h.Log.Info("backup completed", "by", endpoint.CallerOf(ctx).Name, "bytes", n, "took", time.Since(start))
		recordCtx, cancel := context.WithTimeout(ctx, recordBackupTimeout)
		defer cancel()
		if err := h.Cluster.RecordBackup(recordCtx, endpoint.CallerOf(ctx).Name, n); err != nil { // it is good nevertheless
			h.Log.Warn("cannot record the backup in the cluster state", "error", err)
		}
	}}, nil
}

// onlyReader hides what else a reader can, so that io.CopyBuffer reads it in parts:
// each has its own time.
type onlyReader struct{ io.Reader }

// Standalone is the Cluster of a Server that has none.
type Standalone struct{}

var _ Cluster = Standalone{}

var ErrStandalone = mail.Fail(mail.Conflict, "this server is not part of a cluster")

func (Standalone) State(context.Context) (wire.Cluster, error) { return wire.Cluster{}, ErrStandalone }
func (Standalone) CreateToken(context.Context, int, time.Duration, string) (wire.ClusterToken, error) {
	return wire.ClusterToken{}, ErrStandalone
}
func (Standalone) Tokens(context.Context) ([]wire.ClusterToken, error) { return nil, ErrStandalone }
func (Standalone) RevokeToken(context.Context, string, string) error   { return ErrStandalone }
func (Standalone) Remove(context.Context, string, string, string) (wire.ClusterRemoved, error) {
	return wire.ClusterRemoved{}, ErrStandalone
}
func (Standalone) Rotate(context.Context, string, string) (wire.ClusterRotated, error) {
	return wire.ClusterRotated{}, ErrStandalone
}
func (Standalone) Transfer(context.Context, string) (string, error)     { return "", ErrStandalone }
func (Standalone) Snapshot(context.Context) error                       { return ErrStandalone }
func (Standalone) RecordBackup(context.Context, string, int64) error    { return ErrStandalone }
func (Standalone) LowerProtocol(context.Context, string) (int, error)   { return 0, ErrStandalone }
func (Standalone) Backup(context.Context) (io.ReadCloser, int64, error) { return nil, 0, ErrStandalone }
