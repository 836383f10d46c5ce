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

// begin refuses who may send nothing.
func (v *visit) begin(context.Context) error {
	s, err := v.counted(v.letter.From, len(v.letter.To))
	if err != nil {
		return err
	}
	return limited(s.CheckMail(v.desk.deps.Relay.R, v.desk.deps.Now()))
}

// name refuses recipients who are too many, or whom a suspect server does not know, and those of
// accounts that have sent enough.
func (v *visit) name(_ context.Context, to mail.Address) error {
	s, err := v.counted(v.letter.From, len(v.letter.To)+1)
	if err != nil {
		return err
	}
	if v.letter.From.IsNull() && s.Recipients > 1 {
		return refuse("relay_limit", 452, mail.Status{4, 5, 3}, "a message without a sender is limited to one address; send it separately to the others", "")
	}
	if v.desk.masks.worn(v.letter) {
		s.AccountDomain = ""
	}
	now := v.desk.deps.Now()
	if s.AllKnown, _, err = v.desk.deps.Relay.CheckCorrespondents(v.letter.Client, now, []mail.Address{to}); err != nil {
		return err
	}
	return limited(s.CheckRcpt(v.desk.deps.Relay.R, now))
}

// count makes ready what the command counts by.
func (v *visit) count(context.Context) error {
	author := v.letter.From
	if v.header.Get("From") != "" {
		author = v.authors.Primary
	}
	s, err := v.counted(author, len(v.letter.To))
	if err != nil {
		return err
	}
	s.Author = v.sent.Author
	now := v.desk.deps.Now()
	if s.AllKnown, s.Correspondents, err = v.desk.deps.Relay.CheckCorrespondents(s.Client, now, v.letter.To); err != nil {
		return err
	}
	v.sent = s
	if s.AccountDomain == "" {
		v.desk.masks.wear(v.letter)
	}
	return limited(s.CheckLimits(v.desk.deps.Relay.R, now, v.size))
}

// counted is a message to so many as far as it is known.
func (v *visit) counted(author mail.Address, to int) (relay.Submission, error) {
	login := v.letter.Client.Login
	a, err := v.desk.deps.Directory.Account(login)
	if err != nil {
		return relay.Submission{}, err
	}
	_, ours, err := v.desk.owners().Owner(login, author)
	return relay.Submission{Client: v.letter.Client, Recipients: to, Bounce: v.letter.From.IsNull() && to <= 1, AccountDomain: ours, Plan: v.set.limits(a),
		BurstPolicy: relay.BurstPolicy{MinRecipients: v.set.Trust.BurstLeast, Multiplier: v.set.Trust.BurstTimes}, HoldUnsafe: v.set.Trust.HoldUnsafe}, err
}

// limited is a refusal, if there is one.
func limited(r *mail.Reply, err error) error {
	if err != nil || r == nil {
		return err
	}
	return &policy.Refusal{Reply: *r, Reason: "relay_limit"}
}

// masks are senders of the envelope behind whom somebody else spoke: an unknown sender. He may
// write to fewer at a time, which is known too late, when the message is there; so when it comes
// again its recipients are counted as his, and it gets through in parts. Others who use the same
// sender meanwhile change nothing about that: at worst their mail comes in parts as well.
type masks struct {
	mu  sync.Mutex
	all map[mask]time.Time
}

type mask struct {
	login mail.Login
	from  mail.Address
}

const (
	maxMasks = 10_000        // then they are learned anew
	maskLife = 6 * time.Hour // servers wait for less between two tries
)

func (m *masks) wear(l relay.Envelope) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.all == nil || len(m.all) >= maxMasks {
		m.all = map[mask]time.Time{}
	}
	m.all[mask{l.Client.Login, l.From}] = time.Now()
}

func (m *masks) worn(l relay.Envelope) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	since, is := m.all[mask{l.Client.Login, l.From}]
	return is && time.Since(since) < maskLife
}
