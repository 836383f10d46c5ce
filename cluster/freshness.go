package cluster

import (
	"context"
	"errors"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"

	"github.com/hashicorp/raft"
)

// CatchUp returns when all that was committed in the cluster before the call can be
// read here. It costs an entry, which all calls that wait at the same time share, but
// not where there is no other node that could have committed anything.
func (n *proposer) CatchUp(ctx context.Context) error {
	if n.leaderReady.Load() && n.isSoleNode() {
		return n.Failed()
	}
	err := n.Barrier(ctx)
	if errors.Is(err, context.DeadlineExceeded) { // its words are those of a change
		err = mail.Fail(mail.Unavailable, "the other nodes did not confirm it in time"+n.leaderHint())
	}
	return err
}

// isSoleNode reports whether this node leads and there is no other.
func (n *leaderState) isSoleNode() bool {
	if n.raft.State() != raft.Leader {
		return false
	}
	conf := n.raft.GetConfiguration()
	return conf.Error() == nil && len(conf.Configuration().Servers) == 1
}

// Freshness says how up to date the rows of a node are.
type Freshness struct {
	Index uint64        // of the last entry applied
	At    mail.Time     // its time
	Age   time.Duration // for so long there may have been entries that are not applied; below zero: not known
}

// Freshness tells how up to date the rows are. It does not wait.
func (n *proposer) Freshness() Freshness {
	p := n.progress()
	f := Freshness{Index: p.applied, At: p.now, Age: -1}
	lastContact := n.raft.LastContact()
	switch {
	case n.leaderReady.Load() && n.raft.State() == raft.Leader:
		f.Age = 0
	case !lastContact.IsZero():
		f.Age = max(0, time.Since(lastContact))
		if n.raft.AppliedIndex() < n.raft.CommitIndex() { // it was told of more than it has done
			f.Age = max(f.Age, n.Now().Sub(p.now))
		}
	}
	return f
}

// A node learns what became of a message from its own rows. Where they are behind by
// more than ApplyTimeout, as on a slow disk, each message that it sends to the leader is
// kept, and its sender is told that it may not be, and sends it again: to this node as
// likely as not, and so on for as long as the node is behind. So after the first of them
// it takes none, until it has seen that it keeps up.

// lagPollInterval is the time between two looks whether a node keeps up again.
const lagPollInterval = 100 * time.Millisecond

// CheckLag is why this node could not tell in time what becomes of a message; nil: it can.
func (n *proposer) CheckLag() error {
	switch {
	case n.lagging.Load():
		return mail.Fail(mail.Unavailable, "this node is behind the others and accepts no mail until it has caught up")
	case n.link != nil && n.isDiskStalled():
		return mail.Fail(mail.Unavailable, "this node's disk is stalled")
	}
	return nil
}

// markLagging notes that an entry was committed and has not come here in time.
func (n *proposer) markLagging() {
	if n.lagging.Swap(true) {
		return
	}
	select {
	case n.lagWake <- struct{}{}:
	default:
	}
}

// catchUpLoop finds out when a node that was behind is not any more.
func (n *proposer) catchUpLoop() {
	for {
		select {
		case <-n.stop:
			return
		case <-n.lagWake:
		}
		n.log.Warn("this node is behind the others and accepts no mail until it has caught up")
		for start := time.Now(); n.Barrier(n.ctx) != nil || time.Since(start) > n.opts.ApplyTimeout/2; start = time.Now() {
			if host.Sleep(n.ctx, lagPollInterval) != nil {
				return
			}
		}
		n.lagging.Store(false)
		n.log.Info("this node has caught up and is accepting mail")
	}
}
