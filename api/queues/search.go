package queues

import (
	"context"
	"iter"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// Search finds the queued, quarantined and removed messages that a caller may see.
type Search struct {
	Node Node

	Streams *endpoint.Streamer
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

// mayHaveStateNow reports whether the record of a queue allows that one of its messages is in the matcher's state.
// The messages that are not held individually all have the same state.
func mayHaveStateNow(q *spool.Queue, m *Matcher, suspensions Suspensions) bool {
	return q.Held > 0 || m.matchesState(messageState(&spool.Message{}, q, suspensions.ActiveFor(q.Name, m.now) != nil, m.now))
}

// Hit is a search result: one copy of a message in a queue or in the trash.
type Hit struct {
	spool.Message
	QueueRecord *spool.Queue // nil for a message in the trash, and from findNewest
	routes      *Routes      // set with QueueRecord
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

// MessageState returns a message with its API state, such as wire.StateHold. The state is "" if the queue does not
// contain the message.
func MessageState(rd spool.Reader, it spool.Item, now mail.Time) (_ spool.Message, state string, _ error) {
	msg, found, err := rd.Message(it.Queue, it.ID)
	if err != nil || !found {
		return msg, "", err
	}
	q, _, err := rd.Queue(it.Queue)
	if err != nil {
		return msg, "", err
	}
	suspension, err := rd.ActiveSuspension(it.Queue, now)
	if err != nil {
		return msg, "", err
	}
	return msg, messageState(&msg, &q, suspension != nil, now), nil
}

// Cursor identifies the message after which a search continues.
type Cursor = spool.Item

// find yields the messages that match m, ordered by queue name and then by arrival unless m.newestFirst is set.
func (s *Search) find(m *Matcher, after Cursor, errp *error) iter.Seq[Hit] {
	if wire.InTrash(m.State) {
		return s.FindTrash(m, after, errp)
	}
	if m.newestFirst {
		return s.findNewest(m, after, errp)
	}
	suspensions, err := s.Node.Spool().Suspensions()
	if err != nil {
		*errp = err
		return func(func(Hit) bool) {}
	}
	if m.sent != nil && after.Queue < firstOutbound { // do not read every mailbox
		after = Cursor{Queue: firstOutbound}
	}
	if m.queues == nil && m.State == "" {
		return s.findInAllQueues(m, after, suspensions, errp)
	}
	if m.queues == nil && m.State == wire.StateQuarantine {
		after.Queue = max(after.Queue, FirstQuarantine)
	}
	return func(yield func(Hit) bool) {
		for q := range s.queuesToSearch(m, after.Queue, suspensions, errp) {
			if q.Messages == 0 || !canHaveState(q.Name, m.State) || !mayHaveStateNow(&q, m, suspensions) {
				continue
			}
			from := mail.ID(0)
			if q.Name == after.Queue {
				from = after.ID
			}
			if !s.findInQueue(m, new(q), from, suspensions, errp, yield) {
				return
			}
		}
	}
}

// FirstQuarantine is a name that sorts before all quarantines and after all other queues.
const FirstQuarantine spool.QueueName = "quarantine/"

// queuesToSearch yields the queues that m covers, starting at from (inclusive). A search for held mail may skip
// queues without holds. It cannot if there are suspensions, which hold mail without changing a queue's record.
func (s *Search) queuesToSearch(m *Matcher, from spool.QueueName, suspensions Suspensions, errp *error) iter.Seq[spool.Queue] {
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
		scan := rd.Queues
		if m.State == wire.StateHold && len(suspensions) == 0 {
			scan = rd.QueuesWithHolds
		}
		for q := range paginateQueues(scan, from, errp) {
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
	routes := &Routes{Node: s.Node, Queue: q}
	for msg := range messages {
		if !m.matches(&msg) || !s.matchesClient(m, &msg, errp) || !s.matchesContent(&m.content, &msg, errp) {
			if body.IsRemoteError(*errp) {
				return false
			}
			continue
		}
		h := Hit{Message: msg, QueueRecord: q, routes: routes, state: messageState(&msg, q, suspended, m.now)}
		if !m.matchesState(h.state) {
			continue
		}
		if s.matchesFolder(m, &h, errp) && !yield(h) {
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
		from := after
		if last != nil {
			from = spool.Item{Queue: last.Queue, ID: last.ID}
		}
		if !m.filtersSummaries() {
			return rd.AllMessages(from, err)
		}
		return rd.MessagesWhere(from, func(s spool.MessageSummary) bool { // a quarantined message ends the search
			mayBeForwarded := m.sender.text != "" && s.Queue > firstOutbound // the summary lacks the original sender
			return s.Queue > FirstQuarantine || mayBeForwarded || m.matchesSummary(mail.Address(s.From), s.Arrived, s.Size)
		}, err)
	}, errp)
	return func(yield func(Hit) bool) {
		var queues *joinCursor[spool.Queue]
		var q *spool.Queue
		var routes *Routes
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
					if endpoint.IsFatal(err) {
						return
					}
				}
				if !ok {
					continue // the queue record is corrupt or was deleted
				}
				q, suspended = &record, suspensions.ActiveFor(record.Name, m.now) != nil
				routes = &Routes{Node: s.Node, Queue: q}
			}
			if !yield(Hit{Message: msg, QueueRecord: q, routes: routes, state: messageState(&msg, q, suspended, m.now)}) {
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
		routes := &Routes{Node: s.Node, Queue: &q}
		out = append(out, Hit{Message: msg, QueueRecord: &q, routes: routes, state: messageState(&msg, &q, suspension != nil, now)})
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
		err = mail.Failf(mail.NotFound, "message %s is not in the queue; to check its history: bsmtpd history show %[1]s", id)
	}
	return hits, err
}
