package dispatch

import (
	"time"

	"bsmtpd/delivery/session"
)

// ElectionTimeout is the node.cluster.election_timeout setting, which scales the timeouts below.
//
// A node without contact to a leader stops delivering in stages, and the leader reassigns its queues shortly
// afterward. The constants apply to the default setting and grow in proportion to a longer one.
type ElectionTimeout time.Duration

const (
	contactStaleAfter = 15 * time.Second // the node stops starting messages
	contactLostAfter  = 25 * time.Second // the node stops writing the messages in flight
	orphanedAfter     = 30 * time.Second // the leader releases the node's claims

	deadAfter = 1500 * time.Millisecond // silence after which a node that refuses connections counts as down
)

// defaultElectionTimeout is the default of node.cluster.election_timeout.
const defaultElectionTimeout = 750 * time.Millisecond

// scale multiplies d by the ratio of t to the default. The result is never less than d.
func (t ElectionTimeout) scale(d time.Duration) time.Duration {
	return max(d, time.Duration(float64(d)*float64(t)/float64(defaultElectionTimeout)))
}

// LeaderContact returns how far a node can rely on its claims after sinceContact without a leader.
func (t ElectionTimeout) LeaderContact(sinceContact time.Duration) session.LeaderContact {
	switch {
	case sinceContact >= t.scale(contactLostAfter):
		return session.ContactLost
	case sinceContact >= t.scale(contactStaleAfter):
		return session.ContactStale
	}
	return session.ContactOK
}
