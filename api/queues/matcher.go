package queues

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// Matcher is a parsed wire.Filter, restricted to the messages that the caller may see.
type Matcher struct {
	queues        []spool.QueueName // nil for all queues
	domain        mail.Domain
	sender        pattern
	recipient     pattern
	senderPattern lists.Pattern // empty for any sender
	client        netip.Prefix  // the zero Prefix for any client
	minAge        time.Duration
	maxAge        time.Duration // 0 for no limit
	minSize       int64
	maxSize       int64 // 0 for no limit
	State         string
	rule          rulebook.ID // if nonzero, only messages held by this rule
	now           mail.Time
	arrivedBy     mail.Time // latest arrival time; 0 for no limit
	since, until  mail.Time // range of arrival times; 0 for no limit
	content       contentFilter
	onlyRecipient mail.Address // if set, only messages with this recipient
	sent          *sentMatcher // if set, only outbound mail that customers have submitted

	folder  string          // empty for any folder
	locator folders.Locator // for the mailbox that is being searched

	excluded    map[mail.ID]bool // messages that an action skips; see isSelected
	undo        *wire.ActionRef
	newestFirst bool // list quarantined mail in reverse order of arrival

	IncludeDeleted bool // a search of the trash also returns what customers have deleted
	hideFormer     bool // a search of the trash omits the mail of former accounts; see isFormer

	isHidden  func(*spool.Message) bool // reports whether the caller may not see a message; may be nil
	isHeldFor func(*spool.Message) bool // see setHeldFor; may be nil
}

// newMatcher parses f into a Matcher that matches only messages that the caller may see. It normalizes f.Account
// and f.Queue.
func (s *Search) newMatcher(c endpoint.Caller, f *wire.Filter, now time.Time) (*Matcher, error) {
	m := &Matcher{minSize: f.MinSize, maxSize: f.MaxSize, State: f.State, rule: rulebook.ID(f.Rule), now: mail.At(now),
		since: mail.At(f.Since), until: mail.At(f.Until)}
	m.isHidden = func(msg *spool.Message) bool { return s.hidesQuarantined(c, msg) }
	var err error
	if c.Account != "" {
		m.queues, m.hideFormer = queuesForState(c.Account, f.State), true
	}
	if m.onlyRecipient = c.Address; m.onlyRecipient != "" && f.State != wire.StateQuarantine {
		return nil, mail.Failf(mail.Denied, "%s can view only quarantined mail", c.Name)
	}
	if f.SelectsSent() {
		m.sent, err = s.newSentMatcher(c, f)
	} else {
		err = s.setAccount(m, c, f)
	}
	if err != nil {
		return nil, err
	}
	if err := m.setQueue(c, f); err != nil {
		return nil, err
	}
	if f.Domain != "" {
		if m.domain, err = endpoint.ParseDomain(f.Domain); err != nil {
			return nil, err
		}
	}
	m.sender, m.recipient = newPattern(f.Sender), newPattern(f.Recipient)
	if f.Whom != "" {
		if m.senderPattern, err = endpoint.ParseListPattern(f.Whom); err != nil {
			return nil, err
		}
		if net, ok := m.senderPattern.Network(); ok {
			m.senderPattern, m.client = "", net
		}
	}
	if m.minAge, err = ParseAge(f.MinAge); err != nil {
		return nil, mail.InvalidField("min_age", "%w", err)
	}
	if m.maxAge, err = ParseAge(f.MaxAge); err != nil {
		return nil, mail.InvalidField("max_age", "%w", err)
	}
	if err := m.checkConditions(f); err != nil {
		return nil, err
	}
	switch f.State {
	case "", wire.StateActive, wire.StateDeferred, wire.StateHold, wire.StateQueued:
	case wire.StateMailbox, wire.StateQuarantine, wire.StateTrash, wire.StateBounced:
	case wire.StateDeleted:
		if !c.CanSeeDeleted() {
			return nil, deletedDeniedError()
		}
	default:
		return nil, mail.Failf(mail.Invalid, "unknown state %q; "+
			"use active, deferred, hold, waiting, mailbox, quarantine, trash, returned or deleted", f.State)
	}
	if err := s.setHeldFor(m, f.HeldFor); err != nil {
		return nil, err
	}
	if m.content, err = newContentFilter(c, f, m.State); err != nil {
		return nil, err
	}
	return m, cmp.Or(m.setFolder(f.Folder), m.hideMailbox(c, f))
}

// setAccount limits the matcher to the queues of f.Account.
func (s *Search) setAccount(m *Matcher, c endpoint.Caller, f *wire.Filter) error {
	if f.Account == "" {
		return nil
	}
	login, err := endpoint.ParseLogin(string(f.Account))
	if err != nil {
		return err
	}
	if !c.CanSee(login) {
		return c.NotFoundError()
	}
	f.Account = login // the input may contain uppercase characters
	m.queues, err = s.queuesOf(c, login, f)
	return err
}

// setQueue limits the matcher to f.Queue.
func (m *Matcher) setQueue(c endpoint.Caller, f *wire.Filter) error {
	if f.Queue == "" {
		return nil
	}
	q := spool.QueueName(strings.ToLower(f.Queue))
	if !q.Valid() {
		return mail.Failf(mail.Invalid, "invalid queue name %q; use account/LOGIN, mailbox/LOGIN, quarantine/LOGIN or out/DOMAIN", f.Queue)
	}
	if !c.CanSee(q.Login()) {
		return c.NotFoundError()
	}
	namesOwner := f.Account != "" && m.sent == nil
	if namesOwner && q.Login() != f.Account && !slices.Contains(m.queues, q) {
		return mail.Failf(mail.Invalid, "queue %s does not belong to account %s", q, f.Account)
	}
	f.Queue = string(q)
	m.queues = []spool.QueueName{q}
	if q.IsQuarantine() && m.State == "" {
		m.State = wire.StateQuarantine
	}
	return nil
}

// checkConditions rejects a condition of f that m would ignore. The filter would match more mail than intended.
func (m *Matcher) checkConditions(f *wire.Filter) error {
	switch {
	case f.MaxAge != "" && m.maxAge <= 0:
		return mail.InvalidField("max_age", "must be more than 0")
	case f.MaxSize < 0:
		return mail.InvalidField("max_size", "must not be negative")
	case f.Sender != "" && m.sender.text == "":
		return mail.InvalidField("sender", "must not be blank")
	case f.Recipient != "" && m.recipient.text == "":
		return mail.InvalidField("recipient", "must not be blank")
	}
	return nil
}

func (m *Matcher) matches(msg *spool.Message) bool {
	if !m.matchesSummary(m.senderOf(msg), msg.Arrived, msg.Size) {
		return false
	}
	if m.sender.needsEmptyAddress() && msg.IsSenderUnknown() != (m.sender.text == wire.UnknownSender) {
		return false
	}
	if m.onlyRecipient != "" && !hasRecipient(msg, m.onlyRecipient) || m.rule != 0 && rulebook.HoldingRule(msg.Hold) != m.rule || m.isHidden != nil && m.isHidden(msg) {
		return false
	}
	if m.sent != nil && !m.sent.matches(msg) {
		return false
	}
	if m.isHeldFor != nil && !m.isHeldFor(msg) {
		return false
	}
	if m.domain == "" && m.recipient.text == "" {
		return true
	}
	return slices.ContainsFunc(msg.To, func(r spool.Recipient) bool { return m.matchesRecipient(r.Address) })
}

// senderOf returns the sender of a message. A forwarded message has two, and gets the original one if that matches.
func (m *Matcher) senderOf(msg *spool.Message) mail.Address {
	for _, r := range msg.To {
		hasOriginal := r.Forwarding != nil && r.Forwarding.From != ""
		if hasOriginal && m.sender.text != "" && m.sender.match(r.Forwarding.From) {
			return r.Forwarding.From
		}
	}
	return msg.From
}

func (m *Matcher) matchesRecipient(to mail.Address) bool {
	inDomain := m.domain == "" || to.Domain() == m.domain
	return inDomain && m.recipient.match(to)
}

// matchesState reports whether a message in the given state matches. It does not apply to the trash.
func (m *Matcher) matchesState(state string) bool {
	if m.State == wire.StateQueued {
		return isQueued(state)
	}
	return m.State == "" || m.State == state
}

// isQueued reports whether a message in the given state awaits delivery.
func isQueued(state string) bool {
	return state == wire.StateActive || state == wire.StateDeferred || state == wire.StateHold
}

// matchesSummary tests the conditions that need only a spool.MessageSummary.
func (m *Matcher) matchesSummary(from mail.Address, arrived mail.Time, size int64) bool {
	age := m.now.Sub(arrived)
	if m.minAge > 0 && age < m.minAge || m.maxAge > 0 && age > m.maxAge || size < m.minSize || m.maxSize > 0 && size > m.maxSize ||
		m.arrivedBy > 0 && arrived > m.arrivedBy || arrived < m.since || m.until != 0 && arrived > m.until {
		return false
	}
	return m.sender.match(from) && (m.senderPattern == "" || m.senderPattern.Matches(from))
}

// filtersSummaries reports whether matchesSummary may reject many messages.
func (m *Matcher) filtersSummaries() bool {
	return m.minAge > 0 || m.maxAge > 0 || m.minSize > 0 || m.maxSize > 0 || m.since != 0 || m.until != 0 || m.sender.text != "" || m.senderPattern != ""
}

// hasRecipient reports whether addr is a recipient of msg, ignoring case.
func hasRecipient(msg *spool.Message, addr mail.Address) bool {
	return slices.ContainsFunc(msg.To, func(r spool.Recipient) bool { return strings.EqualFold(string(r.Address), string(addr)) })
}

// CheckAccountExists returns mail.NotFound if a filter names a nonexistent account. A mistyped login would
// otherwise appear to be an account without mail. Trash searches are exempt, because the trash may contain the mail
// of removed accounts. newSentMatcher checks the logins of a search for sent mail.
func CheckAccountExists(dir directory.Reader, f *wire.Filter) error {
	if f == nil || wire.InTrash(f.State) || f.SelectsSent() {
		return nil
	}
	login := cmp.Or(f.Account, spool.QueueName(f.Queue).Login())
	if login == "" {
		return nil
	}
	if a, err := dir.Account(login); a != nil || err != nil { // an account with a corrupt record still exists
		return nil
	}
	return mail.Failf(mail.NotFound, "there is no account %s", login)
}

// ParseAge parses a message age in a filter. It returns 0 for the empty string.
func ParseAge(s string) (time.Duration, error) {
	if s == "" {
		return 0, nil
	}
	return mail.ParseDuration(s)
}

// pattern matches email addresses case-insensitively. It is an address, "@domain", the null sender, or a glob with
// "*" wildcards.
type pattern struct {
	text string // empty matches any address
	glob history.Pattern
}

func newPattern(s string) pattern {
	text := strings.ToLower(idn.AddressToASCII(endpoint.ExtractAddress(s)))
	return pattern{text, history.NewPattern(text)}
}

// SearchPattern parses the address term of a search. Unlike a selector, it also matches part of an address, unless it
// is a complete address or @DOMAIN. A domain without a dot counts as incomplete.
func SearchPattern(term string) history.Pattern {
	text := newPattern(term).text
	at := strings.LastIndexByte(text, '@')
	if at >= 0 && !strings.Contains(text[at:], ".") && !strings.Contains(text, "*") {
		text = "*" + text + "*"
	}
	return history.NewPattern(text)
}

// needsEmptyAddress reports whether p names the null sender or the unknown sender, which are both stored as "".
func (p pattern) needsEmptyAddress() bool {
	return p.text == "<>" || p.text == wire.UnknownSender || strings.EqualFold(p.text, wire.NullSender)
}

func (p pattern) match(a mail.Address) bool {
	switch {
	case p.text == "":
		return true
	case p.needsEmptyAddress():
		return a.IsNull()
	case p.text[0] == '@', strings.Contains(p.text, "*"):
		return p.glob.Matches(string(a))
	}
	return strings.ToLower(string(a)) == p.text
}
