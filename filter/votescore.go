package filter

import (
	"context"
	"slices"
	"sync"

	"bsmtpd/filter/classifier"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/votes"
	"bsmtpd/internal/lru"
	"bsmtpd/mail"
)

// The stage and the signals for the points that result from votes.
const (
	votesStage        = "votes"
	sharedVotesSignal = "shared votes"
	ownVoteSignal     = "own report"
)

// maxCachedVoters limits each generation of the cache of voters to about 8 MB.
const maxCachedVoters = 65536

// voteCache holds this node's copy of the votes.
type voteCache struct {
	voters *lru.Cache[mail.Login, votes.Voter]

	mu    sync.RWMutex // guards index
	index votes.Index
}

// syncVotes updates the index of votes, and reports whether it can be used. Unreadable votes are left out, so that the
// other checks still apply.
func (f *Filter) syncVotes() bool {
	totals, err := f.deps.Votes.Totals()
	if err != nil || totals.Seq == 0 {
		return false
	}
	c := &f.votes
	c.mu.RLock()
	isCurrent := c.index.Seq() == totals.Seq
	c.mu.RUnlock()
	if isCurrent {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.index.Sync(f.deps.Votes, f.deps.Now(), f.voterOf) == nil
}

// voteNews returns the values of policy.SpamNews that concern votes. An empty login is as in SpamNews.
func (f *Filter) voteNews(login mail.Login) (campaigns, accountVotes uint64) {
	isAffected := login == "" || f.CanVote(login)
	if !isAffected || !f.syncVotes() {
		return 0, 0
	}
	f.votes.mu.RLock()
	defer f.votes.mu.RUnlock()
	return f.votes.index.News(), f.votes.index.NewsOf(login)
}

// takesVotes reports whether votes apply to the recipient's copy, which the recipient can then report too.
func (r *recipient) takesVotes() bool { return r.rules != nil && r.rules.SharedVotes }

// needsFingerprint reports whether sc.fingerprint has yet to be set.
func (sc *messageScan) needsFingerprint() bool {
	anyTakesVotes := slices.ContainsFunc(sc.rcpts, func(r recipient) bool { return r.takesVotes() })
	return anyTakesVotes && sc.fingerprint.IsEmpty() && !returnsMessage(&sc.view)
}

// scoreVotes raises the score to the spam threshold for each recipient for whom the votes call the message spam. Like
// that of moves, the finding can only tag.
func (sc *messageScan) scoreVotes(context.Context) {
	if sc.fingerprint.IsEmpty() || !sc.filter.syncVotes() {
		return
	}
	for i, note := range sc.spamVotes() {
		if note == "" {
			continue
		}
		rcpt := &sc.rcpts[i]
		findings := sc.findingsFor(i)
		total := totalScore(findings)
		if total >= rcpt.rules.SpamScore || sc.isKnownWanted(rcpt, findings) {
			continue
		}
		if note == sharedVotesSignal && sc.hasGoodReputation(rcpt) { // people also move genuine invoices to Junk
			continue
		}
		finding := policy.Finding{Stage: votesStage, Score: rcpt.rules.SpamScore + 1 - total, Note: note}
		sc.rcptFindings[i] = append(sc.rcptFindings[i], finding)
	}
}

// spamVotes returns for each recipient the signal of the votes that call the message spam, or "" if none do.
func (sc *messageScan) spamVotes() []string {
	c, now := &sc.filter.votes, sc.filter.deps.Now()
	subject := votes.Subject{Fingerprint: sc.fingerprint, Authenticated: sc.verifiedAuthor != ""}
	c.mu.RLock()
	defer c.mu.RUnlock()
	tally := c.index.Count(&subject, now, sc.filter.voterOf)
	notes := make([]string, len(sc.rcpts))
	for i := range sc.rcpts {
		rcpt := &sc.rcpts[i]
		tagWouldWithhold := rcpt.forward != nil && rcpt.forward.Outside
		if !rcpt.takesVotes() || tagWouldWithhold {
			continue
		}
		spam, hasVoted := c.index.OwnVote(&subject, now, rcpt.account.Login, rcpt.holder.Login)
		switch {
		case spam:
			notes[i] = ownVoteSignal
		case !hasVoted && tally.IsSpam():
			notes[i] = sharedVotesSignal
		}
	}
	return notes
}

// isKnownWanted reports whether the recipient has evidence that wins over votes. Allowlists need no check here, because
// they cancel the whole score.
func (sc *messageScan) isKnownWanted(rcpt *recipient, findings []policy.Finding) bool {
	movedOutOfJunk := slices.ContainsFunc(findings, func(f policy.Finding) bool { return f.Stage == movesStage && f.Score < 0 })
	if movedOutOfJunk || sc.isFromCorrespondent(rcpt) {
		return true
	}
	return slices.ContainsFunc([]mail.Login{rcpt.account.Login, ""}, func(login mail.Login) bool {
		training := sc.filter.recorder.trainingOf(login)
		return training != nil && classifier.ResemblesHam(&sc.view, training)
	})
}

// hasGoodReputation reports whether the author's domain is authenticated and has a good reputation, or may have.
func (sc *messageScan) hasGoodReputation(rcpt *recipient) bool {
	reputation, err := sc.reputationFor(rcpt)
	return reputation < 0 || err != nil
}

// isFromCorrespondent reports whether the recipient's account has written to the authenticated author, or may have.
func (sc *messageScan) isFromCorrespondent(rcpt *recipient) bool {
	if sc.verifiedAuthor == "" {
		return false
	}
	isCorrespondent, err := sc.filter.senders.isCorrespondent(rcpt.account.Login, sc.verifiedAuthor)
	return isCorrespondent || err != nil
}

// noteFingerprint gives the fingerprint to the outcomes of the recipients who can report the message.
func (sc *messageScan) noteFingerprint(outcomes []policy.Outcome) {
	if sc.fingerprint.IsEmpty() {
		return
	}
	encoded := string(sc.fingerprint.Encode())
	for i := range outcomes {
		if sc.rcpts[i].takesVotes() {
			outcomes[i].Fingerprint = encoded
		}
	}
}
