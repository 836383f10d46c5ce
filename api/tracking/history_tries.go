package tracking

import (
	"cmp"
	"context"
	"slices"
	"time"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/spool/history"
)

// Bounds of the look for earlier attempts at one message.
const (
	putOffBefore = 3 * 24 * time.Hour
	maxPutOffs   = 500
)

// triesOf tells why a message is late: how often its sender had to come again, and how often it was tried since. Of what was
// delivered only the last attempt before is kept.
func (h *HistoryHandler) triesOf(ctx context.Context, e *history.Entry, row wire.HistoryRow) (out []wire.HistoryEvent, err error) {
	if e.Count > 0 {
		return nil, nil
	}
	before, err := h.putOffs(e, row)
	if before != nil {
		out = append(out, *before)
	}
	out = append(out, lateOf(e.Events)...)
	if err != nil || e.State != history.StateWaiting {
		return out, err
	}
	hits, err := h.Search.ByID(endpoint.CallerOf(ctx), e.AttemptID.ID)
	for i := range hits {
		match := &hits[i]
		if match.QueueRecord == nil || !match.Queue.IsPushed() || match.QueueRecord.LastAttempt < match.Arrived || !e.Outbound && match.Queue.Login() != e.Login {
			continue
		}
		r := queues.RowOut(match)
		n, words, to := max(r.Attempts, r.Failures), "", []string(nil)
		for _, one := range r.Recipients {
			words, to = cmp.Or(words, one.DelayReason), append(to, one.Address)
		}
		if n > 0 {
			out = append(out, wire.HistoryEvent{Time: match.QueueRecord.LastAttempt.Std(), What: "tried", Recipients: to, Times: int64(n), Words: words})
		}
	}
	return out, err
}

// lateOf tells what kept those who have a message now. What kept several of them is told once.
func lateOf(events []history.Event) (out []wire.HistoryEvent) {
	for _, e := range events {
		if e.LastFailureAt == 0 {
			continue
		}
		at := slices.IndexFunc(out, func(o wire.HistoryEvent) bool { return o.Time.Equal(e.LastFailureAt.Std()) && o.Words == e.LastFailure })
		if at < 0 {
			at, out = len(out), append(out, wire.HistoryEvent{Time: e.LastFailureAt.Std(), What: "tried", Words: e.LastFailure})
		}
		out[at].Recipients = append(out[at].Recipients, texts(e.To)...)
	}
	return out
}

// putOffs are the attempts before this one at which its sender was asked to come again: each has a row of its own.
func (h *HistoryHandler) putOffs(e *history.Entry, row wire.HistoryRow) (*wire.HistoryEvent, error) {
	q := &history.Query{Login: e.Login, AllAccounts: e.Login == "", From: history.NewPattern(cmp.Or(string(e.From), "<>")), Until: e.At, Since: e.At.Add(-putOffBefore), Verdicts: 1 << history.Defer}
	page, err := h.Node.History().Search(q, history.Cursor{}, maxPutOffs)
	if err != nil {
		return nil, endpoint.Passable(err)
	}
	rows, words := []wire.HistoryRow{row}, ""
	for i := range page.Entries {
		if one := HistoryOut(&page.Entries[i]); one.ID != row.ID {
			if rows = append(rows, one); words == "" && len(wire.Fold([]wire.HistoryRow{row, one})) == 1 {
				words = cmp.Or(one.Reply, one.Reason)
			}
		}
	}
	t := wire.Fold(rows)[0]
	if row.PutOff() {
		t.PutOffs--
	}
	if t.PutOffs <= 0 {
		return nil, nil
	}
	return &wire.HistoryEvent{Time: t.Since, What: "put-off", Times: int64(t.PutOffs), Words: words}, nil
}
