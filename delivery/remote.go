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
	Queue   spool.QueueName `json:"queue"`
	Cause   spool.Cause     `json:"cause"`
	Backlog bool            `json:"crowded,omitempty"` // other queues are waiting for a slot; see Config.Linger

	// The following fields apply to outbound queues.
	MaxConns   int    `json:"lanes,omitempty"` // connections that the session may open
	SkipReason string `json:"aside,omitempty"` // if not empty, the attempt fails for this reason without connecting
}

// Report is the result of an assigned session, as returned to the leader.
type Report struct {
	Retry bool        `json:"retry,omitempty"` // the claim request failed or the session panicked
	Next  mail.Time   `json:"next,omitempty"`  // when the queue is next due; 0 if unknown
	Cause spool.Cause `json:"cause,omitempty"`

	// StillClaimed means that the queue is still claimed, by another session or because this session's end could
	// not be recorded.
	StillClaimed bool `json:"claimed,omitempty"`

	Idle     bool                 `json:"idle,omitempty"` // the session had no results; see idleBackoff
	Feedback session.DestFeedback `json:"met,omitzero"`
}

// RemoteNode is the scheduler's view of another node in the cluster.
type RemoteNode struct {
	Name              string
	Sessions          int  // limit on concurrent sessions, not counting Dialing
	Dialing           int  // sessions that have released their slots while connecting
	BackgroundDialing int  // how many of those were started by a timer or sweep
	Usable            bool // the node is reachable and accepts sessions
	StoreFailing      bool // the node cannot read from the object store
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
	Sessions          int  `json:"sessions"`
	Dialing           int  `json:"waiting,omitempty"` // see RemoteNode
	BackgroundDialing int  `json:"timers,omitempty"`
	Accepting         bool `json:"open"`                    // the node currently accepts sessions
	StoreFailing      bool `json:"store_failing,omitempty"` // see RemoteNode
}

// nodeLoad is a node's current load, used to choose a node for a session.
type nodeLoad struct {
	name    string
	limit   int // maximum number of sessions
	running int
	usable  bool

	storeFailing bool
}

// leastLoaded returns the index of the usable node with the lowest load relative to its limit, or -1 if none has a
// free slot. Ties go to the first node. The leader is listed first, because a local session needs no RPC.
//
// A node that cannot read from the object store comes last. It would otherwise defer the same mail at every retry.
func leastLoaded(nodes []nodeLoad) int {
	best := -1
	for i, n := range nodes {
		if !n.usable || n.running >= n.limit {
			continue
		}
		if best >= 0 && n.storeFailing != nodes[best].storeFailing {
			if !n.storeFailing {
				best = i
			}
			continue
		}
		// Include the new session, so that the largest of several idle nodes is chosen.
		if best < 0 || (n.running+1)*nodes[best].limit < (nodes[best].running+1)*n.limit {
			best = i
		}
	}
	return best
}

// clusterSlots returns the cluster's current session limit: the running sessions on all nodes plus the free slots
// of the usable nodes.
func clusterSlots(nodes []nodeLoad, running int) int {
	total := running
	for _, n := range nodes {
		if n.usable {
			total += max(0, n.limit-n.running)
		}
	}
	return total
}
