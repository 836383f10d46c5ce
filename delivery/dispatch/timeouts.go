package dispatch

import (
	"time"

	"bsmtpd/delivery/session"
)

// ElectionTimeout is node.cluster.election, by which the times below grow.
//
// A node that hears of no leader gives up what it pushes, step by step, and the leader
// gives it to others a little later. The times are those of the default, and longer where
// the setting is.
type ElectionTimeout time.Duration

const (
	contactStaleAfter = 15 * time.Second // so long it begins messages
	contactLostAfter  = 25 * time.Second // so long it writes on at those that it has begun
	orphanedAfter     = 30 * time.Second // after that its claims are over

	deadAfter = 1500 * time.Millisecond // of silence, beside a port that refuses
)

// defaultElectionTimeout is the setting's default.
const defaultElectionTimeout = 750 * time.Millisecond

// scale is one of the times above, as this node counts it.
func (t ElectionTimeout) scale(d time.Duration) time.Duration {
	return max(d, time.Duration(float64(d)*float64(t)/float64(defaultElectionTimeout)))
}

// LeaderContact says how far a node may rely on its claims that has been without a leader for so
// long.
func (t ElectionTimeout) LeaderContact(sinceContact time.Duration) session.LeaderContact {
	switch {
	case sinceContact >= t.scale(contactLostAfter):
		return session.ContactLost
	case sinceContact >= t.scale(contactStaleAfter):
		return session.ContactStale
	}
	return session.ContactOK
}
