package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
)

func queueSummary(a *app) *cobra.Command {
	var sortBy, state, by string
	var limit int
	c := &cobra.Command{
		Use:   "summary",
		Short: "show how many messages of which age every queue holds",
		Long: `Show every queue that is not empty: messages by age in minutes (up to 5, 10, 20 …
and older, as qshape has them), bytes, the oldest message, and how much of the
account's quota is used. The fullest stand first. Mail stored in mailboxes is not
waiting: it is not part of TOTAL, and is listed last unless --sort is given.

--by sender sums up the same mail by the domains that it is from, and --by client by
the addresses that have brought it: whose flood is this?`,
		Example: `  bsmtpd queue summary
  bsmtpd queue summary --sort oldest --limit 20
  bsmtpd queue summary --by client
  bsmtpd queue summary --state trash --sort bytes
  bsmtpd queue summary -o json | jq 'select(.quota_percent > 90) | .account'`,
		Args: exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			less, ok := summaryOrders[sortBy]
			if !ok {
				return usagef("--sort %s: use messages, bytes, oldest, quota or name", sortBy)
			}
			if !slices.Contains([]string{"queue", "sender", "client"}, by) {
				return usagef("--by %s: use queue, sender or client", by)
			}
			if state != "" && state != wire.StateQuarantine && state != wire.StateTrash && state != wire.StateDeleted {
				return usagef("--state %s: use quarantine, trash or deleted", state)
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			if by != "queue" {
				if state != "" || sortBy == "quota" {
					return usagef("--by %s: --state and --sort quota are for queues", by)
				}
				return a.summaryBy(c.Context(), cl, by, sortBy, limit)
			}
			var all []*wire.QueueSummary
			for q, err := range cl.QueuesIn(c.Context(), state, true, false, client.Page{}) {
				if err != nil {
					return err
				}
				all = append(all, &q)
			}
			slices.SortStableFunc(all, less)
			if wire.InTrash(state) && len(all) > 0 {
				defer a.note("to give it up before its time: bsmtpd queue purge --account LOGIN, or %s", allWord)
			}
			return a.showSummary(all, limit, state == "", c.Flags().Changed("sort"))
		},
	}
	c.Flags().StringVar(&by, "by", "queue", "a row for each queue, sender (the domain that mail is from) or client (the address that brought it)")
	c.Flags().StringVar(&sortBy, "sort", "messages", "order: messages, bytes, oldest, quota or name")
	c.Flags().IntVar(&limit, "limit", 0, "show only so many rows (0: all)")
	c.Flags().StringVar(&state, "state", "", "instead of the queues: quarantine, what the filter keeps from customers; or trash, what was removed or returned and still takes room; or deleted, what customers have deleted and can be restored")
	return c
}

// summaryOrders are the orders of queue summary, the worst first.
var summaryOrders = map[string]func(a, b *wire.QueueSummary) int{
	"messages": func(a, b *wire.QueueSummary) int { return int(b.Messages - a.Messages) },
	"bytes":    func(a, b *wire.QueueSummary) int { return int(b.Bytes - a.Bytes) },
	"oldest":   func(a, b *wire.QueueSummary) int { return a.Oldest.Compare(b.Oldest) },
	"quota":    func(a, b *wire.QueueSummary) int { return int(1000 * (b.QuotaPercent - a.QuotaPercent)) },
	"name":     func(a, b *wire.QueueSummary) int { return strings.Compare(a.Queue, b.Queue) },
}

// showSummary prints queues. With storedApart, mailboxes are not part of the total, and come last
// unless keepOrder is set.
func (a *app) showSummary(all []*wire.QueueSummary, limit int, storedApart, keepOrder bool) error {
	stored := func(q *wire.QueueSummary) bool { return storedApart && isMailbox(q.Queue) }
	waiting := slices.DeleteFunc(slices.Clone(all), stored)
	if !keepOrder && !a.json() && !a.csv() {
		all = slices.Concat(waiting, slices.DeleteFunc(all, func(q *wire.QueueSummary) bool { return !stored(q) }))
	}
	shown := all
	if limit > 0 && len(all) > limit {
		shown = all[:limit]
	}
	if a.json() {
		for _, q := range shown {
			if err := a.line(q); err != nil {
				return err
			}
		}
		return nil
	}
	if len(all) == 0 {
		a.note("nothing is queued")
		return nil
	}
	now := time.Now()
	states := 0
	for _, q := range shown[:min(len(shown), tableLookahead)] {
		states = max(states, len(q.Queue)+len(queueState(now, q)))
	}
	by := a.agesBeside(states + len("  MESSAGES  100.5KiB  OLDEST  QUOTA  "))
	t := a.table(append(by.columns("QUEUE"), ">QUOTA", "STATE")...)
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
	if !a.csv() { // a spreadsheet has its own sums
		t.row(a.summaryCells(now, &total, by, "")...)
	}
	for i := range shown {
		state := queueState(now, shown[i])
		if stored(shown[i]) {
			state = strings.TrimSuffix("stored, "+state, ", ")
		}
		t.row(a.summaryCells(now, shown[i], by, state)...)
	}
	if err := t.end(); err != nil {
		return err
	}
	if n := len(all) - len(shown); n > 0 && !a.csv() {
		fmt.Fprintf(a.out, "and %s\n", plural(int64(n), "more queue"))
	}
	return nil
}

func (a *app) summaryCells(now time.Time, q *wire.QueueSummary, by ageGroups, state string) []string {
	cells := append(make([]string, 0, len(wire.Ages)+7), q.Queue, strconv.FormatInt(q.Messages, 10))
	cells = by.cells(cells, q.Ages)
	quota := ""
	if q.QuotaBytes > 0 {
		quota = strconv.FormatFloat(q.QuotaPercent, 'f', 0, 64) + "%"
	}
	return append(cells, a.size(q.Bytes), a.age(now, q.Oldest), quota, state)
}

// outcomes are the ends of an attempt that need more than one word: a server that answers
// every message may have refused them all.
var outcomes = map[string]string{"done": "every message got an answer", "nothing": "nothing was sent"}

// failed tells of attempts that fail. One that is at work says nothing yet about a server that is dead.
func failed(f *wire.Failing) string {
	text := "failed " + plural(int64(f.Times), "time")
	if f.Trying {
		text = "trying again, " + text
	}
	if !f.Since.IsZero() {
		text += " since " + moment(f.Since)
	}
	if f.Words != "" {
		text += ", last: " + f.Words
	}
	return text
}

// queueState says in a few words what a queue waits for.
func queueState(now time.Time, q *wire.QueueSummary) string {
	switch {
	case q.Hold != nil:
		return "held"
	case q.Suspended != "":
		return "suspended"
	case q.HeldMessages > 0 && q.HeldMessages == q.Messages:
		return "all held"
	case q.Refuses != "":
		return "BAD: refuses everything (" + q.Refuses + ")"
	case q.Active != "" && !q.Failing && !q.LeavesAll():
		return "at work"
	}
	var all []string
	if q.Active == "" && !q.NextAttempt.IsZero() {
		all = append(all, "next "+in(now, q.NextAttempt))
	}
	switch {
	case q.Failing:
		all = append(all, failed(&wire.Failing{Times: q.Failures, Since: q.FailingSince(), Words: q.LastWords, Trying: q.Active != ""}))
	case q.Active != "":
		all = append(all, "trying again, last: "+q.LastWords)
	case strings.HasPrefix(q.LastWords, "4"): // its server takes some, or puts all off
		all = append(all, "last: "+q.LastWords)
	}
	return strings.Join(all, ", ")
}
