package diagnose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// waiting is all mail that waits, as it was counted at one moment.
type waiting struct {
	at       time.Time
	Total    wire.Waiting
	stored   wire.Waiting // mail in mailboxes; not part of total
	kept     int64
	stranded int64
	refused  []mail.Login    // whose servers take nothing
	unsent   spool.QueueName // the first to the world that a smarthost refuses; empty: none
	later    []mail.Login    // whose servers have put off all that came, for long
	left     []mail.Login    // whose servers take mail, but not all of it, for long
	rows     []wire.QueueAge // queues with mail, quarantines excepted
	reasons  []wire.Reason
	lines    accessLines
}

// RegisterWaiting adds the queue statistics endpoints to the API.
func (h *OverviewHandler) RegisterWaiting(a huma.API) {
	endpoint.Register(a, endpoint.WithFreshness(endpoint.AllowStale, endpoint.Operation("GET", "/waiting", "queues", "list-waiting", "List queued mail by queue, sender domain or client, sorted and broken down by age; counts are at most ten seconds old", endpoint.ScopeRead)), h.listWaiting)
}

// putsOffLong is for how long a customer's server may say "later" to everything before somebody hears of it:
// greylisting and a full disk end sooner.
const putsOffLong = 12 * time.Hour

// errStopped ends a count that nobody waits for.
var errStopped = errors.New("the server is shutting down")

// CountWaiting looks at every queue and every message.
func (h *OverviewHandler) CountWaiting(stop <-chan struct{}) (*waiting, error) {
	now := h.Node.Now()
	out := &waiting{at: time.Now()}
	var err error
	if out.lines, err = h.accessLines(stop); err != nil {
		return nil, err
	}
	all, err := h.Summarizer.NewScanner(now)
	if err != nil {
		return nil, err
	}
	defer all.Close()
	for q := range queues.AllQueues(h.Node.Spool(), "", &err) {
		if isClosed(stop) {
			return nil, errStopped
		}
		if q.Name.IsQuarantine() {
			out.kept += q.Messages
			continue
		}
		if q.Messages == 0 {
			continue
		}
		sum, serr := all.Summarize(&q, true)
		if serr != nil {
			return nil, serr
		}
		if q.IsUnscheduled() {
			out.stranded++
		}
		if sum.Refuses != "" && !q.Name.IsAccount() {
			out.unsent = cmp.Or(out.unsent, q.Name)
		} else if sum.Refuses != "" {
			out.refused = append(out.refused, sum.Account)
		}
		if q.Name.IsAccount() && sum.Refuses == "" && sum.LeavesAll() && now.Std().Sub(sum.Oldest) > putsOffLong {
			out.later = append(out.later, sum.Account)
		} else if q.Name.IsAccount() && leavesSome(&q, sum.Oldest) && now.Std().Sub(sum.Oldest) > putsOffLong {
			out.left = append(out.left, sum.Account)
		}
		out.add(queueAge(sum, out.lines.offline, now.Std()))
	}
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	out.sum()
	return out, nil
}

// leavesSome reports a server that has taken mail since the oldest came, and not that: it may lack one of his domains.
func leavesSome(q *spool.Queue, oldest time.Time) bool {
	return q.Hold == nil && q.Held == 0 && q.Claim == nil && !q.Failing && q.LastOutcome == spool.OutcomeDone && q.LastSuccess.Std().After(oldest)
}

func (w *waiting) add(row wire.QueueAge) {
	w.rows = append(w.rows, row)
	if row.Why == wire.WaitsMailbox {
		w.stored.Add(&row)
		return
	}
	t := &w.Total
	t.Add(&row)
	if spool.QueueName(row.Name).IsPushed() && !row.Oldest.IsZero() && (t.Oldest.IsZero() || row.Oldest.Before(t.Oldest)) {
		t.Oldest, t.OldestQueue, t.OldestFails = row.Oldest, row.Name, nil
		if row.Failures > 0 {
			t.OldestFails = &wire.Failing{Times: row.Failures, Since: row.Since, Words: row.Words, Trying: row.Trying}
		}
	}
}

// sum counts why mail waits.
func (w *waiting) sum() {
	by := map[string]*wire.Reason{}
	for i := range w.rows {
		r := &w.rows[i]
		if r.Why == wire.WaitsMailbox {
			continue
		}
		if by[r.Why] == nil {
			by[r.Why] = &wire.Reason{Name: r.Why}
		}
		by[r.Why].Queues++
		by[r.Why].Messages += r.Messages
	}
	for _, r := range by {
		w.reasons = append(w.reasons, *r)
	}
	slices.SortFunc(w.reasons, func(a, b wire.Reason) int {
		return cmp.Or(cmp.Compare(b.Messages, a.Messages), cmp.Compare(a.Name, b.Name))
	})
}

// queueAge is a queue with the one reason for which it waits.
func queueAge(q *wire.QueueSummary, offline map[mail.Login]mail.Time, now time.Time) wire.QueueAge {
	out := wire.QueueAge{Name: q.Queue, Account: q.Account, Messages: q.Messages, Bytes: q.Bytes, Oldest: q.Oldest, Quota: q.QuotaPercent}
	copy(out.Ages[:], q.Ages)
	name := spool.QueueName(q.Queue)
	off, isOff := offline[q.Account]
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
	case q.Active != "" && !q.Failing && !q.LeavesAll():
		out.Why = wire.WaitsPushing
	case isOff && q.Account != "":
		out.Why, out.Since = wire.WaitsOffline, off.Std()
	case q.LastWords != "" && (q.Failing || q.LastOutcome != ""):
		out.Why, out.Words, out.Failures, out.Trying = whyOf(q.LastWords, q.Failing), q.LastWords, q.Failures, q.Active != ""
		if q.Failing {
			out.Since = q.FailingSince()
		}
	default:
		out.Why = wire.WaitsTurn
	}
	return out
}

// whyOf sorts the last words of a server, or of the network.
func whyOf(words string, failing bool) string {
	switch {
	case reply(words, '4'):
		return wire.WaitsLater
	case reply(words, '5'):
		return wire.WaitsDenied
	case !failing:
		return wire.WaitsTurn
	case strings.Contains(words, "refused"):
		return wire.WaitsClosed
	case strings.Contains(words, "timed out") || strings.Contains(words, "timeout") || strings.Contains(words, "deadline"):
		return wire.WaitsTimeout
	}
	return wire.WaitsFailing
}

// reply reports words that begin with an SMTP code of a class.
func reply(words string, class byte) bool {
	return len(words) > 3 && words[0] == class && '0' <= words[1] && words[1] <= '9' && '0' <= words[2] && words[2] <= '9' && (words[3] == ' ' || words[3] == '-')
}

// CountSenders sums up waiting mail by the domains that it is from.
func (h *OverviewHandler) CountSenders(stop <-chan struct{}) (*waiting, error) {
	return h.countLetters(stop, func(l *spool.MessageSummary) (string, error) {
		if len(l.From) == 0 {
			return wire.NullSender, nil
		}
		return string(l.From[strings.LastIndexByte(string(l.From), '@')+1:]), nil
	})
}

// countLetters sums up waiting mail by a name for each message.
func (h *OverviewHandler) countLetters(stop <-chan struct{}, nameOf func(*spool.MessageSummary) (string, error)) (*waiting, error) {
	now := h.Node.Now()
	out := &waiting{at: time.Now()}
	by := map[string]*wire.QueueAge{}
	rd := h.Node.Spool()
	var err error
	n := 0
	for m := range rd.Summaries(&err) {
		if m.Queue > queues.FirstQuarantine {
			break
		}
		if n++; n%endpoint.PageSize == 0 && isClosed(stop) {
			return nil, errStopped
		}
		if m.Queue.IsMailbox() {
			continue
		}
		name, nerr := nameOf(&m)
		if nerr != nil {
			return nil, nerr
		}
		row := by[name]
		if row == nil {
			if len(by) >= maxSenders {
				name = otherSenders
			}
			if row = by[name]; row == nil {
				row = &wire.QueueAge{Name: name, Oldest: m.Arrived.Std()}
				by[name] = row
			}
		}
		row.Messages++
		row.Bytes += m.Size
		row.Ages[queues.AgeBucket(now.Sub(m.Arrived))]++
		if at := m.Arrived.Std(); at.Before(row.Oldest) {
			row.Oldest = at
		}
	}
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	for _, row := range by {
		out.add(*row)
	}
	return out, nil
}

// maxSenders bounds the domains or clients that are counted one by one.
const (
	maxSenders   = 100_000
	otherSenders = "others"
)

// orders are what a view can be sorted by, the greatest first.
var orders = map[string]func(*wire.QueueAge) int64{
	"messages": func(r *wire.QueueAge) int64 { return r.Messages },
	"oldest":   func(r *wire.QueueAge) int64 { return -int64(mail.At(r.Oldest)) },
	"size":     func(r *wire.QueueAge) int64 { return r.Bytes },
	"quota":    func(r *wire.QueueAge) int64 { return int64(10 * r.Quota) },
	"name":     func(*wire.QueueAge) int64 { return 0 },
}

func (h *OverviewHandler) listWaiting(ctx context.Context, in *wire.QueuesView) (*endpoint.Response[wire.QueuesPage], error) {
	older, err := queues.ParseAge(in.Older)
	if err != nil {
		return nil, endpoint.Invalid(fmt.Errorf("older: %w", err))
	}
	keeper := h.counts.queues
	switch in.By {
	case "sender":
		keeper = h.counts.senders
	case "client":
		keeper = h.counts.clients
	}
	all, err := keeper.get(ctx)
	if err != nil {
		return nil, err
	}
	out := wire.QueuesPage{At: all.at, Rows: []wire.QueueAge{}}
	name, words, before := strings.ToLower(in.Name), strings.ToLower(in.Words), all.at.Add(-older)
	mailboxes := in.Why == wire.WaitsMailbox || strings.HasPrefix(name, queues.MailboxSection)
	var rows []*wire.QueueAge
	for i := range all.rows {
		r := &all.rows[i]
		if r.Why == wire.WaitsMailbox && !mailboxes {
			continue
		}
		if name != "" && !strings.Contains(r.Name, name) || in.Why != "" && r.Why != in.Why || older > 0 && r.Oldest.After(before) ||
			words != "" && !strings.Contains(strings.ToLower(r.Words), words) {
			continue
		}
		rows = append(rows, r)
		out.Total.Add(r)
		if t := &out.Total; t.Oldest.IsZero() || r.Oldest.Before(t.Oldest) {
			t.Oldest = r.Oldest
		}
	}
	order := orders[cmp.Or(in.Sort, "messages")]
	compare := func(a, b *wire.QueueAge) int {
		return cmp.Or(cmp.Compare(order(b), order(a)), strings.Compare(a.Name, b.Name))
	}
	slices.SortFunc(rows, compare)
	if in.After != "" {
		value, name, _ := strings.Cut(in.After, queues.CursorSep)
		n, err := strconv.ParseInt(value, 10, 64)
		if err != nil {
			return nil, mail.Fail(mail.Invalid, fmt.Sprintf("after: invalid cursor %q; use the cursor from the previous page", in.After))
		}
		at, there := slices.BinarySearchFunc(rows, name, func(r *wire.QueueAge, name string) int {
			return cmp.Or(cmp.Compare(n, order(r)), strings.Compare(r.Name, name))
		})
		if there {
			at++
		}
		rows = rows[at:]
	}
	for i, r := range rows {
		if i == in.Limit {
			last := rows[i-1]
			out.Left, out.Next = int64(len(rows)-i), strconv.FormatInt(order(last), 10)+queues.CursorSep+last.Name
			break
		}
		out.Rows = append(out.Rows, *r)
	}
	return &endpoint.Response[wire.QueuesPage]{Body: out}, nil
}

// countClients sums up waiting mail by who has brought it.
func (h *OverviewHandler) countClients(stop <-chan struct{}) (*waiting, error) {
	return h.countLetters(stop, func(l *spool.MessageSummary) (string, error) {
		from, err := h.Search.ClientAddr(l.ID, func() (*spool.Message, error) {
			m, ok, err := h.Node.Spool().Message(l.Queue, l.ID)
			if !ok {
				return nil, err
			}
			return &m, err
		})
		if err != nil || !from.IsValid() {
			return wire.NoClient, err
		}
		return from.String(), nil
	})
}
