package cli

import (
	"iter"

	"bsmtpd/api/client"
)

// PageFor returns the page to request for a --limit flag, where 0 means all. It includes one extra item, which shows
// whether more exist.
func PageFor(limit int) client.Page {
	if limit <= 0 {
		return client.Page{}
	}
	return client.Page{Limit: limit + 1}
}

// Take yields at most limit items of seq, or all if limit is 0. It sets *more if it omits any.
func Take[T any](seq iter.Seq2[T, error], limit int, more *bool) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		n := 0
		for item, err := range seq {
			if n++; err == nil && limit > 0 && n > limit {
				*more = true
				return
			}
			if !yield(item, err) {
				return
			}
		}
	}
}

// NoteMore reports on standard error that --limit truncated a list, if more is set. Call it after printing the list,
// in every output format.
func (a *App) NoteMore(more bool) {
	if more {
		a.Note("more results exist; use --limit 0 to show all")
	}
}
