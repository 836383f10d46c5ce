package votes

import (
	"slices"

	"bsmtpd/mail"
)

// Limits on the work of an agreementCheck, because mail waits while an Index is synchronized.
const (
	maxCheckedMessages = 100
	maxCheckedVotes    = 5000
)

// agreementCheck finds out whether the changes of one Index.Sync have changed the result of Tally.IsSpam for a reported
// message. Beyond its limits it assumes that they have, which only costs a rescan.
type agreementCheck struct {
	index   *Index
	now     mail.Time
	voterOf VoterFunc

	messages, votes int // checked so far
	hasChanged      bool
}

// isFirstChange reports whether the entries that have just been added and removed are the first to change an agreement.
func (c *agreementCheck) isFirstChange(added, removed []*entry) bool {
	if c.hasChanged {
		return false
	}
	c.hasChanged = slices.ContainsFunc(slices.Concat(added, removed), func(e *entry) bool {
		c.messages++
		if c.messages > maxCheckedMessages || c.votes > maxCheckedVotes {
			return true
		}
		return c.differs(&Subject{Fingerprint: e.fingerprint}, added, removed) ||
			c.differs(&Subject{Fingerprint: e.fingerprint, Authenticated: true}, added, removed)
	})
	return c.hasChanged
}

// differs reports whether the voters agreed on a message either before the change or after it, but not at both times.
func (c *agreementCheck) differs(s *Subject, added, removed []*entry) bool {
	after := c.index.votesOn(s, c.now)
	c.votes += len(after)
	before := slices.DeleteFunc(slices.Clone(after), func(e *entry) bool { return slices.Contains(added, e) })
	for _, e := range removed {
		if !e.isExpired(c.now) && s.isCoveredBy(e) {
			before = append(before, e)
		}
	}
	return tally(before, c.voterOf).IsSpam() != tally(after, c.voterOf).IsSpam()
}
