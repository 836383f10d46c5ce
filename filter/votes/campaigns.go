package votes

import (
	"slices"

	"bsmtpd/mail"
)

// Campaign is a reported message with the votes on its near duplicates.
type Campaign struct {
	Tally
	Reports []Report // newest first; the first is on the message itself
}

// Report is a vote of a Campaign.
type Report struct {
	Customer mail.Login
	Login    mail.Login // Customer, or their user mailbox
	Voter    Voter
	Message  mail.ID
	Spam     bool
	At       mail.Time
}

// Campaigns groups the unexpired votes, and returns the group with the newest vote first. Every vote is in a group. One
// that resembles two unlike messages is in both of their groups. If customer is not empty, only the messages that they
// have voted on start a group. limit is the number of groups to return, or 0 for all.
func (r Reader) Campaigns(now mail.Time, voterOf VoterFunc, customer mail.Login, limit int) (campaigns []Campaign, err error) {
	var x Index // not the one that filters mail, which this would block
	if err := x.load(r, 0); err != nil {
		return nil, err
	}
	starts := x.byCustomer[customer]
	if customer == "" {
		starts = x.entries()
	}
	grouped := map[*entry]bool{}
	for _, start := range slices.Backward(starts) {
		if grouped[start] || start.isExpired(now) {
			continue
		}
		members := x.group(start, now)
		c := Campaign{Tally: tally(members, voterOf)}
		for _, e := range members {
			grouped[e] = true
			c.Reports = append(c.Reports, Report{e.customer, e.login, voterOf(e.customer), e.message, e.spam, e.at})
		}
		if campaigns = append(campaigns, c); len(campaigns) == limit {
			break
		}
	}
	return campaigns, nil
}

// group returns start, followed by the other votes on its near duplicates, newest first.
func (x *Index) group(start *entry, now mail.Time) []*entry {
	members := []*entry{start}
	seen := map[*entry]bool{start: true}
	for _, e := range x.votesOn(&Subject{Fingerprint: start.fingerprint}, now) {
		if !seen[e] {
			seen[e] = true
			members = append(members, e)
		}
	}
	slices.SortStableFunc(members[1:], func(a, b *entry) int { return compareTime(b, a) })
	return members
}
