package cluster

import (
	"context"
	"errors"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"

	"github.com/hashicorp/raft"
)

// CatchUp waits until everything that the cluster committed before the call is readable on this node. It costs one
// log entry, which concurrent calls share. The only node of a cluster needs no entry.
func (n *proposer) CatchUp(ctx context.Context) error {
	if n.leaderReady.Load() && n.isSoleNode() {
		return n.Failed()
	}
	err := n.Barrier(ctx)
	if errors.Is(err, context.DeadlineExceeded) { // the original error text refers to a change, not a read
		err = mail.Fail(mail.Unavailable, "the other nodes did not confirm it in time"+n.leaderHint())
	}
	return err
}

// isSoleNode reports whether this node is the leader and the only server in the Raft configuration.
func (n *leaderState) isSoleNode() bool {
	if n.raft.State() != raft.Leader {
		return false
	}
	conf := n.raft.GetConfiguration()
	return conf.Error() == nil && len(conf.Configuration().Servers) == 1
}

// Freshness describes how current a node's replica is.
type Freshness struct {
	Index uint64        // index of the last applied entry
	At    mail.Time     // timestamp of that entry
	Age   time.Duration // how far the replica may be behind; negative if unknown
}

// Freshness returns how current this node's replica is. It does not block.
func (n *proposer) Freshness() Freshness {
	p := n.progress()
	f := Freshness{Index: p.applied, At: p.now, Age: -1}
	lastContact := n.raft.LastContact()
	switch {
	case n.leaderReady.Load() && n.raft.State() == raft.Leader:
		f.Age = 0
	case !lastContact.IsZero():
		f.Age = max(0, time.Since(lastContact))
		if n.raft.AppliedIndex() < n.raft.CommitIndex() { // committed entries are waiting to be applied
			f.Age = max(f.Age, n.Now().Sub(p.now))
		}
	}
	return f
}

// A node gets the outcome of a proposal from its own replica. If the replica lags by more than ApplyTimeout, for
// example on a slow disk, each forwarded message is stored but its sender gets a temporary failure. The sender
// retries, quite possibly on the same node, and creates duplicates for as long as the lag lasts. After the first
// such timeout, the node therefore accepts no mail until it has caught up.

// lagPollInterval is the pause between checks whether a lagging node has caught up.
const lagPollInterval = 100 * time.Millisecond

// CheckLag returns an error if this node could not confirm a new message in time, because it is lagging, its disk
// is stalled, its disk or link is slow, or it is cut off from the leader.
func (n *proposer) CheckLag() error {
	switch {
	case n.lagging.Load():
		return mail.Fail(mail.Unavailable, "this node is behind the others and accepts no mail until it has caught up")
	case n.link != nil && n.isDiskStalled():
		return mail.Fail(mail.Unavailable, "this node's disk is stalled")
	case n.health.Verdict().DeferMail:
		return mail.Fail(mail.Unavailable, "this node's disk or network is slow, so it leaves new mail to the other nodes")
	case n.isCutOff():
		return mail.Fail(mail.Unavailable, "this node has no working connection with the cluster's leader")
	}
	return nil
}

// markLagging records that a committed entry was not applied on this node in time.
func (n *proposer) markLagging() {
	if n.lagging.Swap(true) {
		return
	}
	select {
	case n.lagWake <- struct{}{}:
	default:
	}
}

// lagLoop clears the lagging flag once a barrier completes within half of ApplyTimeout.
func (n *proposer) lagLoop() {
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
