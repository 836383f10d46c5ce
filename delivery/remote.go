package delivery

import (
	"context"
	"errors"
	"fmt"

	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Assignment is the leader's request that a node run a session. It grants no rights: the node claims the queue
// itself, and the replicated state decides which session gets it.
type Assignment struct {
	session.Request
	Backlog bool `json:"crowded,omitempty"` // other queues are waiting for a slot; see Config.Linger

	// Probe, if set, requests only a connection to this server of the queue; see nodeProbe.
	Probe session.Server `json:"probe,omitzero"`
}

// Report is the result of an assigned session, as returned to the leader.
type Report = session.Result

// RemoteNode is the scheduler's view of another node in the cluster.
type RemoteNode struct {
	Name     string
	Capacity // zero while the node is unreachable
}

// ErrNotStarted is wrapped by an error from Remote.Push if the node has definitely not started the session and will
// not start it.
var ErrNotStarted = errors.New("the node did not start the session")

// NotStarted returns an error of the given kind that wraps ErrNotStarted.
func NotStarted(kind mail.Kind, reason string) error {
	return &mail.Error{Op: "push", Kind: kind, Err: fmt.Errorf("%w: %s", ErrNotStarted, reason)}
}

// Remote runs sessions on the other nodes of the cluster.
type Remote interface {
	// Nodes returns the other nodes, in any order. It is called often and must not block.
	Nodes() []RemoteNode

	// Push runs a session on a node and waits for it to end. After an error other than ErrNotStarted, the state of
	// the session is unknown. onClaim is called at most once, when the claim is granted or denied. Canceling ctx
	// ends the RPC but not the session.
	Push(ctx context.Context, node string, a Assignment, onClaim func()) (Report, error)

	// FindOrphans returns the subset of a node's claimed queues that it is definitely no longer delivering, and a
	// reason. Either the node confirms this, or it is down, or it has been out of contact long enough to have
	// stopped its sessions (see session.LeaderContact). An error means that this cannot be determined now.
	FindOrphans(ctx context.Context, node string, queues []spool.QueueName) (orphans []spool.QueueName, reason string, err error)
}

// Capacity describes a node's capacity for assigned sessions.
type Capacity struct {
	Sessions          int  `json:"sessions"`                // limit on concurrent sessions, not counting Dialing
	Dialing           int  `json:"waiting,omitempty"`       // sessions that have released their slots while connecting
	BackgroundDialing int  `json:"timers,omitempty"`        // how many of those were started by a timer or sweep
	Accepting         bool `json:"open"`                    // the node currently accepts sessions
	StoreFailing      bool `json:"store_failing,omitempty"` // the node cannot read from the object store
}
