package offload

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"bsmtpd/host/objstore"
	"bsmtpd/internal/rpc"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

const (
	rpcPath = "/v1/objects"

	// Route is the pattern under which a node registers Service.ServeHTTP for the other nodes.
	Route = "POST " + rpcPath

	maxRPCBytes    = 64 << 10
	statusTimeout  = 2 * time.Second
	previewTimeout = 5 * time.Second // for the check of a store that is not enabled yet
	controlTimeout = time.Hour       // Disable may delete many objects
)

// The operations of a request. All but the first go to the leader.
const (
	opMember   = "member"
	opProgress = "progress"
	opEnable   = "enable"
	opDrain    = "drain"
	opDisable  = "disable"
	opAdopt    = "adopt"
	opReclaim  = "reclaim"
	opCompact  = "compact"
)

type request struct {
	Op      string `json:"op"`
	Force   bool   `json:"force,omitempty"`
	Probe   *probe `json:"probe,omitempty"`
	Preview bool   `json:"preview,omitempty"` // check the member's settings if no store is enabled
}

type response struct {
	Kind     string       `json:"kind,omitempty"` // of the error
	Error    string       `json:"error,omitempty"`
	Member   MemberStatus `json:"member,omitzero"`
	Progress Progress     `json:"progress,omitzero"`
}

var errNotLeader = mail.Fail(mail.Unavailable, "the cluster is electing a leader; try again")

// ServeHTTP answers another node's request.
func (s *Service) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var req request
	if !rpc.ReadRequest(w, r, &req, maxRPCBytes) {
		return
	}
	resp, err := s.serve(r.Context(), req)
	if err != nil {
		resp.Kind, resp.Error = mail.KindOf(err).String(), err.Error()
	}
	rpc.Respond(w, resp)
}

func (s *Service) serve(ctx context.Context, r request) (resp response, err error) {
	switch {
	case r.Op == opMember:
		resp.Member = s.memberStatus(ctx, r)
	case !s.isLeader.Load() || s.owner.startToken.Load() == nil:
		err = errNotLeader
	case r.Op == opProgress:
		resp.Progress = s.progress()
	default:
		if err = s.execute(ctx, r); errors.Is(err, objstore.ErrDenied) || errors.Is(err, objstore.ErrInvalid) {
			s.access.close() // the next attempt reads the credentials again
		}
		if errors.Is(err, errNotConfigured) {
			err = mail.Failf(mail.Invalid, "node %s: %v", s.deps.Node, err)
		}
	}
	return resp, operatorError(err)
}

// call sends a request to a node, which may be this one.
func (s *Service) call(ctx context.Context, node string, r request, timeout time.Duration) (resp response, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if node == s.deps.Node {
		return s.serve(ctx, r)
	}
	if node == "" || s.cluster.Client() == nil {
		return resp, errNotLeader
	}
	switch err := rpc.Call(ctx, s.cluster.Client(), http.MethodPost, node, rpcPath, r, &resp, maxRPCBytes); {
	case mail.KindOf(err) == mail.NotFound:
		return resp, conflict("node %s runs a version without object storage; upgrade it", node)
	case err != nil:
		return resp, mail.Failf(mail.Unavailable, "cannot reach node %s: %v", node, rpc.Cause(err))
	case resp.Error != "":
		return resp, mail.Fail(mail.ParseKind(resp.Kind), resp.Error)
	}
	return resp, nil
}

// control has the leader carry out a request, and waits until its effect is visible on this node.
func (s *Service) control(ctx context.Context, r request) error {
	if _, err := s.call(ctx, s.cluster.Leader(), r, controlTimeout); err != nil {
		return err
	}
	return s.cluster.CatchUp(ctx)
}

// queryMembers returns the status of all members, this node first. With a probe, each reads it.
func (s *Service) queryMembers(ctx context.Context, p *probe) []MemberStatus {
	timeout := statusTimeout
	if p != nil {
		timeout += requestTimeout
	}
	return s.askMembers(ctx, request{Op: opMember, Probe: p}, timeout)
}

// askMembers sends a request for the member's status to all members, this node first.
func (s *Service) askMembers(ctx context.Context, r request, timeout time.Duration) []MemberStatus {
	nodes := append([]string{s.deps.Node}, s.cluster.PeerNames()...)
	members := make([]MemberStatus, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() {
			resp, err := s.call(ctx, node, r, timeout)
			if members[i] = resp.Member; err != nil {
				members[i] = MemberStatus{Node: node, Error: err.Error()}
			}
		})
	}
	wg.Wait()
	return members
}

func (s *Service) memberStatus(ctx context.Context, r request) MemberStatus {
	m := MemberStatus{Node: s.deps.Node, Reachable: true, Location: s.access.location(), Disk: s.deps.Disk(), Copying: s.cluster.IsCopyingState()}
	record, err := s.record()
	switch {
	case err != nil:
	case r.Probe != nil:
		err = s.tryStore(func(store objstore.Store) error { return r.Probe.read(ctx, store) })
	case r.Preview && record.Mode == body.StoreOff:
		err = s.tryStore(func(store objstore.Store) error {
			return withTimeout(ctx, store, previewTimeout, func(ctx context.Context) error {
				return checkUnused(ctx, store, s.cluster.Identity().Cluster)
			})
		})
	case record.Mode != body.StoreOff:
		_, err = s.access.result()
		m.Misconfigured = isMisconfigured(err)
	}
	if err != nil {
		m.Error = err.Error()
	}
	return m
}

// tryStore calls check with the configured store. After an error, the next use reads the credentials again.
func (s *Service) tryStore(check func(objstore.Store) error) error {
	store, err := s.access.current()
	if err == nil {
		err = check(store)
	}
	if err != nil {
		s.access.close()
	}
	return err
}
