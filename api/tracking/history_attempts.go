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

// Limits on the search for a message's earlier deferred attempts.
const (
	deferralLookback = 3 * 24 * time.Hour
	maxDeferrals     = 500
)

// attemptEvents returns events that explain a message's delay: how often its sender was deferred, and how often
// delivery has been attempted. For a delivered message, only the last failed attempt is known.
func (h *HistoryHandler) attemptEvents(ctx context.Context, e *history.Entry, row wire.HistoryRow) (out []wire.HistoryEvent, err error) {
	if e.Count > 0 {
		return nil, nil
	}
	deferral, err := h.deferralEvent(e, row)
	if deferral != nil {
		out = append(out, *deferral)
	}
	out = append(out, lastFailureEvents(e.Events)...)
	if err != nil || e.State != history.StateWaiting {
		return out, err
	}
	if endpoint.CallerOf(ctx).Partner == "" && !e.Outbound {
		deferred, err := h.deferredForwards(e)
		if err != nil {
			return nil, err
		}
		out = append(out, deferred...)
	}
	hits, err := h.Search.ByID(endpoint.CallerOf(ctx), e.AttemptID.ID)
	for i := range hits {
		match := &hits[i]
		if match.QueueRecord == nil || !match.Queue.IsPushed() || match.QueueRecord.LastAttempt < match.Arrived || !e.Outbound && match.Queue.Login() != e.Login {
			continue
		}
		r := queues.ToQueueRow(match)
		tried := wire.HistoryEvent{Time: match.QueueRecord.LastAttempt.Std(), What: "tried", Times: int64(max(r.Attempts, r.Failures))}
		tried.Words, tried.Failure = match.Delay()
		for _, rcpt := range r.Recipients {
			tried.Recipients = append(tried.Recipients, rcpt.Address)
		}
		if tried.Times > 0 {
			out = append(out, tried)
		}
	}
	return out, err
}

// deferredForwards returns a "tried" event with the reply for each forwarded copy that a remote server has deferred.
func (h *HistoryHandler) deferredForwards(e *history.Entry) (out []wire.HistoryEvent, err error) {
	hits, err := h.Search.ByID(endpoint.Caller{}, e.AttemptID.ID) // customers cannot list outbound queues
	for i := range hits {
		m := &hits[i]
		if m.QueueRecord == nil || !m.Queue.IsOutbound() || m.Owner() != e.Login {
			continue
		}
		for _, to := range m.To {
			if to.LastReply.Code != 0 {
				out = append(out, wire.HistoryEvent{Time: m.QueueRecord.LastAttempt.Std(), What: "tried",
					Recipients: []string{string(to.Address)}, Times: int64(max(m.Attempts, 1)), Words: to.Reason(),
					Failure: queues.FailureToWire(to.StoredFault())})
			}
		}
	}
	return out, endpoint.IgnoreCorrupt(err)
}

// lastFailureEvents returns a "tried" event for the last failure before each delivery. Recipients with the same
// failure share one event.
func lastFailureEvents(events []history.Event) (out []wire.HistoryEvent) {
	for _, e := range events {
		if e.LastFailureAt == 0 {
			continue
		}
		reason := e.Fault.Display(e.LastFailure)
		i := slices.IndexFunc(out, func(o wire.HistoryEvent) bool { return o.Time.Equal(e.LastFailureAt.Std()) && o.Words == reason })
		if i < 0 {
			i, out = len(out), append(out, wire.HistoryEvent{Time: e.LastFailureAt.Std(), What: "tried", Words: reason})
			out[i].Failure = queues.FailureToWire(e.Fault)
		}
		out[i].Recipients = append(out[i].Recipients, addressStrings(e.To)...)
	}
	return out
}

// deferralEvent summarizes the earlier attempts at which a message's sender was deferred, each of which is a
// separate history entry. It returns nil if there were none.
func (h *HistoryHandler) deferralEvent(e *history.Entry, row wire.HistoryRow) (*wire.HistoryEvent, error) {
	q := &history.Query{Login: e.Login, AllAccounts: e.Login == "", From: history.NewPattern(cmp.Or(string(e.From), "<>")), Until: e.At, Since: e.At.Add(-deferralLookback), Verdicts: 1 << history.Defer}
	page, err := h.Node.History().Search(q, history.Cursor{}, maxDeferrals)
	if err != nil {
		return nil, endpoint.IgnoreCorrupt(err)
	}
	rows, reason := []wire.HistoryRow{row}, ""
	for i := range page.Entries {
		if earlier := EntryToWire(&page.Entries[i]); earlier.ID != row.ID {
			if rows = append(rows, earlier); reason == "" && len(wire.MergeHistory([]wire.HistoryRow{row, earlier})) == 1 {
				reason = cmp.Or(earlier.Reply, earlier.Reason)
			}
		}
	}
	folded := wire.MergeHistory(rows)[0]
	if row.IsDeferred() {
		folded.PutOffs--
	}
	if folded.PutOffs <= 0 {
		return nil, nil
	}
	return &wire.HistoryEvent{Time: folded.Since, What: "put-off", Times: int64(folded.PutOffs), Words: reason}, nil
}
