package cluster

import (
	"context"
	"io"
	"log/slog"
	"sync"
	"time"

	"bsmtpd/host"

	"github.com/hashicorp/raft"
)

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
	err := c.transport.InstallSnapshot(id, target, args, resp, data)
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
