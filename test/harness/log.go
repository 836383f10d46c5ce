package harness

import (
	"strings"
	"sync"
)

// Log collects the output of a process. It is safe for concurrent use.
type Log struct {
	mu sync.Mutex // guards b
	b  strings.Builder
}

// Write implements io.Writer.
func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

// String returns all output so far.
func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// Tail returns the given number of lines from the end of the output.
func (l *Log) Tail(lines int) string { return Tail(l.String(), lines) }

// Tail returns the given number of lines from the end of s.
func Tail(s string, lines int) string {
	all := strings.Split(strings.TrimSpace(s), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n") + "\n"
}
