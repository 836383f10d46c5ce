package queues

import (
	"cmp"
	"context"
	"fmt"
	"iter"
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
	"bsmtpd/spool/body"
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
	arrivedBy     mail.Time    // latest arrival time; 0 for no limit
	since, until  mail.Time    // range of arrival times; 0 for no limit
	subject       string       // part of the subject, folded; empty for any subject
	onlyRecipient mail.Address // if set, only messages with this recipient

	excluded    map[mail.ID]bool // messages that an action skips; see isSelected
	undo        *wire.Deed
	newestFirst bool // list each queue in reverse order of arrival

	includeMailboxes bool // an action includes the mail stored in mailboxes; see namesMailbox
	IncludeDeleted   bool // a search of the trash also returns what customers have deleted
	hideFormer       bool // a search of the trash omits the mail of former accounts; see isFormer

	isHidden func(*spool.Message) bool // reports whether the caller may not see a message; may be nil
}

// Search finds the queued, quarantined and removed messages that a caller may see.
type Search struct {
	Node Node

	Streams *endpoint.Streamer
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
		return nil, mail.Fail(mail.Denied, fmt.Sprintf("%s can view only quarantined mail", c.Name))
	}
	if f.Account != "" {
		login, err := endpoint.ParseLogin(string(f.Account))
		if err != nil {
			return nil, err
		}
		if !c.CanSee(login) {
			return nil, c.NotFoundError()
		}
		f.Account = login // the input may contain uppercase characters
		if m.queues, err = s.queuesOf(c, login, f.State); err != nil {
			return nil, err
		}
	}
	if f.Queue != "" {
		q := spool.QueueName(strings.ToLower(f.Queue))
		if !q.Valid() {
			return nil, mail.Fail(mail.Invalid, fmt.Sprintf("invalid queue name %q; use account/LOGIN, mailbox/LOGIN, quarantine/LOGIN or out/DOMAIN", f.Queue))
		}
		if !c.CanSee(q.Login()) {
			return nil, c.NotFoundError()
		}
		if f.Account != "" && q.Login() != f.Account && !slices.Contains(m.queues, q) {
			return nil, mail.Fail(mail.Invalid, fmt.Sprintf("queue %s does not belong to account %s", q, f.Account))
		}
		f.Queue = string(q)
		m.queues = []spool.QueueName{q}
		if q.IsQuarantine() && m.State == "" {
			m.State = wire.StateQuarantine
		}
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
		return nil, endpoint.Invalid(fmt.Errorf("min_age: %w", err))
	}
	if m.maxAge, err = ParseAge(f.MaxAge); err != nil {
		return nil, endpoint.Invalid(fmt.Errorf("max_age: %w", err))
	}
	switch f.State {
	case "", wire.StateActive, wire.StateDeferred, wire.StateHold, wire.StateMailbox, wire.StateQuarantine, wire.StateTrash, wire.StateReturned:
	case wire.StateDeleted:
		if !c.CanSeeDeleted() {
			return nil, deletedDeniedError()
		}
	default:
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("unknown state %q; use active, deferred, hold, mailbox, quarantine, trash, returned or deleted", f.State))
	}
	if err := m.setSubject(c, f.Subject); err != nil {
		return nil, err
	}
	return m, m.hideMailbox(c, f)
}

// AccountQueues returns the names of an account's push queue and mailbox, in sorted order. It omits the quarantine.
func AccountQueues(login mail.Login) []spool.QueueName {
	return []spool.QueueName{spool.AccountQueue(login), spool.MailboxQueue(login)}
}

// queuesForState returns the queues of an account to search for mail in the given state. The quarantine is included
// only for the quarantine and trash states.
func queuesForState(login mail.Login, state string) []spool.QueueName {
	if state == wire.StateQuarantine || wire.InTrash(state) {
		return append(AccountQueues(login), spool.QuarantineQueue(login))
	}
	return AccountQueues(login)
}

// canHaveState reports whether a queue can contain mail in the given state. The empty state matches every queue
// except quarantines, which must be requested explicitly.
func canHaveState(q spool.QueueName, state string) bool {
	return q.IsQuarantine() == (state == wire.StateQuarantine) && (state == "" || q.IsMailbox() == (state == wire.StateMailbox))
}

// CheckAccountExists returns mail.NotFound if a filter names a nonexistent account. A mistyped login would
// otherwise appear to be an account without mail. Trash searches are exempt, because the trash may contain the mail
// of removed accounts.
func CheckAccountExists(dir directory.Reader, f *wire.Filter) error {
	if f == nil || wire.InTrash(f.State) {
		return nil
	}
	login := cmp.Or(f.Account, spool.QueueName(f.Queue).Login())
	if login == "" {
		return nil
	}
	if a, err := dir.Account(login); a != nil || err != nil { // an account with a corrupt record still exists
		return nil
	}
	return mail.Fail(mail.NotFound, fmt.Sprintf("there is no account %s", login))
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
	text  string // empty matches any address
	parts []string
}

func newPattern(s string) pattern {
	p := pattern{text: strings.ToLower(idn.AddressToASCII(endpoint.ExtractAddress(s)))}
	if strings.Contains(p.text, "*") {
		p.parts = strings.Split(p.text, "*")
	}
	return p
}

func (p pattern) match(a mail.Address) bool {
	switch {
	case p.text == "":
		return true
	case p.text == "<>" || strings.EqualFold(p.text, wire.NullSender):
		return a.IsNull()
	}
	s := strings.ToLower(string(a))
	switch {
	case p.parts != nil:
		return globMatch(p.parts, s)
	case p.text[0] == '@':
		return strings.HasSuffix(s, p.text)
	}
	return s == p.text
}

// globMatch reports whether s matches a glob that was split at each "*": s must contain the parts in order, start
// with the first and end with the last.
func globMatch(parts []string, s string) bool {
	first, last := parts[0], parts[len(parts)-1]
	if len(s) < len(first)+len(last) || !strings.HasPrefix(s, first) || !strings.HasSuffix(s, last) {
		return false
	}
	s = s[len(first) : len(s)-len(last)]
	for _, part := range parts[1 : len(parts)-1] {
		i := strings.Index(s, part)
		if i < 0 {
			return false
		}
		s = s[i+len(part):]
	}
	return true
}

// Hit is a search result: one copy of a message in a queue or in the trash.
type Hit struct {
	spool.Message
	QueueRecord *spool.Queue // nil for a message in the trash
	trash       *spool.TrashEntry
	state       string
}

func (h *Hit) item() spool.Item {
	if h.trash != nil {
		return spool.Item{Queue: h.trash.Message.Queue, ID: h.ID}
	}
	return spool.Item{Queue: h.Queue, ID: h.ID}
}

// messageState returns the API state of a queued message, such as wire.StateDeferred. suspended is whether delivery
// is suspended for its queue.
func messageState(m *spool.Message, q *spool.Queue, suspended bool, now mail.Time) string {
	switch {
	case q.Name.IsMailbox():
		return wire.StateMailbox
	case q.Name.IsQuarantine():
		return wire.StateQuarantine
	case IsHoldActive(m.Hold, now) || IsHoldActive(q.Hold, now) || suspended:
		return wire.StateHold
	case q.Claim != nil && q.Claim.Until > now:
		return wire.StateActive
	}
	return wire.StateDeferred
}

func (m *Matcher) matches(msg *spool.Message) bool {
	age := m.now.Sub(msg.Arrived)
	if m.minAge > 0 && age < m.minAge || m.maxAge > 0 && age > m.maxAge || msg.Size < m.minSize || m.maxSize > 0 && msg.Size > m.maxSize ||
		m.arrivedBy > 0 && msg.Arrived > m.arrivedBy || !m.sender.match(msg.From) || m.senderPattern != "" && !m.senderPattern.Matches(msg.From) {
		return false
	}
	if msg.Arrived < m.since || m.until != 0 && msg.Arrived > m.until {
		return false
	}
	if m.onlyRecipient != "" && !hasRecipient(msg, m.onlyRecipient) || m.rule != 0 && rulebook.HoldingRule(msg.Hold) != m.rule || m.isHidden != nil && m.isHidden(msg) {
		return false
	}
	if m.domain == "" && m.recipient.text == "" {
		return true
	}
	for _, r := range msg.To {
		if (m.domain == "" || r.Address.Domain() == m.domain) && m.recipient.match(r.Address) {
			return true
		}
	}
	return false
}

// hasRecipient reports whether addr is a recipient of msg, ignoring case.
func hasRecipient(msg *spool.Message, addr mail.Address) bool {
	return slices.ContainsFunc(msg.To, func(r spool.Recipient) bool { return strings.EqualFold(string(r.Address), string(addr)) })
}

// Cursor identifies the message after which a search continues.
type Cursor = spool.Item

// find yields the messages that match m, ordered by queue name and then by arrival.
func (s *Search) find(m *Matcher, after Cursor, errp *error) iter.Seq[Hit] {
	if wire.InTrash(m.State) {
		return s.FindTrash(m, after, errp)
	}
	suspensions, err := s.Node.Spool().Suspensions()
	if err != nil {
		*errp = err
		return func(func(Hit) bool) {}
	}
	if m.queues == nil && m.State == "" {
		return s.findInAllQueues(m, after, suspensions, errp)
	}
	if m.queues == nil && m.State == wire.StateQuarantine {
		after.Queue = max(after.Queue, FirstQuarantine)
	}
	return func(yield func(Hit) bool) {
		for q := range s.queuesToSearch(m, after.Queue, errp) {
			if q.Messages == 0 || !canHaveState(q.Name, m.State) {
				continue
			}
			from := mail.ID(0)
			if q.Name == after.Queue {
				from = after.ID
			}
			if !s.findInQueue(m, &q, from, suspensions, errp, yield) {
				return
			}
		}
	}
}

// FirstQuarantine is a name that sorts before all quarantines and after all other queues.
const FirstQuarantine spool.QueueName = "quarantine/"

// queuesToSearch yields the queues that m covers, starting at from (inclusive).
func (s *Search) queuesToSearch(m *Matcher, from spool.QueueName, errp *error) iter.Seq[spool.Queue] {
	rd := s.Node.Spool()
	return func(yield func(spool.Queue) bool) {
		names := m.queues
		if names == nil && from != "" {
			names = []spool.QueueName{from}
		}
		for _, name := range names {
			q, ok, err := rd.Queue(name)
			if err != nil {
				*errp = err
				return
			}
			if ok && name >= from && !yield(q) {
				return
			}
		}
		if m.queues != nil {
			return
		}
		for q := range AllQueues(s.Node.Spool(), from, errp) {
			if !yield(q) {
				return
			}
		}
	}
}

// findInQueue yields the matching messages of one queue. It returns false if the search must stop.
func (s *Search) findInQueue(m *Matcher, q *spool.Queue, from mail.ID, suspensions Suspensions, errp *error, yield func(Hit) bool) bool {
	rd := s.Node.Spool()
	suspended := suspensions.ActiveFor(q.Name, m.now) != nil
	messages := endpoint.Paginate(endpoint.PageSize, func(last *spool.Message, err *error) iter.Seq[spool.Message] {
		if last == nil {
			return rd.Messages(q.Name, from, err)
		}
		return rd.Messages(q.Name, last.ID, err)
	}, errp)
	if m.newestFirst {
		messages = rd.NewestFirst(q.Name, from, errp)
	}
	for msg := range messages {
		if !m.matches(&msg) || !s.matchesClient(m, &msg, errp) || !s.matchesSubject(m, &msg, errp) {
			if body.IsRemoteError(*errp) {
				return false
			}
			continue
		}
		h := Hit{Message: msg, QueueRecord: q, state: messageState(&msg, q, suspended, m.now)}
		if m.State != "" && m.State != h.state {
			continue
		}
		if !yield(h) {
			return false
		}
	}
	return true
}

// findInAllQueues searches all queues except quarantines in a single scan. A separate seek per queue would cost
// more than reading its few messages.
func (s *Search) findInAllQueues(m *Matcher, after Cursor, suspensions Suspensions, errp *error) iter.Seq[Hit] {
	rd := s.Node.Spool()
	messages := endpoint.Paginate(endpoint.PageSize, func(last *spool.Message, err *error) iter.Seq[spool.Message] {
		if last == nil {
			return rd.AllMessages(after, err)
		}
		return rd.AllMessages(spool.Item{Queue: last.Queue, ID: last.ID}, err)
	}, errp)
	return func(yield func(Hit) bool) {
		var queues *joinCursor[spool.Queue]
		var q *spool.Queue
		suspended := false
		for msg := range messages {
			if msg.Queue > FirstQuarantine {
				return
			}
			if !m.matches(&msg) || !s.matchesClient(m, &msg, errp) {
				if body.IsRemoteError(*errp) {
					return
				}
				continue
			}
			if q == nil || q.Name != msg.Queue {
				if queues == nil {
					queues = newJoinCursor(AllQueues(s.Node.Spool(), nameBefore(msg.Queue), errp), func(q *spool.Queue) string { return string(q.Name) })
					defer queues.stop()
				}
				record, ok := spool.Queue{}, true
				if found := queues.seek(string(msg.Queue)); found != nil {
					record = *found
				} else { // the queue may have been created since the scan started
					var err error
					if record, ok, err = rd.Queue(msg.Queue); err != nil {
						*errp = err
					}
					if err != nil && mail.KindOf(err) != mail.Broken {
						return
					}
				}
				if !ok {
					continue // the queue record is corrupt or was deleted
				}
				q, suspended = &record, suspensions.ActiveFor(record.Name, m.now) != nil
			}
			if !yield(Hit{Message: msg, QueueRecord: q, state: messageState(&msg, q, suspended, m.now)}) {
				return
			}
		}
	}
}

// nameBefore returns a name that sorts shortly before q, so that a scan starting after it includes q.
func nameBefore(q spool.QueueName) spool.QueueName { return q[:len(q)-1] }

// ByID returns every copy of a message that the caller may see, including copies in the trash.
func (s *Search) ByID(c endpoint.Caller, id mail.ID) ([]Hit, error) {
	now := s.Node.Now()
	rd := s.Node.Spool()
	queues, err := rd.QueuesContaining(id)
	if err != nil {
		return nil, err
	}
	var out []Hit
	for _, name := range queues {
		if !c.CanSeeMailIn(name) {
			continue
		}
		msg, ok, err := rd.Message(name, id)
		if err != nil {
			return nil, err
		}
		if !ok || s.hidesQuarantined(c, &msg) || c.Address != "" && (!name.IsQuarantine() || !hasRecipient(&msg, c.Address)) {
			continue
		}
		q, _, err := rd.Queue(name)
		if err != nil {
			return nil, err
		}
		suspension, err := rd.ActiveSuspension(name, now)
		if err != nil {
			return nil, err
		}
		out = append(out, Hit{Message: msg, QueueRecord: &q, state: messageState(&msg, &q, suspension != nil, now)})
	}
	if c.Address != "" {
		return out, nil
	}
	removed, err := rd.TrashByID(id)
	for _, r := range removed {
		if q := r.Message.Queue; c.CanSeeMailIn(q) && !s.hidesQuarantined(c, &r.Message) && (c.CanSeeDeleted() || !q.IsDeleted() && !s.isFormer(&r)) {
			out = append(out, trashHit(&r))
		}
	}
	return out, err
}

// Lookup parses a queue ID and returns the result of ByID for the caller. It returns mail.NotFound if there are no
// copies.
func (s *Search) Lookup(ctx context.Context, rawID string) ([]Hit, error) {
	id, err := mail.ParseID(rawID)
	if err != nil {
		return nil, endpoint.Invalid(err)
	}
	hits, err := s.ByID(endpoint.CallerOf(ctx), id)
	if err == nil && len(hits) == 0 {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("message %s is not in the queue; to check its history: bsmtpd history show %[1]s", id))
	}
	return hits, err
}
