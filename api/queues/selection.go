package queues

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/listing"
)

// Limits on the size of a wire.Selection.
const (
	maxSelectionQueues = 100
	subjectSampleSize  = 200
)

// applySelection narrows the matcher by an action's Queues, Without and Undo fields.
func (m *Matcher) applySelection(c endpoint.Caller, req *wire.Action) error {
	if len(req.Queues) > 0 {
		var names []spool.QueueName
		for _, text := range req.Queues {
			q := spool.QueueName(strings.ToLower(text))
			if !q.Valid() {
				return mail.InvalidField("queues", "invalid queue name %q; use account/LOGIN, mailbox/LOGIN or out/DOMAIN", text)
			}
			if !c.CanSee(q.Login()) {
				return c.NotFoundError()
			}
			if m.queues == nil || slices.Contains(m.queues, q) {
				names = append(names, q)
			}
		}
		slices.Sort(names)
		m.queues = append([]spool.QueueName{}, slices.Compact(names)...) // not nil: an empty intersection must not mean all queues
	}
	m.excluded = map[mail.ID]bool{}
	ids, err := parseIDs(req.Without)
	for _, id := range ids {
		m.excluded[id] = true
	}
	m.undo = req.Undo
	return err
}

// isSelected reports whether the action applies to a message that matches the filter. The message must not be
// excluded and, for an undo, must have been changed by the action being undone.
func (m *Matcher) isSelected(h *Hit) bool {
	if m.excluded[h.ID] {
		return false
	}
	if m.undo == nil {
		return true
	}
	by, at := "", mail.Time(0)
	switch {
	case h.trash != nil:
		if by, at = h.trash.By, h.trash.At; by == spool.ByOperator { // the record does not name the operator
			by = m.undo.By
		}
	case h.Hold != nil:
		by, at = h.Hold.By, h.Hold.At
	}
	return by == m.undo.By && at >= mail.At(m.undo.Since) && at <= mail.At(m.undo.Until)
}

func (h *ActionHandler) selectMessages(ctx context.Context, in *struct{ Body wire.Action }) (*endpoint.Response[wire.Selection], error) {
	c, now := endpoint.CallerOf(ctx), h.Node.Now().Std()
	if err := checkSupportAction(c, &in.Body); err != nil {
		return nil, err
	}
	sel := &selectionBuilder{h: h, caller: c, byQueue: map[spool.QueueName]*wire.QueueSelection{}, stride: 1, now: mail.At(now)}
	sel.At = now
	if !in.Body.At.IsZero() {
		sel.At = in.Body.At
	}
	var err error
	if sel.scope, err = newActionScope(c, &in.Body); err != nil {
		return nil, err
	}
	if len(in.Body.IDs) > 0 {
		ids, err := sel.scope.parseRefs(in.Body.IDs, false)
		if err != nil {
			return nil, err
		}
		for _, id := range ids {
			hits, err := h.Search.ByID(c, id)
			if err != nil {
				return nil, err
			}
			for _, hit := range hits {
				if sel.scope.covers(&hit) && hit.state != wire.StateQuarantine && !sel.scope.skipsStored(&hit, &sel.MailboxCounts) {
					sel.add(&hit)
				}
			}
		}
	} else {
		m, err := h.actionMatcher(c, &in.Body, now)
		if err != nil {
			return nil, err
		}
		for match := range h.Search.find(m, Cursor{}, &err) {
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			if m.isSelected(&match) && !sel.scope.skipsStored(&match, &sel.MailboxCounts) {
				sel.add(&match)
			}
		}
		if endpoint.IsFatal(err) {
			return nil, err
		}
	}
	return endpoint.Respond(sel.build()), nil
}

// selectionBuilder summarizes the messages that an action would affect.
type selectionBuilder struct {
	wire.Selection
	h       *ActionHandler
	scope   actionScope
	now     mail.Time
	byQueue map[spool.QueueName]*wire.QueueSelection
	sample  []spool.Message // evenly spaced sample: every stride-th message
	stride  int64

	caller endpoint.Caller // for support, only held spam counts, and subjects are hidden
}

func (sel *selectionBuilder) add(h *Hit) {
	isSpam := h.Hold.IsForSpam()
	if sel.scope.skipsSpam(h) {
		sel.SkippedSpam++
		return
	}
	if sel.caller.IsSupport() && !isSpam {
		return
	}
	if (pauseChecker{sel.h.Node, sel.caller}).isNoOp(sel.scope.action, h.Hold, h.state) {
		sel.Unchanged++
		return
	}
	if isSpam {
		sel.Spam++
	}
	q := sel.byQueue[h.Queue]
	if q == nil {
		q = &wire.QueueSelection{Queue: string(h.Queue), Account: h.Queue.Login(), First: h.Arrived.Std()}
		if h.QueueRecord != nil {
			q.Stay = h.QueueRecord.Messages
			if cl := h.QueueRecord.Claim; cl != nil && cl.Until > sel.now {
				sel.Pushing++
			}
		}
		sel.byQueue[h.Queue] = q
	}
	sel.scope.count(&sel.MailboxCounts, []spool.Item{h.item()}, 1)
	q.Messages++
	q.Bytes += h.Size
	q.Stay = max(0, q.Stay-1)
	q.Last = h.Arrived.Std()
	if sel.Messages%sel.stride == 0 && !sel.caller.IsSupport() {
		if sel.sample = append(sel.sample, h.Message); len(sel.sample) == 2*subjectSampleSize {
			for i := range subjectSampleSize {
				sel.sample[i] = sel.sample[2*i]
			}
			sel.sample, sel.stride = sel.sample[:subjectSampleSize], 2*sel.stride
		}
	}
	sel.Messages++
	sel.Bytes += h.Size
}

func (sel *selectionBuilder) build() wire.Selection {
	sel.Queues, sel.Subjects = []wire.QueueSelection{}, []wire.Subject{}
	settings, _ := sel.h.Node.Settings()
	sel.Kept = int64(settings.TrashRetention / time.Second)
	for _, q := range sel.byQueue {
		sel.Queues = append(sel.Queues, *q)
	}
	slices.SortFunc(sel.Queues, func(a, b wire.QueueSelection) int {
		return cmp.Or(cmp.Compare(b.Messages, a.Messages), cmp.Compare(a.Queue, b.Queue))
	})
	sel.All = int64(len(sel.Queues))
	sel.Queues = sel.Queues[:min(len(sel.Queues), maxSelectionQueues)]
	index := map[string]int{}
	for i := range sel.sample {
		m := &sel.sample[i]
		subject, err := sel.h.readSubject(m)
		if err != nil {
			continue // the content is unreadable, which does not affect the action
		}
		sel.Looked++
		n, ok := index[subject]
		if !ok {
			n = len(sel.Subjects)
			index[subject] = n
			sel.Subjects = append(sel.Subjects, wire.Subject{Text: subject, ID: m.ID.String(), Sender: senderOf(m)})
		}
		sel.Subjects[n].Messages++
	}
	slices.SortStableFunc(sel.Subjects, func(a, b wire.Subject) int { return cmp.Compare(b.Messages, a.Messages) })
	return sel.Selection
}

// readSubject returns the decoded Subject header of a message.
func (h *ActionHandler) readSubject(m *spool.Message) (string, error) {
	header, err := listing.Header(h.Node.Spool(), m, "Subject")
	return header.Decoded("Subject"), err
}
