package queuecmd

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

func queueSummary(a *cli.App) *cobra.Command {
	var sortBy, state, groupBy string
	var limit int
	c := &cobra.Command{
		Use:   "summary",
		Short: "Show the size and age distribution of each queue",
		Long: `Show each non-empty queue, largest first, with its size, oldest message and quota usage.
As in Postfix's qshape, the numbered columns count messages by age in minutes: up to 5,
10, 20 and so on.

Mailboxes are excluded from TOTAL, and are listed last unless you use --sort.

To find the source of a flood, use --by sender to group by sender domain, or --by client
to group by client IP address.`,
		Example: `  bsmtpd queue summary
  bsmtpd queue summary --sort oldest --limit 20
  bsmtpd queue summary --by client
  bsmtpd queue summary --state trash --sort bytes
  bsmtpd queue summary -o json | jq 'select(.quota_percent > 90) | .account'`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			compare, ok := summaryOrders[sortBy]
			if !ok {
				return cli.Usagef("--sort %s: use messages, bytes, oldest, quota or name", sortBy)
			}
			if !slices.Contains([]string{"queue", "sender", "client"}, groupBy) {
				return cli.Usagef("--by %s: use queue, sender or client", groupBy)
			}
			if state != "" && state != wire.StateQuarantine && state != wire.StateTrash && state != wire.StateDeleted {
				return cli.Usagef("--state %s: use quarantine, trash or deleted", state)
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			if groupBy != "queue" {
				if state != "" || sortBy == "quota" {
					return cli.Usagef("--by %s cannot be combined with --state or --sort quota", groupBy)
				}
				return showGroupedSummary(c.Context(), a, cl, groupBy, sortBy, limit)
			}
			var queues []*wire.QueueSummary
			for q, err := range cl.QueuesIn(c.Context(), state, true, false, client.Page{}) {
				if err != nil {
					return err
				}
				queues = append(queues, &q)
			}
			slices.SortStableFunc(queues, compare)
			if wire.InTrash(state) && len(queues) > 0 {
				defer a.Note("to delete this mail permanently now: bsmtpd queue purge --account LOGIN, or %s", AllKeyword)
			}
			return showSummary(a, queues, limit, state == "", c.Flags().Changed("sort"))
		},
	}
	c.Flags().StringVar(&groupBy, "by", "queue", "group by queue, sender (domain) or client (IP address)")
	c.Flags().StringVar(&sortBy, "sort", "messages", "sort by messages, bytes, oldest, quota or name")
	c.Flags().IntVar(&limit, "limit", 0, "maximum number of rows (0 for all)")
	c.Flags().StringVar(&state, "state", "", "summarize this state instead: quarantine, trash (removed or bounced mail still on disk) or deleted (restorable mail deleted by customers)")
	return c
}

// summaryOrders maps the values of --sort to comparison functions. The largest, oldest or fullest queues come
// first.
var summaryOrders = map[string]func(a, b *wire.QueueSummary) int{
	"messages": func(a, b *wire.QueueSummary) int { return int(b.Messages - a.Messages) },
	"bytes":    func(a, b *wire.QueueSummary) int { return int(b.Bytes - a.Bytes) },
	"oldest":   func(a, b *wire.QueueSummary) int { return a.Oldest.Compare(b.Oldest) },
	"quota":    func(a, b *wire.QueueSummary) int { return int(1000 * (b.QuotaPercent - a.QuotaPercent)) },
	"name":     func(a, b *wire.QueueSummary) int { return strings.Compare(a.Queue, b.Queue) },
}

// showSummary prints queues. With separateMailboxes, mailboxes are not part of the total, and come last unless
// keepOrder is set.
func showSummary(a *cli.App, queues []*wire.QueueSummary, limit int, separateMailboxes, keepOrder bool) error {
	isStored := func(q *wire.QueueSummary) bool { return separateMailboxes && isMailbox(q.Queue) }
	waiting := slices.DeleteFunc(slices.Clone(queues), isStored)
	if !keepOrder && !a.JSON() && !a.CSV() {
		queues = slices.Concat(waiting, slices.DeleteFunc(queues, func(q *wire.QueueSummary) bool { return !isStored(q) }))
	}
	shown := queues
	if limit > 0 && len(queues) > limit {
		shown = queues[:limit]
	}
	if a.JSON() {
		for _, q := range shown {
			if err := a.PrintJSON(q); err != nil {
				return err
			}
		}
		return nil
	}
	if len(queues) == 0 {
		a.Note("no queued messages")
		return nil
	}
	now := time.Now()
	textWidth := 0
	for _, q := range shown[:min(len(shown), output.TableLookahead)] {
		textWidth = max(textWidth, len(q.Queue)+len(queueState(now, q)))
	}
	ages := fitAgeGroups(a, textWidth+len("  MESSAGES  100.5KiB  OLDEST  QUOTA  "))
	t := a.Table(append(ages.columns("QUEUE"), ">QUOTA", "STATE")...)
	total := wire.QueueSummary{Queue: "TOTAL", Ages: make([]int64, len(wire.Ages)+1)}
	for _, q := range waiting {
		total.Messages += q.Messages
		total.Bytes += q.Bytes
		if total.Oldest.IsZero() || !q.Oldest.IsZero() && q.Oldest.Before(total.Oldest) {
			total.Oldest = q.Oldest
		}
		for i := range min(len(q.Ages), len(total.Ages)) {
			total.Ages[i] += q.Ages[i]
		}
	}
	if !a.CSV() { // a spreadsheet can compute its own totals
		t.Row(summaryCells(a, now, &total, ages, "")...)
	}
	for i := range shown {
		state := queueState(now, shown[i])
		if isStored(shown[i]) {
			state = strings.TrimSuffix("stored, "+state, ", ")
		}
		t.Row(summaryCells(a, now, shown[i], ages, state)...)
	}
	if err := t.Flush(); err != nil {
		return err
	}
	if n := len(queues) - len(shown); n > 0 && !a.CSV() {
		fmt.Fprintf(a.Out, "and %s\n", output.Plural(int64(n), "more queue"))
	}
	return nil
}

func summaryCells(a *cli.App, now time.Time, q *wire.QueueSummary, ages ageGroups, state string) []string {
	cells := append(make([]string, 0, len(wire.Ages)+7), q.Queue, strconv.FormatInt(q.Messages, 10))
	cells = ages.appendCells(cells, q.Ages)
	quota := ""
	if q.QuotaBytes > 0 {
		quota = strconv.FormatFloat(q.QuotaPercent, 'f', 0, 64) + "%"
	}
	return append(cells, a.Size(q.Bytes), a.Age(now, q.Oldest), quota, state)
}

// outcomeLabels explains the attempt outcomes whose names could mislead. For example, "done" includes a server that
// rejected every message.
var outcomeLabels = map[string]string{"done": "the server replied to every message", "nothing": "nothing was sent"}

// FormatFailure describes a queue's failed delivery attempts. It shows them even while a retry is in progress,
// because that does not mean that the server has recovered.
func FormatFailure(f *wire.Failing) string {
	text := "failed " + output.Plural(int64(f.Times), "time")
	if f.Trying {
		text = "retrying, " + text
	}
	if !f.Since.IsZero() {
		text += " since " + output.Timestamp(f.Since)
	}
	if f.Words != "" {
		text += ", last: " + f.Words
	}
	return text
}

// queueState briefly describes why a queue is waiting.
func queueState(now time.Time, q *wire.QueueSummary) string {
	switch {
	case q.Hold != nil:
		return "held"
	case q.Suspended != "":
		return "suspended"
	case q.HeldMessages > 0 && q.HeldMessages == q.Messages:
		return "all held"
	case q.Refuses != "":
		return "BAD: rejects all mail (" + q.Refuses + ")"
	case q.Active != "" && !q.Failing && !q.LeavesAll():
		return "active"
	}
	var parts []string
	if q.Active == "" && !q.NextAttempt.IsZero() {
		next := "retry due now"
		if q.NextAttempt.After(now) {
			next = "next " + output.TimeLeft(now, q.NextAttempt)
		}
		parts = append(parts, next)
	}
	switch {
	case q.Failing:
		parts = append(parts, FormatFailure(&wire.Failing{Times: q.Failures, Since: q.FailingSince(), Words: q.LastWords, Trying: q.Active != ""}))
	case q.Active != "":
		parts = append(parts, "retrying, last: "+q.LastWords)
	case strings.HasPrefix(q.LastWords, "4"): // the server is reachable but defers some or all mail
		parts = append(parts, "last: "+q.LastWords)
	}
	return strings.Join(parts, ", ")
}
