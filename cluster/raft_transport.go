package cluster

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"bsmtpd/cluster/rafttransport"
	"bsmtpd/host"
)

// A leader whose disk is full, or stands still, orders nothing: raft waits for the disk,
// and it looks at its lease and gives the lead away in the same goroutine. Its signs of
// life come from others, so all nodes would wait with it, for as long as that lasts. So
// a leader that has waited stallTime says nothing to the others any more, and they elect
// one of those that can write.

// stallTime is how long a leader may wait for its disk, at least; and stallTerms times
// Options.Election.
const (
	stallTime  = 3 * time.Second
	stallTerms = 4
)

// stalled reports whether this node waits for its disk for too long to lead.
func (n *lead) stalled() bool {
	most := max(stallTime, stallTerms*n.opts.Election)
	return n.logs.Writing.HasRunFor(most) || n.applying.HasRunFor(most)
}

var errStalled = errors.New("this node's disk is stalled")

// raftPort is raft's way to other nodes: the transport without the signs of life of a leader
// that stands still.
type raftPort struct {
	*rafttransport.Transport
	node *Node
}

var (
	_ raft.Transport   = (*raftPort)(nil)
	_ raft.WithPreVote = (*raftPort)(nil)
	_ raft.WithClose   = (*raftPort)(nil)
)

// AppendEntries implements raft.Transport; only a leader calls it.
func (c *raftPort) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if c.node.stalled() {
		return errStalled
	}
	key := c.node.keyOf(string(id))
	err := c.Transport.AppendEntries(id, target, args, resp)
	if err == nil {
		c.node.answers.note(string(id))
	}
	c.node.notePeer(string(id), err == nil && resp.Success && len(args.Entries) > 0, err)
	if err == nil && resp.Success {
		c.node.sent(string(id), key, args)
	}
	return err
}

// A follower that needs all rows and does not take them would be sent them again and
// again, and for each try the leader looks at all of its rows. So after a failure the
// goroutine that sends to this follower waits, and no other: until one answers that was
// away, and longer each time where one refuses. The follower misses nothing meanwhile,
// for without the rows it can take no entries.
const (
	refusedPause = 5 * time.Second
	refusedMost  = 5 * time.Minute
	refusedLook  = time.Second
)

// refused counts the tries to send all rows that failed, by node.
type refused struct {
	mu    sync.Mutex // guards times
	times map[string]int
}

// count gives the pause after a try.
func (r *refused) count(node string, failed bool) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !failed {
		delete(r.times, node)
		return 0
	}
	if r.times == nil {
		r.times = map[string]int{}
	}
	r.times[node]++
	return min(refusedPause<<min(r.times[node]-1, 10), refusedMost)
}

// InstallSnapshot implements raft.Transport.
func (c *raftPort) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	err := c.Transport.InstallSnapshot(id, target, args, resp, data)
	c.node.notePeer(string(id), false, err)
	failed := err != nil || !resp.Success && resp.Term <= args.Term
	pause := c.node.refused.count(string(id), failed)
	if !failed {
		return nil
	}
	if rows, ok := data.(io.Closer); ok { // or they would be kept on the disk meanwhile
		rows.Close()
	}
	c.node.awaitTaker(string(id), args.Term, pause, err)
	return err
}

// awaitTaker returns when it is worth to send all rows to a node again, or when this one
// does not lead in the term any more, or the other was removed.
func (n *lead) awaitTaker(node string, term uint64, pause time.Duration, why error) {
	answers := func() bool {
		ctx, cancel := context.WithTimeout(n.ctx, statusTime)
		defer cancel()
		_, err := n.askStatus(ctx, node)
		return err == nil
	}
	away := !answers()
	if away {
		n.log.Info("a node is too far behind for the Raft log; it gets a snapshot when it is reachable", "node", node)
	} else {
		level := slog.LevelWarn // a connection may break
		if pause > refusedPause {
			level = slog.LevelError
		}
		n.log.Log(n.ctx, level, "a node needs a snapshot but does not accept it; check that node's log output", "node", node, "again_in", pause, "error", why)
	}
	for began := time.Now(); host.Sleep(n.ctx, refusedLook) == nil; {
		leader, now := n.leader()
		_, member := n.address(node)
		switch {
		case !member: // raft waits for this to end to forget it
			return
		case leader != n.opts.Node || now != term:
			return
		case away && answers():
			return
		case !away && time.Since(began) >= pause:
			return
		}
	}
}
