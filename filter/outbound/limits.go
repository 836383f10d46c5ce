package outbound

import (
	"context"
	"sync"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// The command that stores a message charges it against the limits and makes the final decision. The checks here use
// this node's local state to reject early what that command would certainly reject. A client that keeps retrying
// then causes no commands and no needless message transfers.

// checkMailLimits rejects servers that are blocked from sending.
func (tx *transaction) checkMailLimits(context.Context) error {
	s, err := tx.newSubmission(tx.env.From, len(tx.env.To))
	if err != nil {
		return err
	}
	return limitError(s.CheckMail(tx.checker.deps.Relay.R, tx.checker.deps.Now()))
}

// checkRcptLimits defers a recipient if the message has too many, if the account has reached its rate limit, or if
// a suspect server has reached its limit for new recipients.
func (tx *transaction) checkRcptLimits(_ context.Context, to mail.Address) error {
	s, err := tx.newSubmission(tx.env.From, len(tx.env.To)+1)
	if err != nil {
		return err
	}
	if tx.env.From.IsNull() && s.Recipients > 1 {
		return reject("relay_limit", policy.CauseSendLimit, 452, mail.Status{4, 5, 3},
			"a message without a sender is limited to one address; send it separately to the others", "")
	}
	if tx.checker.unknownAuthorSenders.contains(tx.env) {
		s.AccountDomain = ""
	}
	now := tx.checker.deps.Now()
	if s.AllKnown, _, err = tx.checker.deps.Relay.CheckCorrespondents(tx.env.Client, now, []mail.Address{to}); err != nil {
		return err
	}
	return limitError(s.CheckRcpt(tx.checker.deps.Relay.R, now))
}

// checkDataLimits builds the Submission that the storing command will charge, and checks it against the limits.
func (tx *transaction) checkDataLimits(context.Context) error {
	author := tx.env.From
	if tx.header.Get("From") != "" {
		author = tx.authors.Primary
	}
	s, err := tx.newSubmission(author, len(tx.env.To))
	if err != nil {
		return err
	}
	s.Author = tx.submission.Author
	now := tx.checker.deps.Now()
	if s.AllKnown, s.Correspondents, err = tx.checker.deps.Relay.CheckCorrespondents(s.Client, now, tx.env.To); err != nil {
		return err
	}
	// Wanted mail with a null sender is not limited, so a spammer could dilute their run with it.
	isCounted := !tx.env.From.IsNull() || tx.spam != nil
	if !s.AllKnown && isCounted {
		protocol, err := tx.checker.deps.Protocol()
		if err != nil {
			return err
		}
		if protocol >= relay.SpamRunVersion {
			s.NewMail = &relay.NewMail{Recipients: relay.RecipientsID(tx.env.To), Spam: tx.spam}
		}
	}
	isJudgedLater := s.NewMail != nil && tx.spam != nil // its text may have been released
	if tx.probableSpam && !isJudgedLater {
		s.Correspondents = nil
	}
	tx.submission = s
	if limit := s.Plan.RecipientLimit(true); s.AccountDomain == "" && limit > 0 && s.Recipients > limit {
		tx.checker.unknownAuthorSenders.add(tx.env)
	}
	return limitError(s.CheckLimits(tx.checker.deps.Relay.R, now, tx.size))
}

// newSubmission returns a Submission for the given author and number of recipients, with the account's plan.
func (tx *transaction) newSubmission(author mail.Address, numRcpts int) (relay.Submission, error) {
	login := tx.env.Client.Login
	a, err := tx.checker.deps.Directory.Account(login)
	if err != nil {
		return relay.Submission{}, err
	}
	_, accountDomain, err := tx.checker.owners().Owner(login, author)
	return relay.Submission{Client: tx.env.Client, Recipients: numRcpts, Bounce: tx.env.From.IsNull() && numRcpts <= 1, AccountDomain: accountDomain, Plan: tx.config.planFor(a),
		BurstPolicy: relay.BurstPolicy{MinRecipients: tx.config.Reputation.BurstMinRecipients, Multiplier: tx.config.Reputation.BurstMultiplier}, HoldUnsafe: tx.config.Reputation.HoldUnsafe}, err
}

// limitError converts the result of a limit check to an error, which is nil if the check passed.
func limitError(r *relay.Rejection, err error) error {
	if err != nil || r == nil {
		return err
	}
	return &policy.Rejection{Reply: r.Reply, Reason: "relay_limit", Cause: policy.LimitCause(r.ForReputation)}
}

// senderSet remembers envelope senders whose message had too many recipients because its author is outside the
// account. Such mail has a lower recipient limit, but the author is known only after DATA. On the retry, the lower
// limit is therefore applied at RCPT, so that the message goes through in batches. Other mail from the same envelope
// sender does not clear the entry; at worst it is split into batches too.
type senderSet struct {
	mu    sync.Mutex
	added map[senderKey]time.Time
}

type senderKey struct {
	login mail.Login
	from  mail.Address
}

const (
	maxUnknownAuthorSenders = 10_000        // the set is cleared when full
	unknownAuthorSenderTTL  = 6 * time.Hour // longer than servers' retry intervals
)

func (s *senderSet) add(env relay.Envelope) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.added == nil || len(s.added) >= maxUnknownAuthorSenders {
		s.added = map[senderKey]time.Time{}
	}
	s.added[senderKey{env.Client.Login, env.From}] = time.Now()
}

func (s *senderSet) contains(env relay.Envelope) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	since, ok := s.added[senderKey{env.Client.Login, env.From}]
	return ok && time.Since(since) < unknownAuthorSenderTTL
}
