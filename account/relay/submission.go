package relay

import (
	"bytes"
	"fmt"
	"net/netip"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Envelope is a message that a customer brings, on its way to the world.
type Envelope struct {
	Client Client
	From   mail.Address   // of the envelope
	To     []mail.Address // elsewhere
	Addr   netip.Addr     // from where it comes
	Helo   string
	Local  bool // from a program on this machine, which may use any author address
}

// IsEmptyRequiredHeader reports a field without a value that a message must have (RFC 5322 section 3.6). It is left out, for
// receivers refuse a message that has it twice as they do one that lacks it.
func IsEmptyRequiredHeader(field []byte) bool {
	name, value, _ := bytes.Cut(field, []byte(":"))
	return IsRequiredHeader(bytes.TrimRight(name, " \t")) && len(bytes.TrimSpace(value)) == 0
}

// IsRequiredHeader reports the name of a field that is added where a customer's message lacks it.
func IsRequiredHeader(name []byte) bool {
	return bytes.EqualFold(name, []byte("From")) || bytes.EqualFold(name, []byte("Date")) || bytes.EqualFold(name, []byte("Message-ID"))
}

// IsBccHeader reports whether a header field of this name tells of recipients whom the others are not to
// see (RFC 5322 section 3.6.3).
func IsBccHeader(name []byte) bool {
	return bytes.EqualFold(name, []byte("Bcc")) || bytes.EqualFold(name, []byte("Resent-Bcc"))
}

// OutboundResult is what becomes of it.
type OutboundResult struct {
	PrependHeaders   string // header fields, each with its CRLF, that go in front of it
	TLS              mail.TLS
	Submission       Submission
	UnroutableSender bool // its sender has no address in the world: no answer reaches him
}

// Submission is what the command that stores a message has to know in order to count it. What differs
// from node to node, such as limits from the configuration, is in it, so that all replicas decide
// alike.
type Submission struct {
	Client     Client      `cbor:"1,keyasint"`
	Author     mail.Domain `cbor:"2,keyasint,omitempty"` // of the From field
	Recipients int         `cbor:"3,keyasint"`           // recipients elsewhere

	Bounce        bool        `cbor:"4,keyasint,omitempty"` // it tells one sender what became of his mail, and counts for nothing
	AccountDomain mail.Domain `cbor:"5,keyasint,omitempty"` // that of the account in whose name it speaks; empty: an unknown sender
	Plan          Plan        `cbor:"6,keyasint,omitzero"`
	BurstPolicy   BurstPolicy `cbor:"7,keyasint,omitzero"`
	HoldUnsafe    bool        `cbor:"8,keyasint,omitempty"` // what an unsafe server sends is taken and held

	// Of the recipients: whether the server knows them all, and whom it is to remember (Reader.Knows).
	AllKnown       bool              `cbor:"9,keyasint,omitempty"`
	Correspondents []CorrespondentID `cbor:"10,keyasint,omitempty"`
}

// ChargeResult is what Charge says of a message.
type ChargeResult struct {
	Rejection     *mail.Reply // it has to wait with its sender, or is refused; nothing was counted
	HoldReason    string      // it is taken, and must not leave: why
	BecameSuspect bool        // its server is suspect from now on
}

// Charge counts a message of size bytes, or says why it has to wait. The reply then names the
// limit, and when it ends; nothing is counted.
func (s *Submission) Charge(tx kv.Tx, now mail.Time, size int64) (ChargeResult, error) {
	state, err := s.readState(tx, now)
	if err != nil {
		return ChargeResult{}, err
	}
	out := s.decide(&state, now, size)
	if out.Rejection != nil || s.Bounce {
		return out, nil
	}
	switch state.profile.status(now) {
	case Suspect:
		if !s.AllKnown {
			state.profile.suspectWindow.add()
		}
	case Safe:
		for _, id := range s.Correspondents {
			if err := recordCorrespondent(tx, s.Client, id, now); err != nil {
				return out, err
			}
		}
	}
	state.counts.all.add()
	if s.AccountDomain == "" {
		state.counts.unknown.add()
	}
	state.usage.Out.add(size)
	if err := tx.Set(s.usageKey(now), state.usage.encode()); err != nil {
		return out, err
	}
	if err := tx.Set(accountKey(rateCounterPrefix, s.Client.Login), state.counts.encode()); err != nil {
		return out, err
	}
	profile := &state.profile
	profile.count += uint32(s.Recipients)
	if s.BurstPolicy.MinRecipients > 0 && profile.count > profile.burstThreshold(s.BurstPolicy) && profile.status(now) == Safe {
		out.BecameSuspect, err = s.recordBurst(tx, now, profile)
		return out, err
	}
	return out, tx.Set(clientKey(profilePrefix, s.Client), profile.encode())
}

// CheckLimits is what Charge would say now, by the rows as a node has them. Nothing is counted.
func (s *Submission) CheckLimits(r kv.Reader, now mail.Time, size int64) (*mail.Reply, error) {
	state, err := s.readState(r, now)
	return s.decide(&state, now, size).Rejection, err
}

// limitState is what a message is judged by.
type limitState struct {
	profile sendProfile
	counts  rateCounters
	usage   Usage
}

func (s *Submission) readState(r kv.Reader, now mail.Time) (state limitState, err error) {
	if state.profile, err = s.readProfile(r, now); err != nil || s.Bounce {
		return state, err
	}
	if state.counts, err = readRateCounters(r, s.Client.Login, now); err != nil {
		return state, err
	}
	row, err := r.Get(s.usageKey(now))
	state.usage = decodeUsage(row)
	return state, err
}

func (s *Submission) usageKey(now mail.Time) []byte {
	return usageKey(s.Client.Login, MonthOf(now), s.AccountDomain)
}

func (s *Submission) decide(state *limitState, now mail.Time, size int64) (out ChargeResult) {
	switch {
	case state.profile.unsafe && !s.HoldUnsafe:
		out.Rejection = blockedReply(s.Client)
		return out
	case state.profile.unsafe:
		out.HoldReason = "its server " + s.Client.String() + " is unsafe"
	}
	if s.Bounce {
		return out
	}
	out.Rejection = s.checkPlan(state, now, size)
	if out.Rejection == nil && state.profile.status(now) == Suspect && !s.AllKnown {
		out.Rejection = s.checkSuspectLimit(&state.profile)
	}
	return out
}

func (s *Submission) readProfile(r kv.Reader, now mail.Time) (sendProfile, error) {
	row, err := r.Get(clientKey(profilePrefix, s.Client))
	if err != nil {
		return sendProfile{}, err
	}
	profile, _ := decodeProfile(row)
	profile.advance(now, s.BurstPolicy)
	profile.suspectWindow.advance(now)
	return profile, nil
}

// rateCounters are the messages of an account within Span.
type rateCounters struct{ all, unknown window }

func readRateCounters(r kv.Reader, login mail.Login, now mail.Time) (c rateCounters, err error) {
	row, err := r.Get(accountKey(rateCounterPrefix, login))
	if len(row) == 2*windowBytes { // another begins anew
		c.all, row = decodeWindow(row)
		c.unknown, _ = decodeWindow(row)
	}
	c.all.advance(now)
	c.unknown.advance(now)
	return c, err
}

func (c *rateCounters) encode() []byte {
	return c.unknown.appendTo(c.all.appendTo(make([]byte, 0, 2*windowBytes)))
}

// checkPlan names the first limit of the plan that a message of size bytes would pass.
func (s *Submission) checkPlan(state *limitState, now mail.Time, size int64) *mail.Reply {
	p, c, usage := &s.Plan, &state.counts, &state.usage
	if limit := p.RecipientLimit(s.AccountDomain == ""); limit > 0 && s.Recipients > limit {
		return s.deferReply("too many recipients (%d): a message %s is limited to %d; send it in smaller batches", s.Recipients, s.describeSender(), limit)
	}
	if limit := p.Messages; limit > 0 && c.all.sum() >= limit {
		return s.rateLimitReply(c)
	}
	if limit := p.UnknownSenderMessages; limit > 0 && s.AccountDomain == "" && c.unknown.sum() >= limit {
		return s.deferReply("rate limit reached: account %s has sent %d messages in 5 minutes %s; try again after %s", s.Client.Login, c.unknown.sum(), s.describeSender(), FormatTime(c.unknown.availableAt(limit)))
	}
	if limit := p.volumeLimit(usage); limit > 0 && usage.Out.Bytes+size > limit {
		return s.deferReply("monthly volume limit reached: account %s has sent %s this month %s (limit %s); try again after %s, or ask your provider for a larger plan",
			s.Client.Login, mail.Size(usage.Out.Bytes), s.describeSender(), mail.Size(limit).AsSet(), FormatTime(nextMonth(now)))
	}
	return nil
}

// volumeLimit is how many bytes may leave in a month; 0: any.
func (p *Plan) volumeLimit(u *Usage) int64 {
	if p.Volume == 0 {
		return 0
	}
	return p.Volume + p.InboundMultiplier*u.In.Bytes
}

func (s *Submission) describeSender() string {
	if s.AccountDomain == "" {
		return "from domains outside the account"
	}
	return "from " + string(s.AccountDomain)
}

func (s *Submission) deferReply(format string, args ...any) *mail.Reply {
	return &mail.Reply{Code: 450, Status: mail.Status{4, 7, 1}, Text: fmt.Sprintf(format, args...)}
}

// checkSuspectLimit is the answer to a suspect server that has sent as much as it may.
func (s *Submission) checkSuspectLimit(profile *sendProfile) *mail.Reply {
	limit := s.Plan.SuspectMessages
	if limit == 0 || profile.suspectWindow.sum() < limit {
		return nil
	}
	return s.deferReply("server %s is suspected of sending spam and is limited to %d messages in 5 minutes to new recipients; check what it is sending, and try again after %s",
		s.Client, limit, FormatTime(profile.suspectWindow.availableAt(limit)))
}

func blockedReply(c Client) *mail.Reply {
	return &mail.Reply{Code: 554, Status: mail.Status{5, 7, 1},
		Text: fmt.Sprintf("server %s is blocked for sending spam; fix the cause, then ask your provider to unblock it", c)}
}

// recordBurst makes a server suspect that sends far more than it ever has. It reports whether that is news.
func (s *Submission) recordBurst(tx kv.Tx, now mail.Time, profile *sendProfile) (bool, error) {
	rep, _, err := loadReputation(tx, s.Client)
	if err != nil {
		return false, err
	}
	e := Evidence{Client: s.Client, Kind: Burst, Detail: fmt.Sprintf("%d recipients within an hour; in the busiest of the last weeks there were %d", profile.count, profile.peak())}
	changed := rep.applyEvidence(now, &e, 1, []Threshold{{Burst, 1, day, Suspect}})
	return changed, putReputation(tx, rep, profile)
}

// CheckMail is what is known when a message begins: it refuses servers that may send nothing. How much an
// account has sent does not matter before somebody elsewhere is named, for mail between customers has
// no limits.
func (s *Submission) CheckMail(r kv.Reader, now mail.Time) (*mail.Reply, error) {
	profile, err := s.readProfile(r, now)
	if err == nil && profile.unsafe && !s.HoldUnsafe {
		return blockedReply(s.Client), nil
	}
	return nil, err
}

func (s *Submission) rateLimitReply(c *rateCounters) *mail.Reply {
	return s.deferReply("rate limit reached: account %s has sent %d messages in 5 minutes; try again after %s", s.Client.Login, c.all.sum(), FormatTime(c.all.availableAt(s.Plan.Messages)))
}

// CheckRcpt says whether one more recipient may be named, with the others of the message in s. Accounts that
// have sent as much as they may hear of it here, before anybody reads the message.
func (s *Submission) CheckRcpt(r kv.Reader, now mail.Time) (*mail.Reply, error) {
	tooManyRecipients := func(format string, args ...any) (*mail.Reply, error) { // RFC 5321 section 4.5.3.1.10: the message goes to the others
		return &mail.Reply{Code: 452, Status: mail.Status{4, 5, 3}, Text: fmt.Sprintf(format, args...)}, nil
	}
	if limit := s.Plan.RecipientLimit(s.AccountDomain == ""); limit > 0 && s.Recipients > limit && !s.Bounce {
		return tooManyRecipients("too many recipients: a message %s is limited to %d; send the rest separately", s.describeSender(), limit)
	}
	if s.Bounce {
		return nil, nil
	}
	if c, err := readRateCounters(r, s.Client.Login, now); err != nil || s.Plan.Messages > 0 && c.all.sum() >= s.Plan.Messages {
		return s.rateLimitReply(&c), err
	}
	if s.AllKnown {
		return nil, nil
	}
	profile, err := s.readProfile(r, now)
	if err != nil || profile.status(now) != Suspect {
		return nil, err
	}
	return s.checkSuspectLimit(&profile), nil
}
