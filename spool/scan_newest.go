package spool

import (
	"cmp"
	"iter"
	"slices"

	"bsmtpd/mail"
)

// KeysPerSeek is roughly how many index keys a scan reads in the time that it takes to start another scan.
const KeysPerSeek = 40

// The store scans only forward, so NewestItems reads the ID index in windows. It adjusts their width, which is a
// number of log entries, to hold about targetWindowItems.
const (
	targetWindowItems = 256
	maxWindowEntries  = 1024
)

// NewestItems yields the messages of all queues with IDs less than before, or all of them if before is 0. The highest
// ID comes first, and the copies of a message are ordered by queue name. No scan is open while it yields.
func (r Reader) NewestItems(before mail.ID, errp *error) iter.Seq[Item] {
	return func(yield func(Item) bool) {
		lower, upper := prefixRange([]byte(idIndexPrefix))
		if before != 0 {
			upper = idIndexKey(before, "")
		}
		var window []Item
		for entries := uint64(1); ; {
			last, _, err := r.R.Last(lower, upper)
			if err != nil || last == nil {
				*errp = cmp.Or(err, *errp)
				return
			}
			newest, _, kerr := cutU64(last[len(idIndexPrefix):])
			if kerr != nil {
				upper = last
				continue
			}
			end := mail.ID(newest).Index() + 1
			from := idIndexKey(mail.NewID(end-min(end, entries), 0), "")
			window = slices.AppendSeq(window[:0], r.scanIDIndex(from, upper, &err))
			if err != nil {
				*errp = err
				return
			}
			slices.SortFunc(window, func(a, b Item) int { return cmp.Or(cmp.Compare(b.ID, a.ID), cmp.Compare(a.Queue, b.Queue)) })
			for _, item := range window {
				if !yield(item) {
					return
				}
			}
			if upper = from; len(window) < targetWindowItems {
				entries = min(2*entries, maxWindowEntries)
			} else {
				entries = max(entries/2, 1)
			}
		}
	}
}
