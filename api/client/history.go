package client

import (
	"context"
	"time"

	"bsmtpd/api/wire"
)

// ToldPage is a stretch of the history as people read it.
type ToldPage struct {
	Rows  []wire.Told
	Next  string    // goes on after these; empty: there are no more
	Until time.Time // of the first attempt that is not among them
}

// maxAttemptsPerRow is how many attempts are read for each row of a page, at the most: somebody may have come again all night.
const maxAttemptsPerRow = 20

// HistoryTold reads the history after a row until there are so many to show. The attempts at one message are one row,
// so it takes more of them than rows. With an error come the rows before it.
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
