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

// mark is a header field that each message keeps on all its ways: its number in the book.
const mark = "X-Week: "

// item is one message to one recipient: what it was meant to be, and what became of it.
type item struct {
	n        int
	kind     *kind
	from, to string
	customer *customer // who gets it, or sends it
	sum      [sha256.Size]byte

	made    time.Time
	tries   int
	id      string // our name for it
	taken   time.Time
	refusal string      // the last answer that was no 250
	final   bool        // its sender has given up
	came    []time.Time // at the server that it was for
	changed bool        // it did not come as it was sent
	told    string      // what its sender was told by a notification
}

// book has all of them.
type book struct {
	mu     sync.Mutex // guards all below, and the items
	items  []*item
	faults []string // promises that were broken, as soon as somebody sees it
	events []string // what befell the provider
}

// with lets do look at items, or change them, alone.
func (b *book) with(do func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	do()
}

// tell enters what happened at a time of the story, and says it.
func (b *book) tell(at time.Duration, format string, args ...any) {
	line := moment(at) + "  " + fmt.Sprintf(format, args...)
	b.with(func() { b.events = append(b.events, line) })
	say("%s", line)
}

// enter gives a new message its number.
func (b *book) enter(i *item) {
	b.with(func() {
		b.items = append(b.items, i)
		i.n, i.made = len(b.items), time.Now()
	})
}

// text is what stands behind the header: the part that nobody may change.
func text(message []byte) []byte {
	_, t, _ := bytes.Cut(message, []byte("\r\n\r\n"))
	return t
}

// number finds the mark in a message, or in the notification about one.
func number(message []byte) int {
	_, rest, found := bytes.Cut(message, []byte(mark))
	if !found {
		return 0
	}
	digits, _, _ := bytes.Cut(rest, []byte("\r\n"))
	n, _ := strconv.Atoi(string(digits))
	return n
}

// arrive enters what a server has taken for a recipient.
func (b *book) arrive(to string, message []byte) {
	n := number(message)
	b.mu.Lock()
	defer b.mu.Unlock()
	if n < 1 || n > len(b.items) {
		return // a letter of ours: a digest, a warning
	}
	i := b.items[n-1]
	if strings.HasPrefix(string(message), "Return-Path: <>") || notification(message) {
		i.told = outcome(message)
		return
	}
	if !strings.EqualFold(to, i.to) {
		b.faults = append(b.faults, fmt.Sprintf("message %d was for %s and came for %s", n, i.to, to))
		return
	}
	i.came = append(i.came, time.Now())
	if sha256.Sum256(text(message)) != i.sum {
		i.changed = true
	}
}

// notification reports whether a message is one about the delivery of another (RFC 3464).
func notification(message []byte) bool {
	head, _, _ := bytes.Cut(message, []byte("\r\n\r\n"))
	return bytes.Contains(head, []byte("multipart/report"))
}

// outcome is what a notification says of its recipient: "failed 550 5.1.1 no such user".
func outcome(message []byte) string {
	field := func(name string) string {
		_, v, _ := bytes.Cut(message, []byte("\r\n"+name+": "))
		v, _, _ = bytes.Cut(v, []byte("\r\n"))
		return strings.TrimPrefix(string(v), "smtp; ")
	}
	return strings.TrimSpace(field("Action") + " " + field("Diagnostic-Code"))
}
