package soak

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"
)

// numberHeader is a header field that each message keeps on all its ways: its number in the book.
const numberHeader = "X-Week: "

// entry is one message to one recipient: what it was meant to be, and what became of it.
type entry struct {
	n        int
	kind     *messageKind
	from, to string
	customer *customer // who gets it, or sends it
	sum      [sha256.Size]byte

	createdAt  time.Time
	attempts   int
	id         string // our name for it
	acceptedAt time.Time
	rejection  string      // the last answer that was no 250
	abandoned  bool        // its sender has given up
	arrivals   []time.Time // at the server that it was for
	changed    bool        // it did not come as it was sent
	dsnStatus  string      // what its sender was told by a notification
}

// ledger has all of them.
type ledger struct {
	mu         sync.Mutex // guards all below, and the items
	entries    []*entry
	violations []string // promises that were broken, as soon as somebody sees it
	events     []string // what befell the provider
}

// withLock lets do look at items, or change them, alone.
func (l *ledger) withLock(fn func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fn()
}

// logEvent enters what happened at a time of the story, and says it.
func (l *ledger) logEvent(at time.Duration, format string, args ...any) {
	line := formatWeekTime(at) + "  " + fmt.Sprintf(format, args...)
	l.withLock(func() { l.events = append(l.events, line) })
	logf("%s", line)
}

// add gives a new message its number.
func (l *ledger) add(e *entry) {
	l.withLock(func() {
		l.entries = append(l.entries, e)
		e.n, e.createdAt = len(l.entries), time.Now()
	})
}

// bodyOf is what stands behind the header: the part that nobody may change.
func bodyOf(message []byte) []byte {
	_, t, _ := bytes.Cut(message, []byte("\r\n\r\n"))
	return t
}

// messageNumber finds the mark in a message, or in the notification about one.
func messageNumber(message []byte) int {
	_, rest, found := bytes.Cut(message, []byte(numberHeader))
	if !found {
		return 0
	}
	digits, _, _ := bytes.Cut(rest, []byte("\r\n"))
	n, _ := strconv.Atoi(string(digits))
	return n
}

// recordDelivery enters what a server has taken for a recipient.
func (l *ledger) recordDelivery(to string, message []byte) {
	n := messageNumber(message)
	l.mu.Lock()
	defer l.mu.Unlock()
	if n < 1 || n > len(l.entries) {
		return // a letter of ours: a digest, a warning
	}
	e := l.entries[n-1]
	if strings.HasPrefix(string(message), "Return-Path: <>") || isDSN(message) {
		e.dsnStatus = dsnStatus(message)
		return
	}
	if !strings.EqualFold(to, e.to) {
		l.violations = append(l.violations, fmt.Sprintf("message %d was for %s and came for %s", n, e.to, to))
		return
	}
	e.arrivals = append(e.arrivals, time.Now())
	if sha256.Sum256(bodyOf(message)) != e.sum {
		e.changed = true
	}
}

// isDSN reports whether a message is one about the delivery of another (RFC 3464).
func isDSN(message []byte) bool {
	head, _, _ := bytes.Cut(message, []byte("\r\n\r\n"))
	return bytes.Contains(head, []byte("multipart/report"))
}

// dsnStatus is what a notification says of its recipient: "failed 550 5.1.1 no such user".
func dsnStatus(message []byte) string {
	field := func(name string) string {
		_, v, _ := bytes.Cut(message, []byte("\r\n"+name+": "))
		v, _, _ = bytes.Cut(v, []byte("\r\n"))
		return strings.TrimPrefix(string(v), "smtp; ")
	}
	return strings.TrimSpace(field("Action") + " " + field("Diagnostic-Code"))
}
