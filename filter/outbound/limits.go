package outbound

import (
	"context"
	"sync"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// The command that stores a message counts it, and has the last word. What it would refuse for
// certain is refused here, by the rows as this node has them: a client that comes again and again
// costs no command, and no message is read in vain.

// checkMailLimits refuses who may send nothing.
func (tx *transaction) checkMailLimits(context.Context) error {
	s, err := tx.newSubmission(tx.env.From, len(tx.env.To))
	if err != nil {
		return err
	}
	return limitError(s.CheckMail(tx.checker.deps.Relay.R, tx.checker.deps.Now()))
}

// checkRcptLimits refuses recipients who are too many, or whom a suspect server does not know, and those of
// accounts that have sent enough.
func (tx *transaction) checkRcptLimits(_ context.Context, to mail.Address) error {
	s, err := tx.newSubmission(tx.env.From, len(tx.env.To)+1)
	if err != nil {
		return err
	}
	if tx.env.From.IsNull() && s.Recipients > 1 {
		return reject("relay_limit", 452, mail.Status{4, 5, 3}, "a message without a sender is limited to one address; send it separately to the others", "")
	}
	if tx.checker.maskedSenders.contains(tx.env) {
		s.AccountDomain = ""
	}
	now := tx.checker.deps.Now()
	if s.AllKnown, _, err = tx.checker.deps.Relay.CheckCorrespondents(tx.env.Client, now, []mail.Address{to}); err != nil {
		return err
	}
	return limitError(s.CheckRcpt(tx.checker.deps.Relay.R, now))
}

// checkDataLimits makes ready what the command counts by.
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
	tx.submission = s
	if s.AccountDomain == "" {
		tx.checker.maskedSenders.add(tx.env)
	}
	return limitError(s.CheckLimits(tx.checker.deps.Relay.R, now, tx.size))
}

// newSubmission is a message to so many as far as it is known.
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

// limitError is a refusal, if there is one.
func limitError(r *mail.Reply, err error) error {
	if err != nil || r == nil {
		return err
	}
	return &policy.Rejection{Reply: *r, Reason: "relay_limit"}
}

// senderSet are senders of the envelope behind whom somebody else spoke: an unknown sender. He may
// write to fewer at a time, which is known too late, when the message is there; so when it comes
// again its recipients are counted as his, and it gets through in parts. Others who use the same
// sender meanwhile change nothing about that: at worst their mail comes in parts as well.
type senderSet struct {
	mu    sync.Mutex
	added map[senderKey]time.Time
}

type senderKey struct {
	login mail.Login
	from  mail.Address
}

const (
	maxMaskedSenders = 10_000        // then they are learned anew
	maskedSenderTTL  = 6 * time.Hour // servers wait for less between two tries
)

func (s *senderSet) add(env relay.Envelope) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.added == nil || len(s.added) >= maxMaskedSenders {
		s.added = map[senderKey]time.Time{}
	}
	s.added[senderKey{env.Client.Login, env.From}] = time.Now()
}

func (s *senderSet) contains(env relay.Envelope) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	since, ok := s.added[senderKey{env.Client.Login, env.From}]
	return ok && time.Since(since) < maskedSenderTTL
}
