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

// numberHeader starts the header field that holds a message's ledger number, which identifies it wherever it ends
// up.
const numberHeader = "X-Week: "

// entry records one message to one recipient: its kind and what became of it.
type entry struct {
	n        int
	kind     *messageKind
	from, to string
	customer *customer // the customer who receives or sends it
	sum      [sha256.Size]byte

	createdAt  time.Time
	attempts   int
	id         string // queue ID
	acceptedAt time.Time
	rejection  string      // the last negative reply
	abandoned  bool        // the sender has stopped retrying
	arrivals   []time.Time // times of arrival at the destination server
	changed    bool        // the body was modified in transit
	dsnStatus  string      // from the last DSN to the sender; see dsnStatus
}

// ledger records all messages, violations and events of a run.
type ledger struct {
	mu         sync.Mutex // guards the fields below and the entries' contents
	entries    []*entry
	violations []string // guarantee violations detected during the run
	events     []string // timeline for the report
}

// withLock calls fn with l.mu held, so that it can read or modify entries.
func (l *ledger) withLock(fn func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fn()
}

// logEvent records and prints an event at the given simulated time.
func (l *ledger) logEvent(at time.Duration, format string, args ...any) {
	line := formatWeekTime(at) + "  " + fmt.Sprintf(format, args...)
	l.withLock(func() { l.events = append(l.events, line) })
	logf("%s", line)
}

// add appends an entry and assigns its number.
func (l *ledger) add(e *entry) {
	l.withLock(func() {
		l.entries = append(l.entries, e)
		e.n, e.createdAt = len(l.entries), time.Now()
	})
}

// bodyOf returns the message body, which no server may modify.
func bodyOf(message []byte) []byte {
	_, t, _ := bytes.Cut(message, []byte("\r\n\r\n"))
	return t
}

// messageNumber returns the ledger number in a message or in a DSN about it, or 0 if there is none.
func messageNumber(message []byte) int {
	_, rest, found := bytes.Cut(message, []byte(numberHeader))
	if !found {
		return 0
	}
	digits, _, _ := bytes.Cut(rest, []byte("\r\n"))
	n, _ := strconv.Atoi(string(digits))
	return n
}

// recordDelivery records that a destination server accepted a message or DSN for a recipient.
func (l *ledger) recordDelivery(to string, message []byte) {
	n := messageNumber(message)
	l.mu.Lock()
	defer l.mu.Unlock()
	if n < 1 || n > len(l.entries) {
		return // a notification from bsmtpd, such as a digest or warning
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

// isDSN reports whether a message is a delivery status notification (RFC 3464).
func isDSN(message []byte) bool {
	head, _, _ := bytes.Cut(message, []byte("\r\n\r\n"))
	return bytes.Contains(head, []byte("multipart/report"))
}

// dsnStatus returns a DSN's action and diagnostic code, as in "failed 550 5.1.1 no such user".
func dsnStatus(message []byte) string {
	field := func(name string) string {
		_, v, _ := bytes.Cut(message, []byte("\r\n"+name+": "))
		v, _, _ = bytes.Cut(v, []byte("\r\n"))
		return strings.TrimPrefix(string(v), "smtp; ")
	}
	return strings.TrimSpace(field("Action") + " " + field("Diagnostic-Code"))
}
