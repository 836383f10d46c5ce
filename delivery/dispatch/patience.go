package dispatch

import (
	"time"

	"bsmtpd/delivery/session"
)

// Patience is node.cluster.election, by which the times below grow.
//
// A node that hears of no leader gives up what it pushes, step by step, and the leader
// gives it to others a little later. The times are those of the default, and longer where
// the setting is.
type Patience time.Duration

const (
	beginsFor = 15 * time.Second // so long it begins messages
	writesFor = 25 * time.Second // so long it writes on at those that it has begun
	claimsFor = 30 * time.Second // after that its claims are over

	deadFor = 1500 * time.Millisecond // of silence, beside a port that refuses
)

// steady is the setting's default.
const steady = 750 * time.Millisecond

// with is one of the times above, as this node counts it.
func (p Patience) with(d time.Duration) time.Duration {
	return max(d, time.Duration(float64(d)*float64(p)/float64(steady)))
}

// Touch says how far a node may rely on its claims that has been without a leader for so
// long.
func (p Patience) Touch(apart time.Duration) session.LeaderContact {
	switch {
	case apart >= p.with(writesFor):
		return session.ContactLost
	case apart >= p.with(beginsFor):
		return session.ContactStale
	}
	return session.ContactOK
}
