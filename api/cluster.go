package api

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// What a Cluster answers with is told as it is.
type (
	ClusterState   = wire.Cluster
	ClusterMember  = wire.ClusterMember
	ClusterToken   = wire.ClusterToken
	ClusterRemoved = wire.ClusterRemoved
	ClusterBackup  = wire.ClusterBackup
	ClusterRotated = wire.ClusterRotated
)

// The roles of a ClusterMember.
const (
	RoleLeader  = wire.RoleLeader
	RoleVoter   = wire.RoleVoter
	RoleLearner = wire.RoleLearner
	RoleJoining = wire.RoleJoining

	NoAnswer = wire.NoAnswer // the first reason of one that is not reachable
)

// Cluster is the nodes together. Any node can be asked. by is who wants a change, for
// the audit. Errors are *mail.Error.
type Cluster interface {
	// State asks all members. One that does not answer is in the list all the same.
	State(ctx context.Context) (ClusterState, error)

	// MakeToken makes a token that lets so many nodes in; the text is in the answer.
	MakeToken(ctx context.Context, uses int, life time.Duration, by string) (ClusterToken, error)
	// Tokens are those that have not expired, without their texts.
	Tokens(ctx context.Context) ([]ClusterToken, error)
	// DropToken withdraws a token; NotFound where there is none.
	DropToken(ctx context.Context, id, by string) error

	// Remove removes a member, this node too; one that leads hands that over first. It
	// returns when the others go on without it. NotFound: it is no member; Conflict: it
	// cannot be spared.
	Remove(ctx context.Context, node, by, reason string) (ClusterRemoved, error)

	// Rotate gives the cluster another authority. It returns when the nodes that are there
	// have certificates of it, or after a while. Conflict: a node's build is older.
	Rotate(ctx context.Context, by, reason string) (ClusterRotated, error)

	// Transfer lets another node lead, and tells which one does; to empty: the best.
	Transfer(ctx context.Context, to string) (leader string, err error)

	// Snapshot cuts this node's log as far as can be. It returns when that is done, or
	// has begun.
	Snapshot(ctx context.Context) error

	// StepBack lets the cluster do only what the release before knows, so that its nodes
	// can go back to that one after the other. Conflict: a node has gone back already, or
	// there is only one.
	StepBack(ctx context.Context, by string) (changed int, err error)

	// Backup is all of the cluster's mail and settings as of one moment, and how many
	// bytes that are. Whoever closes it early ends it. Of an encrypted one that is not
	// known, -1, and r is Describing.
	Backup(ctx context.Context) (r io.ReadCloser, bytes int64, err error)
	// BackedUp remembers that one has got to the end; State tells of the last.
	BackedUp(ctx context.Context, by string, bytes int64) error
}

// Describing is a backup that says what is in it when it was read to its end.
type Describing interface{ About() any }

// Bounds of what a call may ask for. A backup takes as long as it takes; only each part
// of it has its time (see newLines).
const (
	tokenLife    = time.Hour // of a token, if nothing is said
	maxBackups   = 1         // at a time, for each keeps the rows of its moment on the disk
	backupBuffer = 256 << 10
	noteTime     = 10 * time.Second // for remembering one
)

func (s *Server) registerCluster(a huma.API) {
	const tag = "cluster"
	register(a, needs(anyRows, call("GET", "/cluster", tag, "cluster", "Get the cluster members and their status", ScopeRead)), s.clusterState)
	register(a, call("GET", "/cluster/tokens", tag, "list-cluster-tokens", "List join tokens, without their secrets", ScopeAdmin), s.listClusterTokens)
	register(a, recentOnly(needs(anyRows, call("POST", "/cluster/tokens", tag, "make-cluster-token", "Create a join token", ScopeAdmin))), s.makeClusterToken)
	register(a, needs(anyRows, call("DELETE", "/cluster/tokens/{id}", tag, "drop-cluster-token", "Revoke a join token", ScopeAdmin)), s.dropClusterToken)
	register(a, needs(anyRows, call("DELETE", "/cluster/members/{node}", tag, "remove-member", "Remove a node and revoke its certificates; rejoining requires an empty data directory and a new token", ScopeAdmin)), s.removeMember)
	register(a, needs(anyRows, call("POST", "/cluster/transfer", tag, "transfer", "Transfer leadership to another node", ScopeAdmin)), s.transfer)
	register(a, recentOnly(needs(anyRows, call("POST", "/cluster/rotate", tag, "rotate", "Rotate the cluster CA", ScopeAdmin))), s.rotate)
	register(a, needs(anyRows, call("POST", "/cluster/downgrade", tag, "downgrade", "Lower the protocol version so that nodes can be rolled back to the previous release", ScopeAdmin)), s.downgrade)
	register(a, needs(anyRows, call("POST", "/cluster/snapshot", tag, "snapshot", "Take a snapshot and compact this node's Raft log", ScopeAdmin)), s.snapshot)
	backup := call("GET", "/cluster/backup", tag, "backup", "Download a consistent online backup. The "+wire.BackupBytes+" header contains its size and the "+wire.BackupSHA256+
		" trailer its SHA-256; without that trailer the backup is incomplete. A node with encryption at rest sends the "+wire.BackupEncrypted+
		" header instead of the size, and describes the contents in the "+wire.BackupAbout+" trailer", ScopeAdmin)
	register(a, recentOnly(backup), s.backup)
}

func (s *Server) clusterState(ctx context.Context, _ *struct{}) (*body[wire.Cluster], error) {
	c, err := s.deps.Cluster.State(ctx)
	if c.Members == nil {
		c.Members = []wire.ClusterMember{}
	}
	return &body[wire.Cluster]{c}, err
}

func (s *Server) listClusterTokens(ctx context.Context, _ *struct{}) (*body[[]wire.ClusterToken], error) {
	all, err := s.deps.Cluster.Tokens(ctx)
	out := []wire.ClusterToken{}
	for _, t := range all {
		t.Token = "" // whatever the other side says
		out = append(out, t)
	}
	return &body[[]wire.ClusterToken]{out}, err
}

func (s *Server) makeClusterToken(ctx context.Context, in *struct{ Body wire.ClusterTokenOrder }) (*body[wire.ClusterToken], error) {
	life := cmp.Or(time.Duration(in.Body.LifeSeconds)*time.Second, tokenLife)
	t, err := s.deps.Cluster.MakeToken(ctx, cmp.Or(in.Body.Uses, 1), life, callerOf(ctx).Name)
	return &body[wire.ClusterToken]{t}, err
}

func (s *Server) dropClusterToken(ctx context.Context, in *struct {
	ID string `path:"id" maxLength:"64"`
}) (*struct{}, error) {
	return nil, s.deps.Cluster.DropToken(ctx, in.ID, callerOf(ctx).Name)
}

func (s *Server) removeMember(ctx context.Context, in *struct {
	Node   string `path:"node" maxLength:"63"`
	Reason string `query:"reason" maxLength:"500" doc:"reason to record in the audit log"`
}) (*body[wire.ClusterRemoved], error) {
	r, err := s.deps.Cluster.Remove(ctx, in.Node, callerOf(ctx).Name, in.Reason)
	return &body[wire.ClusterRemoved]{r}, err
}

func (s *Server) transfer(ctx context.Context, in *struct{ Body wire.ClusterTransfer }) (*body[wire.ClusterLeader], error) {
	leader, err := s.deps.Cluster.Transfer(ctx, in.Body.To)
	if err == nil {
		s.log.Info("leadership transferred", "to", leader, "by", callerOf(ctx).Name)
	}
	return &body[wire.ClusterLeader]{wire.ClusterLeader{Leader: leader}}, err
}

func (s *Server) rotate(ctx context.Context, in *struct{ Body wire.ClusterRotate }) (*body[wire.ClusterRotated], error) {
	r, err := s.deps.Cluster.Rotate(ctx, callerOf(ctx).Name, in.Body.Reason)
	return &body[wire.ClusterRotated]{r}, err
}

func (s *Server) snapshot(ctx context.Context, _ *struct{}) (*struct{}, error) {
	return nil, s.deps.Cluster.Snapshot(ctx)
}

func (s *Server) downgrade(ctx context.Context, _ *struct{}) (*body[wire.ClusterDowngrade], error) {
	changed, err := s.deps.Cluster.StepBack(ctx, callerOf(ctx).Name)
	return &body[wire.ClusterDowngrade]{wire.ClusterDowngrade{Changed: changed}}, err
}

// backup streams what the cluster gives. Errors before the first byte are told as
// those of other calls; afterwards the connection breaks off, and there is no trailer.
func (s *Server) backup(ctx context.Context, _ *struct{}) (*huma.StreamResponse, error) {
	select {
	case s.backups <- struct{}{}:
	default:
		return nil, mail.Fail(mail.Limit, "a backup is already running on this node; wait for it to finish, or use another node")
	}
	r, bytes, err := s.deps.Cluster.Backup(ctx)
	if err != nil {
		<-s.backups
		return nil, err
	}
	return &huma.StreamResponse{Body: func(hctx huma.Context) {
		defer func() { <-s.backups }()
		defer r.Close()
		began := time.Now()
		_, w := humago.Unwrap(hctx)
		hctx.SetHeader("Content-Type", "application/octet-stream")
		hctx.SetHeader("Trailer", wire.BackupSHA256)
		if bytes < 0 {
			hctx.SetHeader(wire.BackupEncrypted, "yes")
			hctx.AppendHeader("Trailer", wire.BackupAbout)
		} else {
			hctx.SetHeader(wire.BackupBytes, strconv.FormatInt(bytes, 10))
		}
		sum := sha256.New()
		n, err := io.CopyBuffer(deadlineWriter{w, s.newLines(w)}, io.TeeReader(onlyReader{r}, sum), make([]byte, backupBuffer))
		if err == nil && bytes >= 0 && n != bytes {
			err = fmt.Errorf("got %d bytes, expected %d", n, bytes)
		}
		if err != nil {
			s.log.Error("backup interrupted", "by", callerOf(ctx).Name, "bytes", n, "error", err)
			panic(http.ErrAbortHandler)
		}
		if d, ok := r.(Describing); ok && bytes < 0 {
			about, _ := json.Marshal(d.About()) // without it the client says so
			w.Header().Set(wire.BackupAbout, string(about))
		}
		w.Header().Set(wire.BackupSHA256, hex.EncodeToString(sum.Sum(nil)))
		s.log.Info("backup completed", "by", callerOf(ctx).Name, "bytes", n, "took", time.Since(began))
		note, cancel := context.WithTimeout(ctx, noteTime)
		defer cancel()
		if err := s.deps.Cluster.BackedUp(note, callerOf(ctx).Name, n); err != nil { // it is good nevertheless
			s.log.Warn("cannot record the backup in the cluster state", "error", err)
		}
	}}, nil
}

// onlyReader hides what else a reader can, so that io.CopyBuffer reads it in parts:
// each has its own time.
type onlyReader struct{ io.Reader }

// alone is the Cluster of a Server that has none.
type alone struct{}

var _ Cluster = alone{}

var errAlone = mail.Fail(mail.Conflict, "this server is not part of a cluster")

func (alone) State(context.Context) (ClusterState, error) { return ClusterState{}, errAlone }
func (alone) MakeToken(context.Context, int, time.Duration, string) (ClusterToken, error) {
	return ClusterToken{}, errAlone
}
func (alone) Tokens(context.Context) ([]ClusterToken, error)  { return nil, errAlone }
func (alone) DropToken(context.Context, string, string) error { return errAlone }
func (alone) Remove(context.Context, string, string, string) (ClusterRemoved, error) {
	return ClusterRemoved{}, errAlone
}
func (alone) Rotate(context.Context, string, string) (ClusterRotated, error) {
	return ClusterRotated{}, errAlone
}
func (alone) Transfer(context.Context, string) (string, error)     { return "", errAlone }
func (alone) Snapshot(context.Context) error                       { return errAlone }
func (alone) BackedUp(context.Context, string, int64) error        { return errAlone }
func (alone) StepBack(context.Context, string) (int, error)        { return 0, errAlone }
func (alone) Backup(context.Context) (io.ReadCloser, int64, error) { return nil, 0, errAlone }
