package queues

import (
	"cmp"
	"iter"

	"bsmtpd/api/wire"
	"bsmtpd/internal/heap"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// newestFirst puts the highest ID first, and orders the copies of a message by queue name.
func newestFirst(a, b spool.Item) int {
	return cmp.Or(cmp.Compare(b.ID, a.ID), cmp.Compare(a.Queue, b.Queue))
}

// findNewest yields the quarantined messages that match m, newest first and without a QueueRecord.
func (s *Search) findNewest(m *Matcher, after Cursor, errp *error) iter.Seq[Hit] {
	items := s.mergeQuarantines
	if m.queues == nil {
		items = s.scanQuarantined
	}
	return func(yield func(Hit) bool) {
		for item := range items(m, after, errp) {
			if *errp != nil && mail.KindOf(*errp) != mail.Broken {
				return
			}
			msg, ok, err := s.Node.Spool().Message(item.Queue, item.ID)
			if err != nil {
				*errp = err
			} else if ok && m.matches(&msg) && s.matchesClient(m, &msg, errp) && s.matchesContent(&m.content, &msg, errp) &&
				!yield(Hit{Message: msg, state: wire.StateQuarantine}) {
				return
			}
		}
	}
}

// scanQuarantined yields the messages of all quarantines, newest first. It reads them from the index of all mail, which
// is fast if a fair share is quarantined. Once skipping other mail has cost as much as a seek in every quarantine, it
// continues with mergeQuarantines.
func (s *Search) scanQuarantined(m *Matcher, after Cursor, errp *error) iter.Seq[spool.Item] {
	return func(yield func(spool.Item) bool) {
		nextQuarantine, stop := iter.Pull(AllQueues(s.Node.Spool(), FirstQuarantine, errp))
		defer stop()
		before, skipped := after.ID, 0
		if before != 0 {
			before++ // the cursor's message may have more copies
		}
		for item := range s.Node.Spool().NewestItems(before, errp) {
			switch {
			case item.ID == after.ID && item.Queue <= after.Queue:
			case item.Queue.IsQuarantine():
				if !yield(item) {
					return
				}
			default:
				if skipped++; skipped%spool.KeysPerSeek != 0 {
					continue
				}
				if _, ok := nextQuarantine(); !ok {
					s.mergeQuarantines(m, item, errp)(yield)
					return
				}
			}
		}
	}
}

// mergeQuarantines yields the messages of the quarantines that m covers, newest first. It keeps one ID of each in memory.
func (s *Search) mergeQuarantines(m *Matcher, after Cursor, errp *error) iter.Seq[spool.Item] {
	return func(yield func(spool.Item) bool) {
		rd, heads := s.Node.Spool(), heap.Heap[spool.Item]{Compare: newestFirst}
		pushNext := func(q spool.QueueName, before mail.ID) {
			for msg := range rd.NewestFirst(q, before, errp) {
				heads.Push(spool.Item{Queue: q, ID: msg.ID})
				break
			}
		}
		for q := range s.queuesToSearch(m, FirstQuarantine, nil, errp) {
			switch {
			case q.Messages == 0 || !q.Name.IsQuarantine():
			case after.ID != 0 && q.Name > after.Queue: // its copy of the cursor's message has not been listed yet
				pushNext(q.Name, after.ID+1)
			default:
				pushNext(q.Name, after.ID)
			}
		}
		for heads.Len() > 0 {
			item := heads.Pop()
			if !yield(item) {
				return
			}
			pushNext(item.Queue, item.ID)
		}
	}
}
