package mailbox

import "bsmtpd/spool"

// How far a POP3 session prefetches from the object store.
const (
	leasePrefetchMessages = 256
	leasePrefetchBytes    = 4 << 20
)

// prefetchWindow tracks the prefetching of a Lease by index in its Listings.
type prefetchWindow struct {
	next     int // follows the last download
	refillAt int // the download that triggers more prefetching
}

// prefetchQueue starts loading the oldest queued mail, which a client that logs in is about to collect. The mailbox
// must wait for the first download, because many clients leave their mail there and only list it.
func (l *Lease) prefetchQueue() {
	l.prefetch(0, func(m *Listing) bool { return m.Queued })
}

// BeginDownload announces that the body of Listings[i] is about to be read. If the client downloads in order, the
// following messages are prefetched. It does not block.
func (l *Lease) BeginDownload(i int) {
	if i != l.window.next {
		l.window.refillAt = 0
	} else if i >= l.window.refillAt {
		l.window.refillAt = (i + l.prefetch(i, func(*Listing) bool { return true }) + 1) / 2
	}
	l.window.next = i + 1
}

// prefetch prefetches the matching listings from index i, up to the limits, and returns the index that follows them.
func (l *Lease) prefetch(i int, match func(*Listing) bool) (end int) {
	var bodies []spool.BodyID
	for size := int64(0); i < len(l.Listings) && len(bodies) < leasePrefetchMessages && size < leasePrefetchBytes; i++ {
		if m := &l.Listings[i]; match(m) {
			bodies, size = append(bodies, m.body), size+m.Size
		}
	}
	l.service.deps.Spool.Bodies().Prefetch(bodies)
	return i
}
