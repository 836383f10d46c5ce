package diagnose

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/spool"
)

// queueStats is a snapshot of statistics on all queued mail.
type queueStats struct {
	at               time.Time
	Total            wire.Waiting
	mailboxes        wire.Waiting // mail in mailboxes; not included in Total
	quarantined      int64
	unscheduled      int64
	refusing         []mail.Login    // accounts whose server refuses all mail
	smarthostRefused spool.QueueName // first outbound queue that a smarthost refuses; empty if there is none
	deferringAll     []mail.Login    // accounts whose server has deferred all mail for over longDeferral
	deferringSome    []mail.Login    // accounts whose server has deferred some mail for over longDeferral
	partial          partialProblems
	rows             []*wire.QueueAge // nonempty queues, except quarantines
	reasons          []wire.Reason
	presence         presenceStats
	isOutline        bool // see outlineQueues
}

// RegisterQueueStats adds the queue statistics endpoints to the API.
func (h *OverviewHandler) RegisterQueueStats(a huma.API) {
	endpoint.NewGroup(a, "queues").WithFreshness(endpoint.AllowStale).WithReadScope().Handle("GET", "/waiting", "list-waiting",
		"List queued mail by queue, sender domain or client, sorted and broken down by age; counts are normally at most ten seconds old", h.listQueueStats)
}

// longDeferral is how long a customer's server may defer mail before the overview warns about it. Greylisting and a
// full disk usually end sooner.
const longDeferral = 12 * time.Hour

// errStopped is returned by a scan that was interrupted by shutdown.
var errStopped = errors.New("the server is shutting down")

// CountQueues computes per-queue statistics by scanning every queue and message. It returns early if stop is
// closed.
func (h *OverviewHandler) CountQueues(stop <-chan struct{}) (*queueStats, error) {
	out := &queueStats{}
	return out, h.scanQueues(stop, out, func(scanner *queues.Scanner, q *spool.Queue) (*wire.QueueSummary, error) {
		return scanner.Summarize(q, true)
	})
}

// scanQueues adds the summary of every nonempty queue to out.
func (h *OverviewHandler) scanQueues(stop <-chan struct{}, out *queueStats, summarize func(*queues.Scanner, *spool.Queue) (*wire.QueueSummary, error)) (err error) {
	now := h.Node.Now()
	out.at = time.Now()
	if out.presence, err = h.scanPresence(stop); err != nil {
		return err
	}
	scanner, err := h.Summarizer.NewScanner(now)
	if err != nil {
		return err
	}
	defer scanner.Close()
	out.partial = findPartialProblems(h.Node)
	var q spool.Queue // declared here, so that it is allocated only once
	for q = range h.Node.Spool().Queues("", &err) {
		if isClosed(stop) {
			return errStopped
		}
		if q.Name.IsQuarantine() {
			out.quarantined += q.Messages
			continue
		}
		if q.Messages == 0 {
			continue
		}
		sum, serr := summarize(scanner, &q)
		if serr != nil {
			return serr
		}
		if q.IsUnscheduled() {
			out.unscheduled++
		}
		if sum.Suspended == "" || !h.Node.Spool().IsSuspendedByImport(q.Name, now) {
			out.addProblems(&q, sum, now.Std())
		}
		row := toQueueAge(sum, q.Fault(), out.presence.offline, now.Std())
		out.add(&row)
		out.addReason(&row)
	}
	if endpoint.IsFatal(err) {
		return err
	}
	slices.SortFunc(out.reasons, func(a, b wire.Reason) int {
		return cmp.Or(cmp.Compare(b.Messages, a.Messages), cmp.Compare(a.Name, b.Name))
	})
	return nil
}

// addProblems notes a queue whose server refuses mail, or has deferred it for a long time.
func (s *queueStats) addProblems(q *spool.Queue, sum *wire.QueueSummary, now time.Time) {
	if sum.Refuses != "" && !q.Name.IsAccount() {
		s.smarthostRefused = cmp.Or(s.smarthostRefused, q.Name)
	} else if sum.Refuses != "" {
		s.refusing = append(s.refusing, sum.Account)
	}
	if !q.Name.IsAccount() || now.Sub(sum.Oldest) <= longDeferral {
		return
	}
	if sum.Refuses == "" && sum.AcceptsNothing() {
		s.deferringAll = append(s.deferringAll, sum.Account)
	} else if defersSome(q, sum.Oldest) {
		s.deferringSome = append(s.deferringSome, sum.Account)
	}
}

// defersSome reports whether a queue's server has accepted other mail since the oldest message arrived. The server
// may then be missing one of the customer's domains.
func defersSome(q *spool.Queue, oldest time.Time) bool {
	isWaiting := q.Hold == nil && q.Held == 0 && q.Claim == nil
	isReachable := !q.Failing && q.LastOutcome == spool.OutcomeDone
	return isWaiting && isReachable && q.LastSuccess.Std().After(oldest) && !q.Fault().Cause.IsObjectFault()
}

func (s *queueStats) add(row *wire.QueueAge) {
	if !s.isOutline {
		s.rows = append(s.rows, new(*row))
	}
	if row.Why == wire.WaitsMailbox {
		s.mailboxes.Add(row)
		return
	}
	t := &s.Total
	t.Add(row)
	if spool.QueueName(row.Name).IsPushed() && !row.Oldest.IsZero() && (t.Oldest.IsZero() || row.Oldest.Before(t.Oldest)) {
		t.Oldest, t.OldestQueue, t.OldestFails = row.Oldest, row.Name, nil
		if row.Failures > 0 {
			t.OldestFails = &wire.Failing{Times: row.Failures, Since: row.Since, Words: row.Words, Trying: row.Trying}
		}
	}
}

// addReason counts a queue and its messages under the reason why they are queued.
func (s *queueStats) addReason(row *wire.QueueAge) {
	if row.Why == wire.WaitsMailbox {
		return
	}
	i := slices.IndexFunc(s.reasons, func(r wire.Reason) bool { return r.Name == row.Why })
	if i < 0 {
		i, s.reasons = len(s.reasons), append(s.reasons, wire.Reason{Name: row.Why})
	}
	s.reasons[i].Queues++
	s.reasons[i].Messages += row.Messages
}

// toQueueAge converts a queue summary to a wire.QueueAge, choosing the main reason why its mail is queued.
func toQueueAge(q *wire.QueueSummary, last fault.Info, offline map[mail.Login]mail.Time, now time.Time) wire.QueueAge {
	out := wire.QueueAge{Name: q.Queue, Account: q.Account, Messages: q.Messages, Bytes: q.Bytes, Oldest: q.Oldest, Quota: q.QuotaPercent}
	copy(out.Ages[:], q.Ages)
	out.RoundAges = q.RoundAges
	name := spool.QueueName(q.Queue)
	offlineSince, isOffline := offline[q.Account]
	switch held := q.Hold != nil && (q.Hold.Until.IsZero() || q.Hold.Until.After(now)); {
	case name.IsMailbox():
		out.Why = wire.WaitsMailbox
	case held:
		out.Why, out.Since, out.Words = wire.WaitsHeld, q.Hold.At, q.Hold.Reason
	case q.Suspended != "":
		out.Why, out.Words = wire.WaitsHeld, "delivery is suspended: "+q.Suspended
	case q.HeldMessages == q.Messages:
		out.Why, out.Words = wire.WaitsHeld, "all messages are individually on hold"
	case q.Refuses != "":
		out.Why, out.Since, out.Words = wire.WaitsRefused, q.RefusesSince, q.RefusesWords
	case q.Active != "" && !q.Failing && !q.AcceptsNothing():
		out.Why = wire.WaitsPushing
	case isOffline && q.Account != "":
		out.Why, out.Since = wire.WaitsOffline, offlineSince.Std()
	case q.LastWords != "" && (q.Failing || q.LastOutcome != ""):
		out.Why, out.Words, out.Failures, out.Trying = classifyFault(last, q.Failing), q.LastWords, q.Failures, q.Active != ""
		if q.Failing {
			out.Since = q.FailingSince()
		}
	default:
		out.Why = wire.WaitsDue
	}
	return out
}

// classifyFault maps the end of a queue's last attempt to one of the wire.Waits constants.
func classifyFault(last fault.Info, failing bool) string {
	switch {
	case last.Cause.IsObjectFault():
		return wire.WaitsStorage
	case last.IsDeferral():
		return wire.WaitsDeferred
	case last.IsRejection():
		return wire.WaitsDenied
	case !failing:
		return wire.WaitsDue
	case last.Cause == fault.Closed:
		return wire.WaitsClosed
	case last.TimedOut:
		return wire.WaitsTimeout
	}
	return wire.WaitsFailing
}

// sortKeys maps each value of wire.QueuesView.Sort to its sort key. Rows are sorted by descending key, then by
// name.
var sortKeys = map[string]func(*wire.QueueAge) int64{
	"messages": func(r *wire.QueueAge) int64 { return r.Messages },
	"oldest":   func(r *wire.QueueAge) int64 { return -int64(mail.At(r.Oldest)) },
	"size":     func(r *wire.QueueAge) int64 { return r.Bytes },
	"quota":    func(r *wire.QueueAge) int64 { return int64(10 * r.Quota) },
	"name":     func(*wire.QueueAge) int64 { return 0 },
}

func (h *OverviewHandler) listQueueStats(ctx context.Context, in *wire.QueuesView) (*endpoint.Response[wire.QueuesPage], error) {
	minAge, err := queues.ParseAge(in.Older)
	if err != nil {
		return nil, mail.InvalidField("older", "%w", err)
	}
	cache := h.caches.queues
	switch in.By {
	case "sender":
		cache = h.caches.senders
	case "client":
		cache = h.caches.clients
	}
	stats, err := cache.get(ctx)
	if err != nil {
		return nil, err
	}
	out := wire.QueuesPage{At: stats.at, Rows: []wire.QueueAge{}}
	name, text, cutoff := strings.ToLower(in.Name), strings.ToLower(in.Words), stats.at.Add(-minAge)
	mailboxes := in.Why == wire.WaitsMailbox || strings.HasPrefix(name, queues.MailboxSection)
	sortKey := sortKeys[cmp.Or(in.Sort, "messages")]
	value, afterName, _ := strings.Cut(in.After, queues.CursorSep)
	afterKey, err := strconv.ParseInt(value, 10, 64)
	if in.After != "" && err != nil {
		return nil, mail.InvalidField("after", "invalid cursor %q; use the cursor from the previous page", in.After)
	}
	page := endpoint.Top[*wire.QueueAge]{N: in.Limit, Compare: func(a, b *wire.QueueAge) int {
		return cmp.Or(cmp.Compare(sortKey(b), sortKey(a)), strings.Compare(a.Name, b.Name))
	}}
	for _, r := range stats.rows {
		if r.Why == wire.WaitsMailbox && !mailboxes {
			continue
		}
		hasText := text == "" || strings.Contains(strings.ToLower(r.Words), text) //textmatch: the user's search
		hasReason := in.Why == "" || r.Why == in.Why
		isOldEnough := minAge <= 0 || !r.Oldest.After(cutoff)
		if !strings.Contains(r.Name, name) || !hasText || !hasReason || !isOldEnough {
			continue
		}
		if in.After == "" || cmp.Or(cmp.Compare(afterKey, sortKey(r)), strings.Compare(r.Name, afterName)) > 0 {
			page.Add(r)
			out.Left++
		}
		out.Total.Add(r)
		if t := &out.Total; t.Oldest.IsZero() || r.Oldest.Before(t.Oldest) {
			t.Oldest = r.Oldest
		}
	}
	for _, r := range page.Sorted() {
		out.Rows = append(out.Rows, *r)
	}
	if out.Left -= int64(len(out.Rows)); out.Left > 0 {
		last := &out.Rows[len(out.Rows)-1]
		out.Next = strconv.FormatInt(sortKey(last), 10) + queues.CursorSep + last.Name
	}
	return endpoint.Respond(out), nil
}
