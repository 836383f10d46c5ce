package delivery

import (
	"context"
	"errors"
	"fmt"

	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Assignment is a session that the leader's planner gives to a node. It is no more
// than a hint: the node claims the queue by itself, and rows decide who may push it.
type Assignment struct {
	Queue   spool.QueueName `json:"queue"`
	Cause   spool.Cause     `json:"cause"`
	Backlog bool            `json:"crowded,omitempty"` // other queues wait for a place, see Config.Linger

	// Of mail to the world.
	MaxConns   int    `json:"lanes,omitempty"` // connections that the session may make
	SkipReason string `json:"aside,omitempty"` // it makes none, for this reason
}

// Report is what the leader's planner hears of a session that has ended.
type Report struct {
	Retry bool        `json:"retry,omitempty"` // the claim could not be asked for
	Next  mail.Time   `json:"next,omitempty"`  // when the queue is next due; 0: not known
	Cause spool.Cause `json:"cause,omitempty"`

	// Claimed: the queue has a claim that is not, or not any more, the session's.
	ClaimedByOther bool `json:"claimed,omitempty"`

	Idle     bool                 `json:"idle,omitempty"` // nothing was learned: see brake
	Feedback session.DestFeedback `json:"met,omitzero"`
}

// RemoteNode is another node of the cluster as the planner sees it.
type RemoteNode struct {
	Name              string
	Sessions          int  // it may have at the same time, beside the next
	Dialing           int  // that only wait for an answer to their connections; they hold no place
	BackgroundDialing int  // of these, those that a timer or sweep started
	Usable            bool // it can be reached, and takes sessions now
}

// ErrNotStarted is an error of Remote.Push after which the node surely has not begun
// with the session, and will not.
var ErrNotStarted = errors.New("the node did not start the session")

// NotStarted is an ErrNotStarted that says why.
func NotStarted(kind mail.Kind, reason string) error {
	return &mail.Error{Op: "push", Kind: kind, Err: fmt.Errorf("%w: %s", ErrNotStarted, reason)}
}

// Remote gives sessions to the other nodes.
type Remote interface {
	// Nodes are the other nodes of the cluster, in any order. It is asked often, and
	// must not block.
	Nodes() []RemoteNode

	// Push lets a node push a queue, and returns when the session has ended; its
	// error is ErrNotStarted, or else nobody knows what became of the session. claimed
	// is called at most once, when the node knows the answer to its claim. The end of
	// ctx ends the call, and not the session.
	Push(ctx context.Context, node string, a Assignment, onClaim func()) (Report, error)

	// FindOrphans gives those of some queues that a node has claimed and surely pushes no more,
	// with the reason in words: it says so itself, it is dead, or it has been silent for
	// so long that it has given them up (Touch). An error: that is not known now.
	FindOrphans(ctx context.Context, node string, queues []spool.QueueName) (orphans []spool.QueueName, reason string, err error)
}

// Capacity is what a node can take.
type Capacity struct {
	Sessions          int  `json:"sessions"`
	Dialing           int  `json:"waiting,omitempty"` // see RemoteNode
	BackgroundDialing int  `json:"timers,omitempty"`
	Accepting         bool `json:"open"` // it takes sessions now
}

// nodeLoad is what a node has to do, for the choice between nodes.
type nodeLoad struct {
	name    string
	limit   int // sessions
	running int
	usable  bool
}

// leastLoaded gives the node that has the most room for its size, -1 if none has any.
// Among equals it is the first, and the leader stands first: a session at home
// costs no call. Large nodes fill in the same proportion as small ones.
func leastLoaded(nodes []nodeLoad) int {
	best := -1
	for i, n := range nodes {
		if !n.usable || n.running >= n.limit {
			continue
		}
		// With the session that is to come: of empty nodes the largest is first.
		if best < 0 || (n.running+1)*nodes[best].limit < (nodes[best].running+1)*n.limit {
			best = i
		}
	}
	return best
}

// clusterSlots is how many sessions the cluster may have now: those of the usable nodes,
// and whatever runs elsewhere and still holds its place. running counts all.
func clusterSlots(nodes []nodeLoad, running int) int {
	total := running
	for _, n := range nodes {
		if n.usable {
			total += max(0, n.limit-n.running)
		}
	}
	return total
}
