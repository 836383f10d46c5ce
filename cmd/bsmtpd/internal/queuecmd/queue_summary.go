package queuecmd

import (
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
The columns <10m to 3d+ count messages by age, each message once. JSON and CSV have the
ten ranges of Postfix's qshape: up to 5 minutes, 10, 20 and so on.

Mailboxes are excluded from TOTAL, and are listed last unless you use --sort.

With much mail, a table that is sorted by messages, bytes or name starts before all ages
are counted. TOTAL then shows dashes, and a final row, ALL, has the ages.

To find the source of a flood, use --by sender to group by sender domain, or --by client
to group by client IP address. These counts are cached, and the last line gives their age.`,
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
			var queues []*summaryRow
			now := time.Now()
			p := summaryPrinter{a: a, now: now, limit: max(0, limit), separateMailboxes: state == "", keepOrder: c.Flags().Changed("sort")}
			if err := p.preview(c.Context(), cl, sortBy); err != nil {
				return err
			}
			for q, err := range cl.QueuesIn(c.Context(), state, true, false, client.Page{}) {
				if err != nil {
					return err
				}
				queues = append(queues, newSummaryRow(a, now, &q))
			}
			slices.SortStableFunc(queues, compare)
			if wire.InTrash(state) && len(queues) > 0 {
				defer a.Note("to delete this mail permanently now: bsmtpd queue purge --account LOGIN, or %s", AllKeyword)
			}
			return p.print(queues)
		},
	}
	c.Flags().StringVar(&groupBy, "by", "queue", "group by queue, sender (domain) or client (IP address)")
	c.Flags().StringVar(&sortBy, "sort", "messages", "sort by messages, bytes, oldest, quota or name")
	c.Flags().IntVar(&limit, "limit", 0, "maximum number of rows (0 for all)")
	c.Flags().StringVar(&state, "state", "", "summarize this state instead: quarantine, trash (removed or bounced mail still on disk) or deleted (restorable mail deleted by customers)")
	return c
}

// summaryRow is one queue in the summary. It is formatted on arrival, while the server is still reading later
// queues, because there may be 100,000 and they must be sorted before they are printed.
type summaryRow struct {
	name            string
	messages, bytes int64
	quotaPercent    float64
	oldest          time.Time
	mailbox         bool
	ages            wire.Buckets
	roundAges       wire.RoundBuckets

	size, age, quota string             // table cells
	state            []string           // see queueState
	summary          *wire.QueueSummary // replaces the cells for JSON output
}

func newSummaryRow(a *cli.App, now time.Time, q *wire.QueueSummary) *summaryRow {
	r := &summaryRow{name: q.Queue, messages: q.Messages, bytes: q.Bytes, quotaPercent: q.QuotaPercent, oldest: q.Oldest, mailbox: isMailbox(q.Queue)}
	copy(r.ages[:], q.Ages)
	r.roundAges = q.RoundAges
	if a.JSON() {
		r.summary = new(*q)
		return r
	}
	r.size, r.age, r.state = a.Size(q.Bytes), a.Age(now, q.Oldest), queueState(now, q)
	if q.QuotaBytes > 0 {
		r.quota = strconv.Itoa(int(q.QuotaPercent)) + "%"
	}
	return r
}

// summaryOrders maps the values of --sort to comparison functions. The largest, oldest or fullest queues come
// first.
var summaryOrders = map[string]func(a, b *summaryRow) int{
	"messages": func(a, b *summaryRow) int { return int(b.messages - a.messages) },
	"bytes":    func(a, b *summaryRow) int { return int(b.bytes - a.bytes) },
	"oldest":   func(a, b *summaryRow) int { return a.oldest.Compare(b.oldest) },
	"quota":    func(a, b *summaryRow) int { return int(1000 * (b.quotaPercent - a.quotaPercent)) },
	"name":     func(a, b *summaryRow) int { return strings.Compare(a.name, b.name) },
}

// outcomeLabels explains the attempt outcomes whose names could mislead. For example, "done" includes a server that
// rejected every message.
var outcomeLabels = map[string]string{"done": "the server replied", "nothing": "nothing was sent"}

// FormatFailure describes a queue's failed delivery attempts. It shows them even while a retry is in progress,
// because that does not mean that the server has recovered.
func FormatFailure(f *wire.Failing) string {
	var retrying, since, last string
	if f.Trying {
		retrying = "retrying, "
	}
	if !f.Since.IsZero() {
		since = " since "
	}
	if f.Words != "" {
		last = ", last: "
	}
	return retrying + "failed " + output.Plural(f.Times, "time") + since + output.Timestamp(f.Since) + last + f.Words
}

// badState marks a queue whose server rejects all mail.
const badState = "BAD"

// queueState describes why a queue is waiting, in phrases. The first is the shortest.
func queueState(now time.Time, q *wire.QueueSummary) []string {
	switch {
	case q.Hold != nil:
		return []string{"held"}
	case q.Suspended != "":
		return []string{"suspended"}
	case q.HeldMessages > 0 && q.HeldMessages == q.Messages:
		return []string{"all held"}
	case q.Refuses != "":
		return []string{badState, "rejects all mail (" + q.Refuses + ")"}
	case q.Active != "" && !q.Failing && !q.AcceptsNothing():
		return []string{"active"}
	}
	parts := make([]string, 0, 2)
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
	case q.WasDeferred(): // the server is reachable but defers some or all mail
		parts = append(parts, "last: "+q.LastWords)
	}
	return parts
}
