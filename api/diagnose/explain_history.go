package diagnose

import (
	"iter"

	"bsmtpd/spool/history"
)

const (
	historyPageSize = 500   // entries per search
	maxHistoryScan  = 5_000 // entries that a check examines
)

// scanHistory yields at most limit entries that match q, newest first. It sets *partial if it stops before the last
// one, because of the limit or a read error, which a history search reports.
func (e *inboundExplainer) scanHistory(q *history.Query, limit int, partial *bool) iter.Seq[*history.Entry] {
	return func(yield func(*history.Entry) bool) {
		page := history.Page{More: true}
		for left := limit; page.More && left > 0; left -= historyPageSize {
			var err error
			if page, err = e.h.Node.History().Search(q, page.Next, min(left, historyPageSize)); err != nil {
				*partial = true
				return
			}
			for i := range page.Entries {
				if !yield(&page.Entries[i]) {
					return
				}
			}
		}
		*partial = page.More
	}
}
