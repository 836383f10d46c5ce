package scanner

import (
	"crypto/sha256"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"
)

// A particular message can make a scanner time out or crash on every attempt, and would then be deferred until its
// sender gives up. After maxFailures failures it is therefore treated as unscannable.
//
// A message is not at fault if the scanner fails on all mail. A further failure therefore counts only if the
// scanner has completed another scan since the previous one.
const (
	maxFailures        = 3
	maxTrackedMessages = 1000           // for all scanners together
	failureTTL         = 24 * time.Hour // longer than any sender's retry interval
)

// failureTracker counts scan failures per scanner and message.
type failureTracker struct {
	mu      sync.Mutex // guards entries
	entries map[failureKey]failureEntry
}

// failureKey identifies a scanner and a message; see Message.digest.
type failureKey struct {
	scanner string
	digest  [sha256.Size]byte
}

type failureEntry struct {
	count int
	last  time.Time // time of the last counted failure
}

// record counts a failed scan of m and reports whether maxFailures has been reached. lastSuccess is when the
// scanner last completed any scan. record reads the whole message to compute its digest.
func (ft *failureTracker) record(scanner string, m Message, lastSuccess, now time.Time) bool {
	digest, err := m.digest()
	if err != nil {
		return false
	}
	key := failureKey{scanner, digest}
	ft.mu.Lock()
	defer ft.mu.Unlock()
	entry, known := ft.entries[key]
	if !known || now.Sub(entry.last) > failureTTL {
		entry = failureEntry{}
		ft.evict(now)
	}
	if entry.count == 0 || lastSuccess.After(entry.last) {
		entry.count, entry.last = entry.count+1, now
	}
	ft.entries[key] = entry
	return entry.count >= maxFailures
}

// digest returns a hash that identifies a message across retries. It covers the body and only a few headers,
// because some servers regenerate headers and signatures for each attempt.
func (m Message) digest() ([sha256.Size]byte, error) {
	sum, h := sha256.New(), newHeaderReader(m.newReader())
	for name, value, ok := h.next(); ok; name, value, ok = h.next() {
		if slices.Contains([]string{"from", "subject", "date", "message-id"}, strings.ToLower(name)) {
			fmt.Fprintf(sum, "%q", value)
		}
	}
	_, err := io.Copy(sum, h.body())
	return [sha256.Size]byte(sum.Sum(nil)), err
}

// evict frees an entry if the tracker is full. It deletes the expired entries, or the oldest one if none has
// expired.
func (ft *failureTracker) evict(now time.Time) {
	if len(ft.entries) < maxTrackedMessages {
		return
	}
	var oldest failureKey
	for key, entry := range ft.entries {
		if now.Sub(entry.last) > failureTTL {
			delete(ft.entries, key)
		} else if o, ok := ft.entries[oldest]; !ok || entry.last.Before(o.last) {
			oldest = key
		}
	}
	if len(ft.entries) >= maxTrackedMessages {
		delete(ft.entries, oldest)
	}
}
