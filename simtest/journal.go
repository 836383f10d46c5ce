package simtest

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// maxJournalLines is how much of a journal is kept.
const maxJournalLines = 4000

// journal is what happened in a world: the node's log and the story's steps.
type journal struct {
	mu            sync.Mutex // guards what follows
	lines         []string   // the newest, at most maxJournalLines and a few
	attempts      []attempt
	errorLines    []string // lines at level error
	allowedErrors []string // what a fault may contain
	counts        map[string]int
}

// attempt is a push session as the node tells of it.
type attempt struct {
	queue, cause, outcome string
	sent                  int // recipients
	start, end            time.Time
}

func newJournal() *journal { return &journal{counts: map[string]int{}} }

func (j *journal) add(source, text string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.lines = append(j.lines, fmt.Sprintf("%s %-6s %s", formatSimTime(time.Now()), source, text))
	if len(j.lines) > 2*maxJournalLines {
		j.lines = append(j.lines[:0], j.lines[maxJournalLines:]...)
	}
}

func (j *journal) tail(n int) string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return strings.Join(j.lines[max(0, len(j.lines)-n):], "\n")
}

// allowError lets lines at level error pass that contain some words.
func (j *journal) allowError(substr string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.allowedErrors = append(j.allowedErrors, substr)
}

// unexpectedErrors are the lines at level error that nobody expected.
func (j *journal) unexpectedErrors() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	var out []string
next:
	for _, line := range j.errorLines {
		for _, e := range j.allowedErrors {
			if strings.Contains(line, e) {
				continue next
			}
		}
		out = append(out, line)
	}
	return out
}

func (j *journal) allAttempts() []attempt {
	j.mu.Lock()
	defer j.mu.Unlock()
	return append([]attempt(nil), j.attempts...)
}

// count is how often the node has logged a message.
func (j *journal) count(message string) int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.counts[message]
}

// journalHandler is the slog handler of one life of the node. What a node says whose power
// has failed is not written down: it has not happened.
type journalHandler struct {
	j       *journal
	source  string
	crashed *atomic.Bool
	attrs   []slog.Attr
}

var _ slog.Handler = (*journalHandler)(nil)

// Enabled implements slog.Handler.
func (h *journalHandler) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelInfo }

// WithGroup implements slog.Handler; groups are not told apart.
func (h *journalHandler) WithGroup(string) slog.Handler { return h }

// WithAttrs implements slog.Handler.
func (h *journalHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	clone := *h
	clone.attrs = append(clone.attrs[:len(clone.attrs):len(clone.attrs)], attrs...)
	return &clone
}

// Handle implements slog.Handler.
func (h *journalHandler) Handle(_ context.Context, r slog.Record) error {
	if h.crashed.Load() {
		return nil
	}
	var b strings.Builder
	if r.Level != slog.LevelInfo {
		b.WriteString(r.Level.String() + " ")
	}
	b.WriteString(r.Message)
	a := attempt{end: time.Now()}
	elapsed := time.Duration(0)
	addAttr := func(attr slog.Attr) bool {
		text := attr.Value.String()
		switch attr.Key {
		case "queue":
			a.queue = text
		case "cause":
			a.cause = text
		case "outcome":
			a.outcome = text
		case "sent":
			a.sent = int(attr.Value.Int64())
		case "took":
			elapsed, _ = attr.Value.Any().(time.Duration)
		}
		fmt.Fprintf(&b, " %s=%s", attr.Key, text)
		return true
	}
	for _, attr := range h.attrs {
		addAttr(attr)
	}
	r.Attrs(addAttr)
	h.j.add(h.source, b.String())
	h.j.mu.Lock()
	defer h.j.mu.Unlock()
	h.j.counts[r.Message]++
	if r.Level >= slog.LevelError {
		h.j.errorLines = append(h.j.errorLines, b.String())
	}
	if r.Message == "attempted" {
		a.start = a.end.Add(-elapsed)
		h.j.attempts = append(h.j.attempts, a)
	}
	return nil
}
