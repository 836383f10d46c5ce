package votes

import (
	"slices"

	"bsmtpd/filter/classifier"
	"bsmtpd/mail"
)

// Quorum is the number of voters that must agree before their votes affect other customers.
const Quorum = 3

// wantedWeight is the number of spam votes that one vote for wanted mail outweighs. Tagging wanted mail does more harm than
// missing spam.
const wantedWeight = 2

// Voter is a party whose votes count once: a customer, or all customers of a partner. The zero value does not count.
type Voter struct {
	Customer mail.Login // empty if Partner is set
	Partner  string
}

// VoterFunc returns the Voter for whom a customer's votes count now.
type VoterFunc func(customer mail.Login) Voter

// Subject is a message on which votes are counted.
type Subject struct {
	Fingerprint   classifier.CompactFingerprint
	Authenticated bool // the author is verified
}

// isCoveredBy reports whether a vote applies to the message.
//
// Phishing copies the text of a real notice, and spam is sent through the forms and templates of real services. A
// spam vote therefore applies to an authenticated message only if the links and the payload are the same.
func (s *Subject) isCoveredBy(e *entry) bool {
	mayBeGenuine := s.Authenticated && e.spam
	isSameOffer := s.Fingerprint.Links == e.fingerprint.Links && s.Fingerprint.Payload == e.fingerprint.Payload
	if mayBeGenuine && !isSameOffer {
		return false
	}
	return s.Fingerprint.IsNearDuplicate(&e.fingerprint)
}

// Tally is the number of voters whose latest vote on a message's near duplicates is for spam, and for wanted mail.
type Tally struct{ Spam, Wanted int }

// IsSpam reports whether the voters agree that the message is spam. Votes for wanted mail can only cancel that, and need
// a quorum too.
func (t Tally) IsSpam() bool {
	isOverruled := t.Wanted >= Quorum && wantedWeight*t.Wanted >= t.Spam
	return t.Spam >= Quorum && !isOverruled
}

// Count returns the tally of the votes on a message.
func (x *Index) Count(s *Subject, now mail.Time, voterOf VoterFunc) Tally {
	return tally(x.votesOn(s, now), voterOf)
}

// votesOn returns the entries that apply to a message. It may repeat an entry.
func (x *Index) votesOn(s *Subject, now mail.Time) (found []*entry) {
	for e := range x.candidates(&s.Fingerprint, now) {
		if s.isCoveredBy(e) {
			found = append(found, e)
		}
	}
	return found
}

func tally(entries []*entry, voterOf VoterFunc) (t Tally) {
	if len(entries) == 0 {
		return t
	}
	latest := map[Voter]*entry{}
	for _, e := range entries {
		voter := voterOf(e.customer)
		if voter == (Voter{}) {
			continue
		}
		if earlier := latest[voter]; earlier == nil || earlier.at < e.at {
			latest[voter] = e
		}
	}
	for _, e := range latest { //deterministic: only counted
		if e.spam {
			t.Spam++
		} else {
			t.Wanted++
		}
	}
	return t
}

// OwnVote returns the latest vote that decides on a message for a recipient, whatever others have voted. holder is the
// customer, or their user mailbox that gets the message. The votes of the customer's other mailboxes do not decide.
func (x *Index) OwnVote(s *Subject, now mail.Time, customer, holder mail.Login) (spam, found bool) {
	for _, e := range slices.Backward(x.byCustomer[customer]) {
		isOwn := e.login == holder || e.login == customer
		if !isOwn || e.isExpired(now) {
			continue
		}
		// The messages of a contact form differ only in their payload, and one of them may be spam.
		isPersonalSpam := e.personal && e.fingerprint.Payload == s.Fingerprint.Payload
		decides := !e.spam || isPersonalSpam
		if decides && s.isCoveredBy(e) {
			return e.spam, true
		}
	}
	return false, false
}
