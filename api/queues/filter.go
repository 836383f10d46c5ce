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
)

// Matcher is a wire.Filter that was understood.
type Matcher struct {
	queues    []spool.QueueName // nil: all
	domain    mail.Domain
	sender    pattern
	recipient pattern
	whom      lists.Pattern // empty: any sender
	client    netip.Prefix  // invalid: any
	minAge    time.Duration
	maxAge    time.Duration // 0: any
	minSize   int64
	maxSize   int64 // 0: any
	State     string
	rule      rulebook.ID // that keeps it; 0: any, or none
	now       mail.Time
	arrived   mail.Time    // not later than this; 0: any
	reader    mail.Address // mail for others is left out; empty: everybody's

	without map[mail.ID]bool // left out of an action; see chosen
	undo    *wire.Deed
	newest  bool // the last to arrive come first, in each queue

	mailboxes  bool // an action includes the mail stored in mailboxes; see namesMailbox
	AndDeleted bool // a search of the trash also returns what customers have deleted
	hideFormer bool // a search of the trash omits the mail of former accounts; see isFormer

	hides func(*spool.Message) bool // reports whether the caller may not see a message; may be nil
}

// Search finds the queued, quarantined and removed messages that a caller may see.
type Search struct {
	Node Node

	Streams *endpoint.Streamer
}

// newMatcher finds nothing but what the caller sees.
func (s *Search) newMatcher(c endpoint.Caller, f *wire.Filter, now time.Time) (*Matcher, error) {
	m := &Matcher{minSize: f.MinSize, maxSize: f.MaxSize, State: f.State, rule: rulebook.ID(f.Rule), now: mail.At(now)}
	m.hides = func(msg *spool.Message) bool { return s.hidesQuarantined(c, msg) }
	var err error
	if c.Account != "" {
		m.queues, m.hideFormer = searchedOf(c.Account, f.State), true
	}
	if m.reader = c.Address; m.reader != "" && f.State != wire.StateQuarantine {
		return nil, mail.Fail(mail.Denied, fmt.Sprintf("%s can view only quarantined mail", c.Name))
	}
	if f.Account != "" {
		login, err := endpoint.LoginOf(string(f.Account))
		if err != nil {
			return nil, err
		}
		if !c.Sees(login) {
			return nil, c.NotHis()
		}
		f.Account = login // what was typed may have capitals
		m.queues = searchedOf(login, f.State)
	}
	if f.Queue != "" {
		q := spool.QueueName(strings.ToLower(f.Queue))
		if !q.Valid() {
			return nil, mail.Fail(mail.Invalid, fmt.Sprintf("invalid queue name %q; use account/LOGIN, mailbox/LOGIN, quarantine/LOGIN or out/DOMAIN", f.Queue))
		}
		if !c.Sees(q.Login()) {
			return nil, c.NotHis()
		}
		if f.Account != "" && q.Login() != f.Account {
			return nil, mail.Fail(mail.Invalid, fmt.Sprintf("queue %s does not belong to account %s", q, f.Account))
		}
		f.Queue = string(q)
		m.queues = []spool.QueueName{q}
		if q.IsQuarantine() && m.State == "" {
			m.State = wire.StateQuarantine
		}
	}
	if f.Domain != "" {
		if m.domain, err = endpoint.DomainNameOf(f.Domain); err != nil {
			return nil, err
		}
	}
	m.sender, m.recipient = newPattern(f.Sender), newPattern(f.Recipient)
	if f.Whom != "" {
		if m.whom, err = endpoint.WhomOf(f.Whom); err != nil {
			return nil, err
		}
		if net, ok := m.whom.Network(); ok {
			m.whom, m.client = "", net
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
		if !c.SeesDeleted() {
			return nil, deletedDenied()
		}
	default:
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("unknown state %q; use active, deferred, hold, mailbox, quarantine, trash, returned or deleted", f.State))
	}
	return m, m.hideMailbox(c, f)
}

// QueuesOf are the queues of an account in order of name, without his quarantine.
func QueuesOf(login mail.Login) []spool.QueueName {
	return []spool.QueueName{spool.AccountQueue(login), spool.MailboxQueue(login)}
}

// searchedOf are those queues of an account in which there can be mail of a state. What is in
// quarantine is only found by who asks for it.
func searchedOf(login mail.Login, state string) []spool.QueueName {
	if state == wire.StateQuarantine || wire.InTrash(state) {
		return append(QueuesOf(login), spool.QuarantineQueue(login))
	}
	return QueuesOf(login)
}

// inState reports whether there can be mail of a state in a queue; empty: any but those that
// must be asked for.
func inState(q spool.QueueName, state string) bool {
	return q.IsQuarantine() == (state == wire.StateQuarantine) && (state == "" || q.IsMailbox() == (state == wire.StateMailbox))
}

// HasAccount refuses a filter for an account that does not exist: to who has mistyped a
// login it would look like one without mail. Removed mail may be of removed accounts.
func HasAccount(dir directory.Reader, f *wire.Filter) error {
	if f == nil || wire.InTrash(f.State) {
		return nil
	}
	login := cmp.Or(f.Account, spool.QueueName(f.Queue).Login())
	if login == "" {
		return nil
	}
	if a, err := dir.Account(login); a != nil || err != nil { // a row that does not decode is one
		return nil
	}
	return mail.Fail(mail.NotFound, fmt.Sprintf("there is no account %s", login))
}

// ParseAge reads an age in a filter; without one it is 0.
func ParseAge(s string) (time.Duration, error) {
	if s == "" {
		return 0, nil
	}
	return mail.ParseDuration(s)
}

// pattern matches addresses without case.
type pattern struct {
	text  string // "": any
	parts []string
}

func newPattern(s string) pattern {
	p := pattern{text: strings.ToLower(idn.AddressToASCII(endpoint.Pasted(s)))}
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

// globMatch reports whether s has the parts in order, the first at its beginning
// and the last at its end.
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

// hit is one message that was found.
type hit struct {
	spool.Message
	QueueRecord *spool.Queue // nil for trash
	removed     *spool.TrashEntry
	state       string
}

func (h *hit) item() spool.Item {
	if h.removed != nil {
		return spool.Item{Queue: h.removed.Message.Queue, ID: h.ID}
	}
	return spool.Item{Queue: h.Queue, ID: h.ID}
}

// stateOf is the state of a message in a queue. stopped: delivery is suspended.
func stateOf(m *spool.Message, q *spool.Queue, stopped bool, now mail.Time) string {
	switch {
	case q.Name.IsMailbox():
		return wire.StateMailbox
	case q.Name.IsQuarantine():
		return wire.StateQuarantine
	case InForce(m.Hold, now) || InForce(q.Hold, now) || stopped:
		return wire.StateHold
	case q.Claim != nil && q.Claim.Until > now:
		return wire.StateActive
	}
	return wire.StateDeferred
}

func (m *Matcher) wants(msg *spool.Message) bool {
	age := m.now.Sub(msg.Arrived)
	if m.minAge > 0 && age < m.minAge || m.maxAge > 0 && age > m.maxAge || msg.Size < m.minSize || m.maxSize > 0 && msg.Size > m.maxSize ||
		m.arrived > 0 && msg.Arrived > m.arrived || !m.sender.match(msg.From) || m.whom != "" && !m.whom.Matches(msg.From) {
		return false
	}
	if m.reader != "" && !isFor(msg, m.reader) || m.rule != 0 && rulebook.HoldingRule(msg.Hold) != m.rule || m.hides != nil && m.hides(msg) {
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

// isFor reports whether a message has a recipient who reads this address.
func isFor(msg *spool.Message, reader mail.Address) bool {
	return slices.ContainsFunc(msg.To, func(r spool.Recipient) bool { return strings.EqualFold(string(r.Address), string(reader)) })
}

// Cursor is where a search goes on: after this message.
type Cursor = spool.Item

// find gives the messages that match, queue by queue in order of name, within a
// queue in order of arrival.
func (s *Search) find(m *Matcher, after Cursor, errp *error) iter.Seq[hit] {
	if wire.InTrash(m.State) {
		return s.FindTrash(m, after, errp)
	}
	rules, err := s.Node.Spool().Suspensions()
	if err != nil {
		*errp = err
		return func(func(hit) bool) {}
	}
	if m.queues == nil && m.State == "" {
		return s.findAcross(m, after, rules, errp)
	}
	if m.queues == nil && m.State == wire.StateQuarantine {
		after.Queue = max(after.Queue, FirstQuarantine)
	}
	return func(yield func(hit) bool) {
		for q := range s.searched(m, after.Queue, errp) {
			if q.Messages == 0 || !inState(q.Name, m.State) {
				continue
			}
			from := mail.ID(0)
			if q.Name == after.Queue {
				from = after.ID
			}
			if !s.findIn(m, &q, from, rules, errp, yield) {
				return
			}
		}
	}
}

// FirstQuarantine stands before all quarantines, and behind every other queue.
const FirstQuarantine spool.QueueName = "quarantine/"

// searched gives the queues to look through, from one on, that one included.
func (s *Search) searched(m *Matcher, from spool.QueueName, errp *error) iter.Seq[spool.Queue] {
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

// findIn looks through one queue; false: the caller wants no more.
func (s *Search) findIn(m *Matcher, q *spool.Queue, from mail.ID, rules Suspensions, errp *error, yield func(hit) bool) bool {
	rd := s.Node.Spool()
	stopped := rules.Of(q.Name, m.now) != nil
	messages := endpoint.Pages(endpoint.PageRows, func(last *spool.Message, err *error) iter.Seq[spool.Message] {
		if last == nil {
			return rd.Messages(q.Name, from, err)
		}
		return rd.Messages(q.Name, last.ID, err)
	}, errp)
	if m.newest {
		messages = rd.NewestFirst(q.Name, from, errp)
	}
	for msg := range messages {
		if !m.wants(&msg) || !s.cameFrom(m, &msg, errp) {
			continue
		}
		h := hit{Message: msg, QueueRecord: q, state: stateOf(&msg, q, stopped, m.now)}
		if m.State != "" && m.State != h.state {
			continue
		}
		if !yield(h) {
			return false
		}
	}
	return true
}

// findAcross looks through all queues in one walk. Going into each by itself would
// cost more than its few messages.
func (s *Search) findAcross(m *Matcher, after Cursor, rules Suspensions, errp *error) iter.Seq[hit] {
	rd := s.Node.Spool()
	messages := endpoint.Pages(endpoint.PageRows, func(last *spool.Message, err *error) iter.Seq[spool.Message] {
		if last == nil {
			return rd.AllMessages(after, err)
		}
		return rd.AllMessages(spool.Item{Queue: last.Queue, ID: last.ID}, err)
	}, errp)
	return func(yield func(hit) bool) {
		var queues *beside[spool.Queue]
		var q *spool.Queue
		stopped := false
		for msg := range messages {
			if msg.Queue > FirstQuarantine {
				return
			}
			if !m.wants(&msg) || !s.cameFrom(m, &msg, errp) {
				continue
			}
			if q == nil || q.Name != msg.Queue {
				if queues == nil {
					queues = newBeside(AllQueues(s.Node.Spool(), before(msg.Queue), errp), func(q *spool.Queue) string { return string(q.Name) })
					defer queues.stop()
				}
				row, ok := queues.at(string(msg.Queue))
				if !ok { // it has become a queue since
					var err error
					if row, ok, err = rd.Queue(msg.Queue); err != nil {
						*errp = err
					}
					if err != nil && mail.KindOf(err) != mail.Broken {
						return
					}
				}
				if !ok {
					continue // or is broken, or is none any more
				}
				q, stopped = &row, rules.Of(row.Name, m.now) != nil
			}
			if !yield(hit{Message: msg, QueueRecord: q, state: stateOf(&msg, q, stopped, m.now)}) {
				return
			}
		}
	}
}

// before is a name that stands before q, and after most that do.
func before(q spool.QueueName) spool.QueueName { return q[:len(q)-1] }

// ByID gives every row of a message that the caller sees, removed ones too.
func (s *Search) ByID(c endpoint.Caller, id mail.ID) ([]hit, error) {
	now := s.Node.Now()
	rd := s.Node.Spool()
	queues, err := rd.QueuesContaining(id)
	if err != nil {
		return nil, err
	}
	var out []hit
	for _, name := range queues {
		if !c.SeesMailIn(name) {
			continue
		}
		msg, ok, err := rd.Message(name, id)
		if err != nil {
			return nil, err
		}
		if !ok || s.hidesQuarantined(c, &msg) || c.Address != "" && (!name.IsQuarantine() || !isFor(&msg, c.Address)) {
			continue
		}
		q, _, err := rd.Queue(name)
		if err != nil {
			return nil, err
		}
		sus, err := rd.ActiveSuspension(name, now)
		if err != nil {
			return nil, err
		}
		out = append(out, hit{Message: msg, QueueRecord: &q, state: stateOf(&msg, &q, sus != nil, now)})
	}
	if c.Address != "" {
		return out, nil
	}
	removed, err := rd.TrashByID(id)
	for _, r := range removed {
		if q := r.Message.Queue; c.SeesMailIn(q) && !s.hidesQuarantined(c, &r.Message) && (c.SeesDeleted() || !q.IsDeleted() && !s.isFormer(&r)) {
			out = append(out, trashHit(&r))
		}
	}
	return out, err
}

// Hits reads all rows of a message that the caller sees, or NotFound.
func (s *Search) Hits(ctx context.Context, text string) ([]hit, error) {
	id, err := mail.ParseID(text)
	if err != nil {
		return nil, endpoint.Invalid(err)
	}
	rows, err := s.ByID(endpoint.CallerOf(ctx), id)
	if err == nil && len(rows) == 0 {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("message %s is not in the queue; to check its history: bsmtpd history show %[1]s", id))
	}
	return rows, err
}
