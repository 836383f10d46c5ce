package queues

import (
	"iter"
	"maps"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// listTrash summarizes removed mail by its original queue. Such mail uses disk space until it is purged.
func (s *Search) listTrash(c endpoint.Caller, in *queuesQuery) *huma.StreamResponse {
	return s.Streams.Stream(func(emit func(any) error) error {
		byQueue, now := map[spool.QueueName]*wire.QueueSummary{}, s.Node.Now()
		var queues []spool.QueueName // nil for all queues
		if c.Account != "" {
			queues = c.VisibleQueues(AccountQueues(c.Account))
		}
		var err error
		for h := range s.FindTrash(&Matcher{queues: queues, State: in.State, hideFormer: c.Account != ""}, Cursor{}, &err) {
			m := &h.Message
			if string(m.Queue) <= in.After {
				continue
			}
			q := byQueue[m.Queue]
			if q == nil {
				q = &wire.QueueSummary{Queue: string(m.Queue), Account: m.Queue.Login(), Oldest: m.Arrived.Std()}
				byQueue[m.Queue] = q
				if in.Ages {
					q.Ages = make([]int64, len(wire.Ages)+1)
				}
			}
			q.Messages++
			q.Bytes += m.Size
			if at := m.Arrived.Std(); at.Before(q.Oldest) {
				q.Oldest = at
			}
			if in.Ages {
				q.Ages[AgeBucket(now.Sub(m.Arrived))]++
				q.RoundAges.Count(now.Sub(m.Arrived))
			}
		}
		if endpoint.IsFatal(err) {
			return err
		}
		for i, name := range slices.Sorted(maps.Keys(byQueue)) {
			if in.Limit > 0 && i == in.Limit {
				break
			}
			if err := emit(byQueue[name]); err != nil {
				return err
			}
		}
		return nil
	})
}

func deletedDeniedError() error {
	return mail.Fail(mail.Denied, "only the provider can list or restore deleted mail; ask your provider")
}

// trashHit returns a trash record as a search result. Deleted mail is shown with the
// mailbox into which it would be restored.
func trashHit(r *spool.TrashEntry) Hit {
	h := Hit{Message: r.Message, trash: r, state: wire.StateTrash}
	if h.Queue.IsDeleted() {
		h.Queue, h.state = h.Queue.RestoreTarget(), wire.StateDeleted
	}
	return h
}

// FindTrash yields the removed messages that match m. Depending on m.State and m.IncludeDeleted, it searches the
// trash, the mail that customers have deleted, or both.
func (s *Search) FindTrash(m *Matcher, after Cursor, errp *error) iter.Seq[Hit] {
	var sources []iter.Seq[spool.TrashEntry]
	if m.State != wire.StateDeleted {
		sources = append(sources, s.scanTrash(m.queues, after, errp))
	}
	if m.State == wire.StateDeleted || m.IncludeDeleted {
		sources = append(sources, s.scanDeleted(m.queues, after, errp))
	}
	return func(yield func(Hit) bool) {
		for _, source := range sources {
			for r := range source {
				if m.State == wire.StateBounced && len(r.Bounced) == 0 || m.hideFormer && s.isFormer(&r) {
					continue
				}
				h := trashHit(&r)
				if m.matches(&h.Message) && s.matchesFolder(m, &h, errp) && s.matchesClient(m, &h.Message, errp) && !yield(h) {
					return
				}
				if body.IsRemoteError(*errp) {
					return
				}
			}
		}
	}
}

// scanDeleted returns the deleted mail of the mailboxes among queues, or of all mailboxes if queues is nil.
func (s *Search) scanDeleted(queues []spool.QueueName, after Cursor, errp *error) iter.Seq[spool.TrashEntry] {
	if after.Queue != "" {
		after.Queue = spool.DeletedQueue(after.Queue.Login())
	}
	if queues != nil {
		names := []spool.QueueName{}
		for _, q := range queues {
			if q.IsMailbox() {
				names = append(names, spool.DeletedQueue(q.Login()))
			}
		}
		return s.scanTrash(names, after, errp)
	}
	return paginateTrash(s.Node.Spool().Deleted, after, errp)
}

// paginateTrash yields the entries that scan finds after a cursor, reading them in pages.
func paginateTrash(scan func(Cursor, *error) iter.Seq[spool.TrashEntry], after Cursor, errp *error) iter.Seq[spool.TrashEntry] {
	return endpoint.Paginate(endpoint.PageSize, func(last *spool.TrashEntry, err *error) iter.Seq[spool.TrashEntry] {
		if last == nil {
			return scan(after, err)
		}
		return scan(Cursor{Queue: last.Message.Queue, ID: last.Message.ID}, err)
	}, errp)
}

// scanTrash yields the trash entries of the given queues, which must be sorted, or of all queues if queues is nil.
func (s *Search) scanTrash(queues []spool.QueueName, after Cursor, errp *error) iter.Seq[spool.TrashEntry] {
	rd := s.Node.Spool()
	if queues == nil {
		return paginateTrash(rd.Trash, after, errp)
	}
	return func(yield func(spool.TrashEntry) bool) {
		for _, q := range queues {
			from := mail.ID(0)
			if q == after.Queue {
				from = after.ID
			}
			if q < after.Queue {
				continue
			}
			scan := func(c Cursor, err *error) iter.Seq[spool.TrashEntry] { return rd.QueueTrash(q, c.ID, err) }
			for r := range paginateTrash(scan, Cursor{ID: from}, errp) {
				if !yield(r) {
					return
				}
			}
		}
	}
}
