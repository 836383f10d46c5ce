package filter

import (
	"context"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/filter/classifier"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/votes"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
)

// Vote records a recipient's report. A spam report applies to that recipient's mail at once, and to that of other
// customers when enough of them agree. It fails with mail.CodeVotesOff unless the account takes part.
func (f *Filter) Vote(ctx context.Context, v policy.Vote) error {
	customer, err := f.votingCustomer(v.Login)
	if err != nil {
		return err
	}
	if customer == nil && !v.Undo {
		return mail.Failf(mail.Conflict, "%s does not take part in shared votes; the account must be enabled and filtered, with %s=on",
			v.Login, policy.KeySharedVotes).WithCode(mail.CodeVotesOff)
	}
	ballot := votes.Ballot{Fingerprint: []byte(v.Fingerprint), Message: v.Message, Spam: v.Spam, Withdraw: v.Undo}
	return command.Do(ctx, f.deps.Proposer, votes.Cast{Login: v.Login, Ballots: []votes.Ballot{ballot}, Personal: true, By: v.By})
}

// CanVote reports whether an account or user mailbox takes part in shared votes.
func (f *Filter) CanVote(login mail.Login) bool {
	customer, _ := f.votingCustomer(login)
	return customer != nil
}

// VoteOf returns a login's current report on the message with a fingerprint.
func (f *Filter) VoteOf(login mail.Login, fingerprint string) (spam, found bool) {
	v := votes.Find(f.votesOfCustomer(login), login, []byte(fingerprint))
	if v == nil || v.IsExpired(f.deps.Now()) {
		return false, false
	}
	return v.Spam, true
}

// votesOfCustomer returns the votes of the account that login is or belongs to, or none if they cannot be read.
func (f *Filter) votesOfCustomer(login mail.Login) []votes.Vote {
	customer, _ := f.deps.Directory.Customer(login)
	cast, _ := f.deps.Votes.Votes(customer)
	return cast
}

// Campaigns returns what the votes have taught; see votes.Reader.Campaigns.
func (f *Filter) Campaigns(q votes.Query) ([]votes.Campaign, error) {
	return f.deps.Votes.Campaigns(q, f.deps.Now(), f.voterOf)
}

// votingCustomer returns the account that login is or belongs to, or nil if it takes no part in shared votes.
func (f *Filter) votingCustomer(login mail.Login) (*directory.Account, error) {
	name, err := f.deps.Directory.Customer(login)
	if err != nil {
		return nil, err
	}
	customer, err := f.deps.Directory.Account(name)
	if err != nil {
		return nil, err
	}
	if customer == nil || !customer.Filtered || customer.Inactive != "" {
		return nil, nil
	}
	rules, err := f.rulesFor(directory.Destination{Account: customer})
	if err != nil || !rules.SharedVotes {
		return nil, err
	}
	return customer, nil
}

// voterOf implements votes.VoterFunc. A customer's votes stop counting when they opt out or are disabled, or if their
// records are unreadable.
func (f *Filter) voterOf(login mail.Login) votes.Voter {
	voter, _ := f.votes.voters.Load(f.deps.Version(), login, func() (votes.Voter, bool, error) {
		customer, err := f.votingCustomer(login)
		if customer == nil {
			return votes.Voter{}, true, err
		}
		partner, err := f.deps.Users.PartnerOf(login, customer.Created)
		switch {
		case err != nil:
			return votes.Voter{}, false, err
		case partner != "":
			return votes.Voter{Partner: partner}, true, nil
		}
		return votes.Voter{Customer: login}, true, nil
	})
	return voter
}

// returnsMessage reports whether a message holds or quotes another, whatever its envelope. Such mail gets no votes,
// because backscatter and real bounces have the same wording.
func returnsMessage(view *mimeparse.Summary) bool { return view.Report(true) != "" }

// reportableFingerprint returns the encoded fingerprint of a stored message, or nil if it cannot be reported.
func reportableFingerprint(view *mimeparse.Summary) []byte {
	if returnsMessage(view) {
		return nil
	}
	fingerprint := classifier.NewCompactFingerprint(view)
	if fingerprint.IsEmpty() {
		return nil
	}
	return fingerprint.Encode()
}

// voteOnMoved casts the votes that result from a move. Moving a message out of Junk votes for wanted mail only if the
// filter called it spam. Otherwise it only withdraws the vote of an earlier move to Junk.
func (f *Filter) voteOnMoved(ctx context.Context, move junkMove, messages []movedMessage) error {
	takesPart := f.CanVote(move.login)
	cast := f.votesOfCustomer(move.login)
	var ballots []votes.Ballot
	for _, m := range slices.Backward(messages) { // the newest vote is the last to be displaced
		if m.fingerprint == nil {
			continue
		}
		isReport := move.spam || m.calledSpam
		isVote := takesPart && isReport && !m.undoOnly
		earlier := votes.Find(cast, move.login, m.fingerprint)
		contradictsEarlier := earlier != nil && earlier.Spam != move.spam
		if isVote || contradictsEarlier {
			ballots = append(ballots, votes.Ballot{Fingerprint: m.fingerprint, Message: m.entry.ID, Spam: move.spam, Withdraw: !isVote})
		}
	}
	for batch := range slices.Chunk(ballots, votes.MaxBallots) {
		ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
		err := command.Do(ctx, f.deps.Proposer, votes.Cast{Login: move.login, Ballots: batch})
		if cancel(); err != nil {
			return err
		}
	}
	return nil
}

// voteForReleased votes for a message that its recipient has released as not spam, if they take part in shared votes.
func (f *Filter) voteForReleased(ctx context.Context, login mail.Login, id mail.ID, view *mimeparse.Summary) error {
	customer, err := f.votingCustomer(login)
	if customer == nil {
		return err
	}
	ballot := votes.Ballot{Fingerprint: reportableFingerprint(view), Message: id}
	if ballot.Fingerprint == nil {
		return nil
	}
	return command.Do(ctx, f.deps.Proposer, votes.Cast{Login: login, Ballots: []votes.Ballot{ballot}})
}
