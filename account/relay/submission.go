package relay

import (
	"bytes"
	"fmt"
	"net/netip"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Envelope describes an outbound message that a customer submits.
type Envelope struct {
	Client Client
	From   mail.Address   // envelope sender
	To     []mail.Address // remote recipients
	Addr   netip.Addr     // the client's IP address
	Helo   string
	Local  bool // from a program on this machine, which may use any author address
}

// IsEmptyRequiredHeader reports whether field is a required header (RFC 5322 section 3.6) with an empty value. Such
// a header is dropped before a replacement is added, because receivers reject duplicate as well as missing headers.
func IsEmptyRequiredHeader(field []byte) bool {
	name, value, _ := bytes.Cut(field, []byte(":"))
	return IsRequiredHeader(bytes.TrimRight(name, " \t")) && len(bytes.TrimSpace(value)) == 0
}

// IsRequiredHeader reports whether name is a header that is added if a submitted message lacks it.
func IsRequiredHeader(name []byte) bool {
	return bytes.EqualFold(name, []byte("From")) || bytes.EqualFold(name, []byte("Date")) || bytes.EqualFold(name, []byte("Message-ID"))
}

// IsBccHeader reports whether name is a header that lists blind recipients (RFC 5322 section 3.6.3).
func IsBccHeader(name []byte) bool {
	return bytes.EqualFold(name, []byte("Bcc")) || bytes.EqualFold(name, []byte("Resent-Bcc"))
}

// OutboundResult is the result of the outbound checks for an accepted message.
type OutboundResult struct {
	PrependHeaders   string // header fields to prepend, each ending in CRLF
	TLS              mail.TLS
	Submission       Submission
	UnroutableSender bool // the sender has no public address, so replies cannot reach it
}

// Submission holds the data that the command storing a message needs to charge it against the sending limits. It
// includes everything that can differ between nodes, such as the configured limits, so that all replicas reach the
// same result.
type Submission struct {
	Client     Client      `cbor:"1,keyasint"`
	Author     mail.Domain `cbor:"2,keyasint,omitempty"` // domain of the From header
	Recipients int         `cbor:"3,keyasint"`           // number of remote recipients

	Bounce        bool        `cbor:"4,keyasint,omitempty"` // a DSN to a single recipient, which is not charged
	AccountDomain mail.Domain `cbor:"5,keyasint,omitempty"` // the account's domain that is charged; empty for an unknown sender
	Plan          Plan        `cbor:"6,keyasint,omitzero"`
	BurstPolicy   BurstPolicy `cbor:"7,keyasint,omitzero"`
	HoldUnsafe    bool        `cbor:"8,keyasint,omitempty"` // accept and hold an unsafe server's mail instead of rejecting it

	// The results of Reader.CheckCorrespondents: whether all recipients are established correspondents, and which
	// of them must be recorded. Recipients of probable spam are not recorded, unless its text was released.
	AllKnown       bool              `cbor:"9,keyasint,omitempty"`
	Correspondents []CorrespondentID `cbor:"10,keyasint,omitempty"`

	NewMail *NewMail `cbor:"11,keyasint,omitempty"` // nil for other mail, and before SpamRunVersion
}

// ChargeResult is the result of Submission.Charge.
type ChargeResult struct {
	Rejection     *Rejection // set if the message is deferred or rejected; nothing was charged
	HoldReason    string     // set if the message is accepted but must be held
	BurstAlarm    bool       // this message raised a BurstAlarm
	BecameSuspect bool       // this message made its server suspect; set only by ChargeLegacy
	Spam          SpamVerdict
}

// Charge counts a message of size bytes against the sending limits. If a limit is reached, it charges nothing and
// returns a reply that names the limit and the time to retry.
func (s *Submission) Charge(tx kv.Tx, now mail.Time, size int64) (ChargeResult, error) {
	profile, out, err := s.chargeLimits(tx, now, size)
	if out.Rejection != nil || err != nil {
		return out, err
	}
	if s.NewMail != nil {
		out.Spam, err = s.NewMail.judge(tx, s.Client, now)
	}
	if profile == nil || err != nil {
		return out, err
	}
	if !profile.unsafe && out.Spam.Fingerprint == nil {
		for _, id := range s.Correspondents {
			if err := recordCorrespondent(tx, s.Client, profile, id, now); err != nil {
				return out, err
			}
		}
	}
	if err := countRecipients(tx, s.Client, now, s.Recipients); err != nil {
		return out, err
	}
	if out.BurstAlarm, err = s.raiseBurstAlarm(tx, now, profile); err != nil {
		return out, err
	}
	return out, tx.Set(clientKey(profilePrefix, s.Client), profile.encode())
}

// chargeLimits checks the limits and updates the account's counters. It returns the server's updated profile, which
// the caller must store, or nil if the message is not charged.
func (s *Submission) chargeLimits(tx kv.Tx, now mail.Time, size int64) (*sendProfile, ChargeResult, error) {
	state, err := s.readState(tx, now)
	if err != nil {
		return nil, ChargeResult{}, err
	}
	out := s.decide(&state, now, size)
	if out.Rejection != nil || s.Bounce {
		return nil, out, nil
	}
	if state.profile.status(now) == Suspect && !s.AllKnown {
		state.profile.suspectWindow.add()
	}
	state.profile.count += uint32(s.Recipients)
	state.counts.all.add()
	if s.AccountDomain == "" {
		state.counts.unknown.add()
	}
	state.usage.Out.add(size)
	if err := tx.Set(s.usageKey(state.account, now), state.usage.encode()); err != nil {
		return nil, out, err
	}
	return &state.profile, out, tx.Set(accountKey(rateCounterPrefix, state.account), state.counts.encode())
}

// CheckLimits returns the rejection that Charge would return given the node's local state, or nil. It charges
// nothing.
func (s *Submission) CheckLimits(r kv.Reader, now mail.Time, size int64) (*Rejection, error) {
	state, err := s.readState(r, now)
	return s.decide(&state, now, size).Rejection, err
}

// Rejection is the reply to a message that exceeds a sending limit.
type Rejection struct {
	mail.Reply
	ForReputation bool // the server is suspect or blocked; otherwise the limit is that of the account's plan
}

// limitState holds the records against which a message is checked.
type limitState struct {
	profile sendProfile
	blocked *Client    // the unsafe client that blocks the message, if any
	account mail.Login // see chargedAccount; it has the following records
	counts  rateCounters
	usage   Usage
}

// readSender reads the part of the state that decides whether the client may send at all. A user mailbox is also
// blocked while its owner's password is, because that password can add mailboxes.
func (s *Submission) readSender(r kv.Reader, now mail.Time) (state limitState, err error) {
	if state.profile, err = s.readProfile(r, now); err != nil {
		return state, err
	}
	if state.account, err = chargedAccount(r, s.Client.Login); err != nil {
		return state, err
	}
	if state.profile.unsafe {
		state.blocked = &s.Client
	} else if owner := (Client{Login: state.account}); owner.Login != s.Client.Login {
		row, err := r.Get(clientKey(profilePrefix, owner))
		if profile, _ := decodeProfile(row); profile.unsafe {
			state.blocked = &owner
		}
		return state, err
	}
	return state, nil
}

func (s *Submission) readState(r kv.Reader, now mail.Time) (state limitState, err error) {
	if state, err = s.readSender(r, now); err != nil || s.Bounce {
		return state, err
	}
	if state.counts, err = readRateCounters(r, state.account, now); err != nil {
		return state, err
	}
	row, err := r.Get(s.usageKey(state.account, now))
	state.usage = decodeUsage(row)
	return state, err
}

func (s *Submission) usageKey(account mail.Login, now mail.Time) []byte {
	return usageKey(account, MonthOf(now), s.AccountDomain)
}

func (s *Submission) decide(state *limitState, now mail.Time, size int64) (out ChargeResult) {
	switch {
	case state.blocked != nil && !s.HoldUnsafe:
		out.Rejection = blockedReply(*state.blocked)
		return out
	case state.blocked != nil:
		out.HoldReason = "its server " + state.blocked.String() + " is unsafe"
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

// rateCounters counts an account's messages within RateWindow: all of them, and those from unknown senders.
type rateCounters struct{ all, unknown window }

func readRateCounters(r kv.Reader, login mail.Login, now mail.Time) (c rateCounters, err error) {
	row, err := r.Get(accountKey(rateCounterPrefix, login))
	if len(row) == 2*windowBytes { // a record of any other length is treated as empty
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

// checkPlan returns a 4xx reply for the first plan limit that a message of size bytes would exceed, or nil.
func (s *Submission) checkPlan(state *limitState, now mail.Time, size int64) *Rejection {
	p, c, usage := &s.Plan, &state.counts, &state.usage
	if limit := p.RecipientLimit(s.AccountDomain == ""); limit > 0 && s.Recipients > limit {
		return s.deferReply("too many recipients (%d): a message %s is limited to %d; send it in smaller batches", s.Recipients, s.describeSender(), limit)
	}
	if limit := p.Messages; limit > 0 && c.all.sum() >= limit {
		return s.rateLimitReply(state.account, c)
	}
	if limit := p.UnknownSenderMessages; limit > 0 && s.AccountDomain == "" && c.unknown.sum() >= limit {
		return s.deferReply("rate limit reached: account %s has sent %d messages in 5 minutes %s; try again after %s", state.account, c.unknown.sum(), s.describeSender(), FormatTime(c.unknown.availableAt(limit)))
	}
	if limit := p.volumeLimit(usage); limit > 0 && usage.Out.Bytes+size > limit {
		return s.deferReply("monthly volume limit reached: account %s has sent %s this month %s (limit %s); try again after %s, or ask your provider for a larger plan",
			state.account, mail.Size(usage.Out.Bytes), s.describeSender(), mail.Size(limit).AsSet(), FormatTime(nextMonth(now)))
	}
	return nil
}

// volumeLimit returns the monthly limit on outbound bytes, or 0 if there is none.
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

func (s *Submission) deferReply(format string, args ...any) *Rejection {
	return &Rejection{Code: 450, Status: mail.Status{4, 7, 1}, Text: fmt.Sprintf(format, args...)}
}

// checkSuspectLimit returns a 4xx reply if a suspect server has reached its rate limit, and nil otherwise.
func (s *Submission) checkSuspectLimit(profile *sendProfile) *Rejection {
	limit := s.Plan.SuspectMessages
	if limit == 0 || profile.suspectWindow.sum() < limit {
		return nil
	}
	r := s.deferReply("server %s is suspected of sending spam and is limited to %d messages in 5 minutes to new recipients; "+
		"check what it is sending, and try again after %s",
		s.Client, limit, FormatTime(profile.suspectWindow.availableAt(limit)))
	r.ForReputation = true
	return r
}

func blockedReply(c Client) *Rejection {
	return &Rejection{ForReputation: true, Code: 554, Status: mail.Status{5, 7, 1},
		Text: fmt.Sprintf("server %s is blocked for sending spam; fix the cause, then ask your provider to unblock it", c)}
}

// CheckMail runs at MAIL and rejects blocked servers. Sending limits are not checked until there is a remote
// recipient, because they do not apply to mail between customers.
func (s *Submission) CheckMail(r kv.Reader, now mail.Time) (*Rejection, error) {
	state, err := s.readSender(r, now)
	if err == nil && state.blocked != nil && !s.HoldUnsafe {
		return blockedReply(*state.blocked), nil
	}
	return nil, err
}

func (s *Submission) rateLimitReply(account mail.Login, c *rateCounters) *Rejection {
	return s.deferReply("rate limit reached: account %s has sent %d messages in 5 minutes; try again after %s", account, c.all.sum(), FormatTime(c.all.availableAt(s.Plan.Messages)))
}

// CheckRcpt runs at RCPT and returns nil if the recipient is allowed. s must describe all recipients so far,
// including the new one. An account that has reached its rate limit is deferred here, before the message is
// transferred.
func (s *Submission) CheckRcpt(r kv.Reader, now mail.Time) (*Rejection, error) {
	// RFC 5321 section 4.5.3.1.10: earlier recipients still get the message
	tooManyRecipients := func(format string, args ...any) (*Rejection, error) {
		return &Rejection{Code: 452, Status: mail.Status{4, 5, 3}, Text: fmt.Sprintf(format, args...)}, nil
	}
	if limit := s.Plan.RecipientLimit(s.AccountDomain == ""); limit > 0 && s.Recipients > limit && !s.Bounce {
		return tooManyRecipients("too many recipients: a message %s is limited to %d; send the rest separately", s.describeSender(), limit)
	}
	if s.Bounce {
		return nil, nil
	}
	account, err := chargedAccount(r, s.Client.Login)
	if err != nil {
		return nil, err
	}
	if c, err := readRateCounters(r, account, now); err != nil || s.Plan.Messages > 0 && c.all.sum() >= s.Plan.Messages {
		return s.rateLimitReply(account, &c), err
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
