package queuecmd

import (
	"context"
	"fmt"
	"strings"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

// summaryPageSize is the number of rows fetched per request.
const summaryPageSize = 1000

// showGroupedSummary summarizes queued mail by sender domain or by client.
func showGroupedSummary(ctx context.Context, a *cli.App, cl *client.Client, groupBy, sortBy string, limit int) error {
	view := wire.QueuesView{By: groupBy, Sort: sortBy, Limit: summaryPageSize}
	if sortBy == "bytes" {
		view.Sort = "size"
	}
	t, now := newSummaryTable(a, strings.ToUpper(groupBy), false, nil), time.Now()
	for shown := 0; ; {
		if limit > 0 {
			view.Limit = min(summaryPageSize, limit-shown)
		}
		page, err := cl.Waiting(ctx, view)
		if err != nil {
			return err
		}
		if shown == 0 && len(page.Rows) == 0 {
			if !a.JSON() {
				a.Note("no queued messages (counted %s ago)", output.Age(now, page.At))
			}
			return nil
		}
		if w := &page.Total; shown == 0 && !a.JSON() && !a.CSV() {
			t.add(groupRow(a, now, &wire.QueueAge{Name: "TOTAL", Messages: w.Messages, Bytes: w.Bytes, RoundAges: w.RoundAges, Oldest: w.Oldest}))
		}
		for i := range page.Rows {
			if !a.JSON() {
				t.add(groupRow(a, now, &page.Rows[i]))
			} else if err := a.PrintJSON(&page.Rows[i]); err != nil {
				return err
			}
		}
		shown += len(page.Rows)
		if page.Left == 0 || limit > 0 && shown >= limit {
			defer a.NoteMore(page.Left > 0)
			if err := t.Flush(); err != nil || a.JSON() || a.CSV() {
				return err
			}
			if page.Left > 0 {
				a.Printf("and %d more\n", page.Left)
			}
			_, err := fmt.Fprintf(a.Out, "counted %s ago\n", output.Age(now, page.At))
			return err
		}
		view.After = page.Next
	}
}

func groupRow(a *cli.App, now time.Time, r *wire.QueueAge) *summaryRow {
	return &summaryRow{name: r.Name, messages: r.Messages, ages: r.Ages, roundAges: r.RoundAges, size: a.Size(r.Bytes), age: a.Age(now, r.Oldest)}
}
