package client

import (
	"context"
	"time"

	"bsmtpd/api/wire"
)

// MergedHistoryPage is a page of the message history in which the attempts to send each message are merged into one
// row.
type MergedHistoryPage struct {
	Rows  []wire.MergedHistoryRow
	Next  string    // cursor for the next page; empty on the last page
	Until time.Time // time of the newest attempt after this page
}

// maxAttemptsPerRow limits a page to reading this many attempts per requested row, because a sender may have
// retried all night.
const maxAttemptsPerRow = 20

// MergedHistory returns up to limit rows of the message history, starting after a cursor. Deferred attempts are
// merged with their retry (see wire.MergeHistory), so it may read more entries than it returns. On error, it also
// returns the rows read so far.
func (c *Client) MergedHistory(ctx context.Context, f wire.HistoryFilter, after string, limit int) (out MergedHistoryPage, err error) {
	var folder wire.HistoryMerger
	defer func() { out.Rows = folder.Rows }()
	for scanned := 0; ; {
		n := 0
		for r, err := range c.History(ctx, f, Page{After: after, Limit: limit + 1}) {
			if err != nil {
				return out, err
			}
			if n++; scanned == limit*maxAttemptsPerRow || len(folder.Rows) == limit && !folder.Has(&r) {
				out.Next, out.Until = after, r.Time
				return out, nil
			}
			folder.Add(&r)
			scanned++
			after = r.ID + ":" + string(r.Account)
		}
		if n <= limit {
			return out, nil
		}
	}
}
