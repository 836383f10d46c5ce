package votes

import (
	"slices"

	"bsmtpd/filter/classifier"
	"bsmtpd/mail"
)

// Campaign is a reported message with the votes on its near duplicates.
type Campaign struct {
	Tally
	Reports []Report // newest first, but the vote on the message itself comes first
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

// Query selects campaigns.
type Query struct {
	Customer    mail.Login // if set, only the messages that they have voted on
	Fingerprint []byte     // if set, only this message, whether or not it has been reported; the other fields are ignored
	Limit       int        // 0 for all
}

// Campaigns groups the unexpired votes, and returns the group with the newest vote first. A vote that resembles two
// unlike messages is in both of their groups. It builds an Index of its own, so that it does not delay the filter.
func (r Reader) Campaigns(q Query, now mail.Time, voterOf VoterFunc) (campaigns []Campaign, err error) {
	var x Index
	if err := x.load(r, 0); err != nil {
		return nil, err
	}
	if q.Fingerprint != nil {
		fingerprint, _ := classifier.ParseCompactFingerprint(q.Fingerprint) // an invalid one matches nothing
		if members := x.group(fingerprint, nil, now); len(members) > 0 {
			campaigns = append(campaigns, newCampaign(members, voterOf))
		}
		return campaigns, nil
	}
	starts := x.byCustomer[q.Customer]
	if q.Customer == "" {
		starts = x.entries()
	}
	grouped := map[*entry]bool{}
	for _, start := range slices.Backward(starts) {
		if grouped[start] || start.isExpired(now) {
			continue
		}
		members := append([]*entry{start}, x.group(start.fingerprint, start, now)...)
		for _, e := range members {
			grouped[e] = true
		}
		if campaigns = append(campaigns, newCampaign(members, voterOf)); len(campaigns) == q.Limit {
			break
		}
	}
	return campaigns, nil
}

func newCampaign(members []*entry, voterOf VoterFunc) Campaign {
	c := Campaign{Tally: tally(members, voterOf)}
	for _, e := range members {
		c.Reports = append(c.Reports, Report{e.customer, e.login, voterOf(e.customer), e.message, e.spam, e.at})
	}
	return c
}

// group returns the votes on the near duplicates of a message, newest first, without except, which may be nil.
func (x *Index) group(fingerprint classifier.CompactFingerprint, except *entry, now mail.Time) (members []*entry) {
	seen := map[*entry]bool{except: true}
	for _, e := range x.votesOn(&Subject{Fingerprint: fingerprint}, now) {
		if !seen[e] {
			seen[e] = true
			members = append(members, e)
		}
	}
	slices.SortStableFunc(members, func(a, b *entry) int { return compareTime(b, a) })
	return members
}
