package queuecmd

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
)

// summaryPageSize is the number of rows fetched per request.
const summaryPageSize = 1000

// showGroupedSummary summarizes queued mail by sender domain or by client.
func showGroupedSummary(ctx context.Context, a *cli.App, cl *client.Client, groupBy, sortBy string, limit int) error {
	view := wire.QueuesView{By: groupBy, Sort: sortBy, Limit: summaryPageSize}
	if sortBy == "bytes" {
		view.Sort = "size"
	}
	ages := fitAgeGroups(a, len("a-domain-of-some.example  MESSAGES  100.5KiB  OLDEST"))
	t, now := a.Table(ages.columns(map[string]string{"sender": "~SENDER", "client": "CLIENT"}[groupBy])...), time.Now()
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
				a.Note("no queued messages")
			}
			return nil
		}
		if w := &page.Total; shown == 0 && !a.JSON() && !a.CSV() {
			t.Row(groupCells(a, now, ages, &wire.QueueAge{Name: "TOTAL", Messages: w.Messages, Bytes: w.Bytes, Ages: w.Ages, Oldest: w.Oldest})...)
		}
		for i := range page.Rows {
			if !a.JSON() {
				t.Row(groupCells(a, now, ages, &page.Rows[i])...)
			} else if err := a.PrintJSON(&page.Rows[i]); err != nil {
				return err
			}
		}
		shown += len(page.Rows)
		if page.Left == 0 || limit > 0 && shown >= limit {
			defer a.NoteMore(page.Left > 0)
			if err := t.Flush(); err != nil || page.Left == 0 || a.JSON() || a.CSV() {
				return err
			}
			_, err := fmt.Fprintf(a.Out, "and %d more\n", page.Left)
			return err
		}
		view.After = page.Next
	}
}

func groupCells(a *cli.App, now time.Time, ages ageGroups, r *wire.QueueAge) []string {
	cells := ages.appendCells([]string{r.Name, strconv.FormatInt(r.Messages, 10)}, r.Ages[:])
	return append(cells, a.Size(r.Bytes), a.Age(now, r.Oldest))
}
