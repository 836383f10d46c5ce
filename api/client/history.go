package client

import (
	"context"
	"time"

	"bsmtpd/api/wire"
)

// ToldPage is a page of the message history in which the attempts to send each message are merged into one row.
type ToldPage struct {
	Rows  []wire.Told
	Next  string    // cursor for the next page; empty on the last page
	Until time.Time // time of the newest attempt after this page
}

// maxAttemptsPerRow limits a page to reading this many attempts per requested row, because a sender may have
// retried all night.
const maxAttemptsPerRow = 20

// HistoryTold returns up to limit rows of the message history, starting after a cursor. Deferred attempts are
// merged with their retry (see wire.Fold), so it may read more entries than it returns. On error, it also returns
// the rows read so far.
func (c *Client) HistoryTold(ctx context.Context, f wire.HistoryFilter, after string, limit int) (out ToldPage, err error) {
	var folder wire.Folder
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
