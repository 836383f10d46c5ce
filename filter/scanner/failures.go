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

// An engine can fail at one message each time that it is sent: one that takes it too long, or
// makes it crash. Such a message would be deferred until its sender gives up. After maxFailures
// failures it therefore counts as one that the engine cannot look at.
//
// While an engine fails at all messages, this one is not to blame. So a failure counts only if
// the engine has had an answer for somebody since the one before.
const (
	maxFailures        = 3
	maxTrackedMessages = 1000           // messages that are remembered, for all engines together
	failureTTL         = 24 * time.Hour // more than the time between two attempts of any sender
)

// failureTracker knows at which messages engines have failed.
type failureTracker struct {
	mu      sync.Mutex // guards tried
	entries map[failureKey]failureEntry
}

type failureKey struct {
	scanner string
	digest  [sha256.Size]byte
}

type failureEntry struct {
	count int
	last  time.Time // of the failure that counted last
}

// record notes a failure and reports whether there are enough now. answered is when the engine
// last had an answer for anybody. The message is read for it.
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

// digest knows a message again when it is sent once more: some servers write their fields anew each
// time, and sign each attempt.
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

// evict drops what is too old, or else the oldest.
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
