package queuecmd

import (
	"cmp"
	"context"
	"slices"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

// previewRows is the number of queues that are printed before the server has read all messages.
const previewRows = 80

// summaryPrinter prints the queue summary.
type summaryPrinter struct {
	a                 *cli.App
	now               time.Time
	limit             int
	separateMailboxes bool // mailboxes are not part of the total, and come last unless keepOrder is set
	keepOrder         bool

	table       *summaryTable   // nil until the first row is printed
	previewed   map[string]bool // the queues that preview has printed
	agesPending bool            // TOTAL was printed without its ages
}

func (p *summaryPrinter) isStored(q *summaryRow) bool { return p.separateMailboxes && q.mailbox }

// preview prints the first screen of the table, if the server has so much mail that the complete list takes a while.
func (p *summaryPrinter) preview(ctx context.Context, cl *client.Client, sortBy string) error {
	if p.a.JSON() || p.a.CSV() || !p.separateMailboxes || sortBy == "oldest" || sortBy == "quota" {
		return nil
	}
	// A customer's token gets no preview. The complete list reports any other error.
	first, _ := cl.PreviewQueues(ctx, sortBy, p.keepOrder, min(previewRows, cmp.Or(p.limit, previewRows)))
	if len(first.Rows) == 0 {
		return nil
	}
	p.previewed = map[string]bool{}
	var rows []*summaryRow
	for i := range first.Rows {
		rows = append(rows, newSummaryRow(p.a, p.now, &first.Rows[i]))
		p.previewed[first.Rows[i].Queue] = true
	}
	total := p.total(rows)
	if p.agesPending = int64(len(slices.DeleteFunc(slices.Clone(rows), p.isStored))) < first.Queues; p.agesPending {
		total = newSummaryRow(p.a, p.now, &wire.QueueSummary{Queue: total.name, Messages: first.Messages, Bytes: first.Bytes})
		total.age, total.state = "-", []string{"ages follow"}
	}
	p.addRows(total, rows)
	p.table.WriteRows()
	return cmp.Or(p.table.Err, p.a.Out.Flush())
}

// print prints the sorted queues, and skips the previewed ones.
func (p *summaryPrinter) print(queues []*summaryRow) error {
	a, total := p.a, p.total(queues)
	queues = slices.DeleteFunc(queues, func(q *summaryRow) bool { return p.previewed[q.name] })
	if !p.keepOrder && !a.JSON() && !a.CSV() {
		waiting := slices.DeleteFunc(slices.Clone(queues), p.isStored)
		queues = append(waiting, slices.DeleteFunc(queues, func(q *summaryRow) bool { return !p.isStored(q) })...)
	}
	shown := queues
	if p.limit > 0 {
		shown = queues[:min(len(queues), max(0, p.limit-len(p.previewed)))]
	}
	defer a.NoteMore(len(shown) < len(queues))
	if a.JSON() {
		for _, q := range shown {
			if err := a.PrintJSON(q.summary); err != nil {
				return err
			}
		}
		return nil
	}
	if len(queues) == 0 && p.table == nil {
		a.Note("no queued messages")
		return nil
	}
	p.addRows(total, shown)
	if err := p.table.Flush(); err != nil {
		return err
	}
	if n := len(queues) - len(shown); n > 0 && !a.CSV() {
		a.Printf("and %s\n", output.Plural(n, "more queue"))
	}
	if !p.agesPending {
		return nil
	}
	a.Println()
	t := newSummaryTable(a, "QUEUE", false, nil)
	total.name = "ALL"
	t.add(total)
	return t.Flush()
}

// addRows adds rows to the table. The first call starts the table with the total.
func (p *summaryPrinter) addRows(total *summaryRow, rows []*summaryRow) {
	if p.table == nil {
		p.table = newSummaryTable(p.a, "QUEUE", true, rows)
		if !p.a.CSV() { // a spreadsheet can compute its own totals
			p.table.add(total)
		}
	}
	for _, q := range rows {
		if p.isStored(q) {
			q.state = slices.Insert(q.state, 0, "stored")
		}
		p.table.add(q)
	}
}

func (p *summaryPrinter) total(queues []*summaryRow) *summaryRow {
	total := wire.QueueSummary{Queue: "TOTAL"}
	for _, q := range queues {
		if p.isStored(q) {
			continue
		}
		total.Messages += q.messages
		total.Bytes += q.bytes
		if total.Oldest.IsZero() || !q.oldest.IsZero() && q.oldest.Before(total.Oldest) {
			total.Oldest = q.oldest
		}
		total.RoundAges.Add(q.roundAges)
	}
	return newSummaryRow(p.a, p.now, &total)
}
